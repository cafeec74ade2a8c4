//! The kinds of faults, and their seeded order.

use crate::support::random::{Choices, Deck};
use crate::support::{Result, ensure};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Primary,
    Standby,
}

/// The processes of a member that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Server,
    Agent,
    Both,
}

pub const PARTS: [Part; 3] = [Part::Server, Part::Agent, Part::Both];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill(Role, Part),
    /// SIGSTOP. The part of a standby is chosen at random.
    FreezePrimary(Part),
    FreezeStandby,
    KillCoordinator,
    KillWitness,
    KillBackend,
    PromoteByHand,
    KillDuringPromotion,
    TwoFailovers,
    FailoverInsideRecord,
    /// Also inside a record.
    FailoverAtSegmentEnd,
    FailoverDuringBulkLoad,
    Switchover,
    /// A fast shutdown and a start, as `pg_ctl restart` does.
    Restart(Role),
    /// `plimsoll restart`, for a `max_connections` that is raised or lowered.
    RestartAll,
    /// The standby's agent starts it again.
    CrashStandby,
    /// The primary's agent reaches nobody, until it has closed its server.
    CutOffPrimary,
    /// A query blocks the replay of each standby.
    FailoverWithBlockedReplay,
    PauseAndResume,
    Rebuild,
    ProtectOffAndOn,
    SwitchWal,
    /// While the primary is unprotected and its agent is down, it removes WAL that only the archive has.
    CatchUpFromArchive,
    /// The primary is restored from a backup, and the operator gives the restore up.
    RestoreInPlace,
}

fn kinds() -> Vec<Fault> {
    let mut all = vec![
        Fault::FreezeStandby,
        Fault::KillCoordinator,
        Fault::KillWitness,
        Fault::KillBackend,
        Fault::PromoteByHand,
        Fault::KillDuringPromotion,
        Fault::TwoFailovers,
        Fault::FailoverInsideRecord,
        Fault::FailoverAtSegmentEnd,
        Fault::FailoverDuringBulkLoad,
        Fault::Switchover,
        Fault::RestartAll,
        Fault::CrashStandby,
        Fault::CutOffPrimary,
        Fault::FailoverWithBlockedReplay,
        Fault::PauseAndResume,
        Fault::Rebuild,
        Fault::ProtectOffAndOn,
        Fault::SwitchWal,
        Fault::CatchUpFromArchive,
        Fault::RestoreInPlace,
    ];
    all.extend(PARTS.map(Fault::FreezePrimary));
    for role in [Role::Primary, Role::Standby] {
        all.push(Fault::Restart(role));
        all.extend(PARTS.map(|part| Fault::Kill(role, part)));
    }
    all
}

/// `count` faults, by default one of each kind. No kind repeats before all have happened. `only` has the beginnings
/// of the kinds' names, separated by commas.
pub fn plan(random: &mut Choices, count: Option<usize>, only: Option<&str>) -> Result<Vec<Fault>> {
    let mut kinds = kinds();
    if let Some(only) = only {
        kinds.retain(|kind| only.split(',').any(|name| format!("{kind:?}").starts_with(name)));
        ensure!(!kinds.is_empty(), "no kind of fault is named {only}");
    }
    let mut deck = Deck::new(&kinds);
    Ok((0..count.unwrap_or(kinds.len())).map(|_| deck.draw(random)).collect())
}
