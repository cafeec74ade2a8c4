//! `plimsoll switchover`: another member's server becomes the source.

mod slots;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::Status;
use plimsoll_coordinator::bodies::Switchover;

use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

/// How often status is read.
const EVERY: Duration = Duration::from_millis(50);
/// A lost connection or a short lock at a new source has ended by then.
const STALL_LASTS: Duration = Duration::from_secs(5);

/// Make a replica the source, without losing writes.
///
/// The old source becomes read-only, finishes its running transactions and becomes a replica. If
/// the source is dead, the replica is promoted at once. A PostgreSQL standby is first restarted if
/// that is the only way to give it a logical slot.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member to promote. Default: the one that can be writable soonest.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait, in seconds or as a duration such as 5m. The change continues after a
    /// timeout.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let to = args.to.map(MemberName::new).transpose()?;
    let api = Api::new(args.coordinator.clone())?;
    let to = slots::prepare((&api, args.coordinator), to, args.wait)?;
    let path = to.map_or("/v1/switchover".to_owned(), |to| format!("/v1/switchover?to={to}"));
    let began = Instant::now();
    let Switchover { from, to } = api.post_json(&path)?;
    say(format!("{from} hands over to {to}"))?;
    opens(&api, from.as_str(), to.as_str(), began, args.wait)?;
    Ok(ExitCode::SUCCESS)
}

/// Waits until `to` takes writes. The change of source continues after a timeout.
///
/// # Errors
/// `to` is blocked or not writable in time, or `from` could not be made read-only.
pub(in crate::cli) fn opens(
    api: &Api,
    from: &str,
    to: &str,
    began: Instant,
    wait: u64,
) -> anyhow::Result<()> {
    let until = began + Duration::from_secs(wait);
    let mut stalled_since = None;
    loop {
        // The coordinator may be away for a moment; the change is in its store.
        let status = api.status();
        if let Ok(status) = &status {
            if status.source == to && status.source_works() {
                let took = began.elapsed().as_secs_f64();
                say(format!("{to} is the source and takes writes, after {took:.2} s"))?;
                return Ok(());
            }
            // A setting or a lock at the new source does not end by waiting.
            let mut stalls =
                status.alarms.iter().filter(|alarm| alarm.code == Code::SOURCE_STALLED);
            let blocked = stalls.find_map(|alarm| alarm.text.strip_prefix(&format!("{to}: ")));
            let blocked = blocked.filter(|_| status.source == to && status.complete);
            stalled_since = blocked.and(stalled_since.or(Some(Instant::now())));
            if let Some((why, since)) = blocked.zip(stalled_since)
                && since.elapsed() >= STALL_LASTS
            {
                let text = format!("{to} is the source, but {why}");
                return Err(Coded::new(Code::SOURCE_STALLED, text).into());
            }
            if status.source == from && from != to && !status.handing_over {
                let text = format!("{from} stays the source: {}", refusal(api, status));
                return Err(Coded::new(Code::SWITCHOVER, text).into());
            }
            if status.source != from && status.source != to {
                let other = crate::terminal::escape::clean(&status.source);
                let text = format!("a failover has promoted {other} instead of {to}");
                return Err(Coded::new(Code::SWITCHOVER, text).into());
            }
        }
        if Instant::now() >= until {
            let text = format!(
                "{to} is not writable after {wait} s. The promotion continues in the \
                 background; check `{}`",
                api.status_command()
            );
            return Err(Coded::new(Code::SWITCHOVER, text).into());
        }
        std::thread::sleep(EVERY);
    }
}

/// Why the switchover was canceled: the source has failed, or its agent's next report has the reason.
fn refusal(api: &Api, status: &Status) -> String {
    let codes = [Code::NO_SUCCESSOR, Code::SOURCE_MAY_COMMIT];
    if let Some(failed) = status.alarms.iter().find(|alarm| codes.contains(&alarm.code)) {
        return crate::terminal::escape::clean(&failed.text);
    }
    let reason = (0..10).find_map(|_| {
        std::thread::sleep(EVERY * 5);
        api.status().ok()?.switchover_refused
    });
    crate::terminal::escape::clean(
        reason.as_deref().unwrap_or(
            "it could not be made read-only, or the target failed; see `plimsoll events`",
        ),
    )
}
