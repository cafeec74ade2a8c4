//! `plimsoll switchover`: another member's server becomes the source.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::api::{Api, CoordinatorAddress};
use super::output::say;
use crate::cluster::MemberName;
use crate::coordinator::Status;
use crate::explain::{Code, Coded};

/// How often it is looked at.
const EVERY: Duration = Duration::from_millis(50);

/// Make another member's server the source. The old one takes no more writes, lets those under way end,
/// and follows. Where the source is dead, the other takes over at once.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Whose server. Default: the one that is writable soonest.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Seconds to wait until it takes writes. The change goes on also if this is over.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = super::wait::seconds)]
    wait: u64,
}

#[derive(Debug, Deserialize)]
struct Answer {
    from: String,
    to: String,
}

/// Runs the verb.
///
/// # Errors
/// The coordinator does not answer or refuses; the old source cannot be closed; the new one is not open in
/// time.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let to = args.to.map(MemberName::new).transpose()?;
    let api = Api::new(args.coordinator)?;
    let path = to.map_or("/v1/switchover".to_owned(), |to| format!("/v1/switchover?to={to}"));
    let began = Instant::now();
    let Answer { from, to } = api.post_json(&path)?;
    say(format!("{from} hands over to {to}"))?;
    opens(&api, &from, &to, began, args.wait)
}

/// Waits until `to` takes writes; it goes on also if the seconds are over.
///
/// # Errors
/// It does not in time, or `from` could not be closed.
pub(super) fn opens(
    api: &Api,
    from: &str,
    to: &str,
    began: Instant,
    wait: u64,
) -> anyhow::Result<ExitCode> {
    let until = began + Duration::from_secs(wait);
    loop {
        // The coordinator may be away for a moment; the change is in its store.
        let status = api.get_json::<Status>("/v1/status");
        if let Ok(status) = &status {
            if status.source == to && status.healthy {
                let took = began.elapsed().as_secs_f64();
                say(format!("{to} is the source and takes writes, after {took:.2} s"))?;
                return Ok(ExitCode::SUCCESS);
            }
            if status.source == from && from != to && !status.handing_over {
                let text = format!("{from} stays the source: {}", refusal(api));
                return Err(Coded::new(Code::SWITCHOVER, text).into());
            }
        }
        if Instant::now() >= until {
            let text = format!(
                "{to} is not writable after {wait} s; the promotion continues in the background; check `plimsoll status`"
            );
            return Err(Coded::new(Code::SWITCHOVER, text).into());
        }
        std::thread::sleep(EVERY);
    }
}

/// Why the source called the switchover off. The reason comes with its agent's next report.
fn refusal(api: &Api) -> String {
    let reason = (0..10).find_map(|_| {
        std::thread::sleep(EVERY * 5);
        super::status::fetch(api).ok()?.1.switchover_refused
    });
    super::status::clean(
        reason.as_deref().unwrap_or("it could not be closed; its agent's log says why"),
    )
}
