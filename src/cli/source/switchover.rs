//! `plimsoll switchover`: another member's server becomes the source.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_agent::MissingSlot;
use plimsoll_coordinator::bodies::Switchover;
use plimsoll_coordinator::{Candidate, MemberStatus, Status};

use super::restart::Restarter;
use crate::client::agents::Agents;
use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{note, say};

/// How often status is read.
const EVERY: Duration = Duration::from_millis(50);
/// A lost connection or a short lock at a new source has ended by then.
const STALL_LASTS: Duration = Duration::from_secs(5);
/// For each answer of the target's agent, and for a copy that is under way.
const SLOTS_WITHIN: Duration = Duration::from_secs(5);
const SLOTS_POLL: Duration = Duration::from_millis(100);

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
    let to = prepare_slots((&api, args.coordinator), to, args.wait)?;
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
            let stall = status.alarms.iter().find(|alarm| alarm.code == Code::SOURCE_STALLED);
            let blocked = stall.filter(|_| status.source == to && status.complete);
            stalled_since = blocked.and(stalled_since.or(Some(Instant::now())));
            if let Some((alarm, since)) = blocked.zip(stalled_since)
                && since.elapsed() >= STALL_LASTS
            {
                let why = alarm.text.strip_prefix(&format!("{to}: ")).unwrap_or(&alarm.text);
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

/// On PostgreSQL, gets the logical slots to the target, or says which ones stay behind.
///
/// Returns the target, which is fixed once it has been checked. The coordinator refuses one that cannot be promoted.
fn prepare_slots(
    (api, coordinator): (&Api, CoordinatorAddress),
    to: Option<MemberName>,
    wait: u64,
) -> anyhow::Result<Option<MemberName>> {
    let agents = Agents::of(coordinator.clone(), SLOTS_WITHIN)?;
    if !agents.status.log_format.is_postgres() || !agents.status.healthy {
        return Ok(to);
    }
    let ranking: Vec<Candidate> = api.get_json("/v1/successors")?;
    let is_target =
        |one: &Candidate| one.why_not.is_none() && to.as_ref().is_none_or(|to| *to == one.member);
    let Some(target) = ranking.into_iter().find(is_target) else { return Ok(to) };
    let (name, member) = (&target.member, agents.with_server(target.member.as_str())?);
    let mut missing = missing_slots(&agents, member);
    if let Some(slot) = missing.iter().find(|slot| slot.restart_helps) {
        say(format!("{name} gets the logical slot {} only by a restart", slot.name))?;
        if let Err(error) = Restarter::new(coordinator, wait)?.restart(member) {
            note(format!("warning: {error:#}"));
        }
        missing = missing_slots(&agents, member);
    }
    for slot in &missing {
        let code = Code::SLOT_FAILOVER;
        note(format!(
            "warning: {code}: the logical slot {} does not move to {name}: {}",
            slot.name, slot.reason
        ));
    }
    if !missing.is_empty()
        && std::io::stdin().is_terminal()
        && !confirmed("Switch over all the same?")?
    {
        return Err(Coded::new(Code::SLOT_FAILOVER, "not confirmed, so the source stays").into());
    }
    Ok(Some(target.member))
}

fn missing_slots(agents: &Agents, member: &MemberStatus) -> Vec<MissingSlot> {
    let began = Instant::now();
    loop {
        let missing: Vec<MissingSlot> = agents.get(member, "/v1/slots").unwrap_or_else(|error| {
            note(format!("warning: cannot check the logical slots: {error:#}"));
            Vec::new()
        });
        if began.elapsed() > SLOTS_WITHIN || !missing.iter().any(|slot| slot.is_pending) {
            return missing;
        }
        std::thread::sleep(SLOTS_POLL);
    }
}
