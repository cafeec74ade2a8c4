//! A joint change of rule or members (I6), at any moment of any epoch: the store widens the fence, the
//! shipper commits under both, goes over once its Membership record is committed, and the store narrows.

use crate::state::{Phase, State, at};
use crate::{Bug, Protocol, Rule, Step};

/// Which rules hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Under {
    /// The epoch's own.
    #[default]
    Old,
    /// That, and the one that is to follow.
    Both,
    /// The one that has followed.
    New,
}

/// What one epoch knows of the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Joint {
    /// What it fences and commits under.
    pub under: Under,
    /// The store has told it of the change; it may hear that at any later time.
    pub told: bool,
    /// The LSN of its Membership record.
    pub record: Option<u8>,
}

impl Joint {
    /// Of an epoch that is granted while the store is so far.
    pub(crate) fn granted(store: Under) -> Joint {
        Joint { under: store, told: store == Under::Both, record: None }
    }
}

impl<const N: usize> Protocol<N> {
    /// All of them must hold.
    pub(crate) fn rules_of(&self, epoch: u8, under: Under) -> impl Iterator<Item = &Rule<N>> {
        let old = (under != Under::New).then_some(self.rule(epoch));
        old.into_iter().chain(self.change.as_ref().filter(|_| under != Under::Old))
    }

    pub(crate) fn of_change(&self, state: &State<N>, steps: &mut Vec<Step>) {
        if self.change.is_none() {
            return;
        }
        let gone_over = state.epoch(state.granted()).joint.under == Under::New;
        match state.under {
            Under::Old => steps.push(Step::Widen),
            Under::Both if gone_over || self.has(Bug::EarlyNarrowing) => steps.push(Step::Narrow),
            _ => {}
        }
        for epoch in self.epochs().filter(|epoch| state.shipper(*epoch).is_some()) {
            let term = state.epoch(epoch);
            let Joint { under, told, record } = term.joint;
            match record {
                None if told && term.phase == Phase::Shipping => steps.push(Step::Join { epoch }),
                Some(record)
                    if under == Under::Both
                        && (term.committed >= record || self.has(Bug::EarlySwitch)) =>
                {
                    steps.push(Step::Switch { epoch });
                }
                _ => {}
            }
        }
    }
}

impl<const N: usize> State<N> {
    /// Only the shipper that was granted last is told: a later one's fence may be the old one.
    pub(crate) fn widen(&mut self) {
        self.under = Under::Both;
        self.epochs[at(self.granted())].joint.told = true;
    }

    pub(crate) fn join(&mut self, epoch: u8) {
        let term = &mut self.epochs[at(epoch)];
        term.log = term.log.with(epoch);
        (term.joint.under, term.joint.record) = (Under::Both, Some(term.log.len()));
    }
}
