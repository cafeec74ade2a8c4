//! What will happen to a cluster, from a seed. [pure]

use std::fmt;
use std::time::Duration;

use crate::support::random::{Choices, Deck};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    ServerKilled,
    AgentKilled,
    /// Server and agent.
    MemberKilled,
    ServerStopped,
    AgentStopped,
    /// Two members' servers and agents.
    TwoMembersKilled,
    /// All but one of those that give the time.
    TimestampsKilled,
    /// The source's server, and in the middle of the promotion the leading coordinator and a node of its store.
    PromotionInterrupted,
    /// No packet leaves or reaches its host.
    Cut,
    Deaf,
    Mute,
    Lossy,
    Slow,
    /// Its connections end.
    Reset,
    DiskFull,
}

impl Kind {
    const ALL: [Kind; 15] = [
        Kind::ServerKilled,
        Kind::AgentKilled,
        Kind::MemberKilled,
        Kind::ServerStopped,
        Kind::AgentStopped,
        Kind::TwoMembersKilled,
        Kind::TimestampsKilled,
        Kind::PromotionInterrupted,
        Kind::Cut,
        Kind::Deaf,
        Kind::Mute,
        Kind::Lossy,
        Kind::Slow,
        Kind::Reset,
        Kind::DiskFull,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    /// Whom it meets: the source, or one of the others.
    pub at_source: bool,
    pub replica: u64,
    /// How long it lasts at least.
    pub long: Duration,
    /// Everything has come back from the fault before. Then one that any cluster must survive is only ended once
    /// writes go on.
    pub rested: bool,
}

impl Fault {
    /// Whether a cluster that was whole goes on by itself: one member at a time may be lost.
    pub fn is_survived(&self) -> bool {
        !matches!(self.kind, Kind::TwoMembersKilled | Kind::TimestampsKilled)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whose = if self.at_source { "source" } else { "replica" };
        let after = if self.rested { "" } else { ", while others come back" };
        write!(f, "{:?} at the {whose} for {:?}{after}", self.kind, self.long)
    }
}

/// So many faults; no kind comes again before each has come.
pub fn plan(random: &mut Choices, count: usize) -> Vec<Fault> {
    let (mut kinds, mut faults) = (Deck::new(&Kind::ALL), Vec::new());
    while faults.len() < count {
        faults.push(Fault {
            kind: kinds.draw(random),
            at_source: random.pick(0..2) == 0,
            replica: random.pick(0..u64::from(u32::MAX)),
            long: Duration::from_millis(random.pick(100..2500)),
            rested: random.pick(0..3) > 0,
        });
    }
    faults
}

mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_gives_the_same_plan_and_every_kind_its_turn() {
        let of = |seed| plan(&mut Choices::from_seed(seed), Kind::ALL.len() * 2);
        assert_eq!(of(7), of(7));
        assert_ne!(of(7), of(8));
        for half in of(7).chunks(Kind::ALL.len()) {
            let kinds: BTreeSet<Kind> = half.iter().map(|fault| fault.kind).collect();
            assert_eq!(kinds.len(), Kind::ALL.len());
        }
    }
}
