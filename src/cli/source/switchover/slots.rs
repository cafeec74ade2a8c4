//! Before a switchover on PostgreSQL: gets the logical slots to the target, or says which ones stay behind.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use plimsoll_agent::MissingSlot;
use plimsoll_coordinator::{Candidate, MemberStatus};

use crate::cli::source::restart::Restarter;
use crate::client::agents::Agents;
use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{note, say};

/// For each answer of the target's agent, and for a copy that is under way.
const WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Returns the target, which is fixed once it has been checked. The coordinator refuses one that cannot be promoted.
pub(super) fn prepare(
    (api, coordinator): (&Api, CoordinatorAddress),
    to: Option<MemberName>,
    wait: u64,
) -> anyhow::Result<Option<MemberName>> {
    let agents = Agents::of(coordinator.clone(), WITHIN)?;
    if !agents.status.log_format.is_postgres() || !agents.status.healthy {
        return Ok(to);
    }
    let ranking: Vec<Candidate> = api.get_json("/v1/successors")?;
    let is_target =
        |one: &Candidate| one.why_not.is_none() && to.as_ref().is_none_or(|to| *to == one.member);
    let Some(target) = ranking.into_iter().find(is_target) else { return Ok(to) };
    let (name, member) = (&target.member, agents.with_server(target.member.as_str())?);
    let mut missing = settled(&agents, member);
    if let Some(slot) = missing.iter().find(|slot| slot.restart_helps) {
        say(format!("{name} gets the logical slot {} only by a restart", slot.name))?;
        if let Err(error) = Restarter::new(coordinator, wait)?.restart(member) {
            note(format!("warning: {error:#}"));
        }
        missing = settled(&agents, member);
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

fn settled(agents: &Agents, member: &MemberStatus) -> Vec<MissingSlot> {
    let began = Instant::now();
    loop {
        let missing: Vec<MissingSlot> = agents.get(member, "/v1/slots").unwrap_or_else(|error| {
            note(format!("warning: cannot check the logical slots: {error:#}"));
            Vec::new()
        });
        if began.elapsed() > WITHIN || !missing.iter().any(|slot| slot.is_pending) {
            return missing;
        }
        std::thread::sleep(POLL);
    }
}
