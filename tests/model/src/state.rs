//! What members, shippers and the coordinator's store hold.

use crate::change::{Joint, Under};
use crate::log::Log;

/// As many epochs as the model can have.
pub const EPOCHS: usize = 4;

/// One member: its log and promises, and what each epoch's shipper knows of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Written; a crash leaves the first `flushed` records.
    pub log: Log,
    /// How many are on disk.
    pub flushed: u8,
    /// How many its server shows.
    pub applied: u8,
    /// The greatest epoch that it has promised, or accepted an append of.
    pub promised: u8,
    /// What of that is on disk.
    pub durable: u8,
    /// It has lost its disk: it counts for nothing (I16).
    pub stranger: bool,
    /// By epoch.
    pub ties: [Tie; EPOCHS],
}

/// What there is between a member and one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Tie {
    /// Its shipper runs here.
    pub ships: bool,
    /// The log that came with the promise.
    pub answer: Option<Log>,
    /// How many records the member has told it to have on disk.
    pub reported: u8,
}

/// How far an epoch has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Phase {
    /// Not granted yet.
    #[default]
    Unborn,
    /// Its shipper asks for promises.
    Fencing,
    /// It has adopted a log, and ships.
    Shipping,
}

/// An epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct EpochState {
    /// How far it is.
    pub phase: Phase,
    /// What its shipper sends. Every record of it may arrive at any time, also after the shipper's death.
    pub log: Log,
    /// How many records it has adopted; its `EpochStart` is behind them.
    pub adopted: u8,
    /// Up to where it has told the source's server that COMMIT may return.
    pub committed: u8,
    /// Its part in a change of the rule.
    pub joint: Joint,
}

/// Everything.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State<const N: usize> {
    /// Interchangeable, unless they weigh differently.
    pub members: [Member; N],
    /// From the first on.
    pub epochs: [EpochState; EPOCHS],
    /// What has been acknowledged, by any epoch.
    pub acknowledged: Log,
    /// The last epoch of which the coordinator's store knows that its `EpochStart` is committed.
    pub complete: u8,
    /// How far the store is with a change of the rule.
    pub under: Under,
    /// Disks may still be lost.
    pub disks: u8,
    /// The first thing that went wrong.
    pub broken: Option<Broken>,
}

/// What must never happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Broken {
    /// An epoch commits something else than what was acknowledged (I2, I3, I7).
    Acknowledged,
    /// A member's server shows what is not committed (I4).
    Shown,
    /// A member cuts off what its server shows (I13).
    Cut,
}

impl<const N: usize> State<N> {
    /// The member where the shipper of `epoch` runs; none once it is dead.
    pub fn shipper(&self, epoch: u8) -> Option<usize> {
        self.members.iter().position(|member| member.ties[at(epoch)].ships)
    }

    /// The last epoch that was granted.
    pub fn granted(&self) -> u8 {
        self.epochs.iter().map(|term| u8::from(term.phase != Phase::Unborn)).sum()
    }

    /// An epoch's state.
    pub fn epoch(&self, epoch: u8) -> &EpochState {
        &self.epochs[at(epoch)]
    }

    /// The shippers of epochs below `below` that run at a member end.
    pub fn end_shippers(&mut self, member: usize, below: u8) {
        for epoch in (1..below).filter(|epoch| usize::from(*epoch) <= EPOCHS) {
            if !self.members[member].ties[at(epoch)].ships {
                continue;
            }
            self.members[member].ties[at(epoch)].ships = false;
            for member in &mut self.members {
                member.ties[at(epoch)] = Tie::default();
            }
        }
    }
}

/// Where an epoch stands in an array.
pub fn at(epoch: u8) -> usize {
    usize::from(epoch - 1)
}
