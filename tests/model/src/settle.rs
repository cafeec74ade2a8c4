//! What follows by itself from a state: reports, commits, and what servers show.

use crate::state::{Broken, EpochState, Phase, State, at};
use crate::{Bug, Log, Protocol};

impl<const N: usize> Protocol<N> {
    /// Brings every report to its shipper, every commit point to the members.
    pub(crate) fn settle(&self, state: &mut State<N>) {
        if !self.may_lose(state) {
            state.members.iter_mut().for_each(|member| member.flushed = member.log.len());
        }
        for epoch in self.epochs() {
            if state.epoch(epoch).phase == Phase::Shipping && state.shipper(epoch).is_some() {
                self.report(state, epoch);
                self.commit(state, epoch);
            }
        }
        for member in 0..N {
            show(state, member);
        }
        if self.bug.is_none() {
            self.forget(state);
        }
    }

    /// Takes out what no later step reads, so that states which differ in nothing else are one.
    fn forget(&self, state: &mut State<N>) {
        for epoch in self.epochs() {
            let alive = state.shipper(epoch).is_some();
            let refused = state.disks == 0 && state.members.iter().all(|one| one.durable > epoch);
            let term = &mut state.epochs[at(epoch)];
            // A report of no more than this commits nothing any more.
            let past = term.committed.max(term.adopted);
            let ties = state.members.iter_mut().map(|member| &mut member.ties[at(epoch)]);
            ties.filter(|tie| tie.reported <= past).for_each(|tie| tie.reported = 0);
            if !alive {
                term.adopted = 0;
            }
            if refused {
                // Whether it was complete the store may still learn.
                let committed = u8::from(term.committed > 0 && self.rules_differ());
                *term = EpochState { phase: Phase::Shipping, committed, ..EpochState::default() };
            }
        }
    }

    /// Where nothing can be lost any more, it makes no difference when something is flushed. A report that
    /// comes late does make one.
    fn may_lose(&self, state: &State<N>) -> bool {
        self.crashes || state.disks > 0 || self.has(Bug::LateReport)
    }

    fn report(&self, state: &mut State<N>, epoch: u8) {
        let shipped = state.epoch(epoch).log;
        for member in &mut state.members {
            let late = self.has(Bug::LateReport) && member.promised > epoch;
            let counts = !member.stranger || self.has(Bug::EmptyVote);
            if !counts || !(member.promised == epoch || late) {
                continue;
            }
            let matched = match self.bug {
                Some(Bug::Unmatched) => shipped.len(),
                _ => member.log.common(shipped),
            };
            let flushed = if self.has(Bug::Unflushed) { member.log.len() } else { member.flushed };
            let reported = &mut member.ties[at(epoch)].reported;
            *reported = (*reported).max(matched.min(flushed));
        }
    }

    fn commit(&self, state: &mut State<N>, epoch: u8) {
        let reported = state.members.map(|member| member.ties[at(epoch)].reported);
        let rules = self.rules_of(epoch, state.epoch(epoch).joint.under);
        let mut committed = rules.map(|rule| rule.committed(reported)).min().unwrap_or(0);
        if self.has(Bug::Reweighed) {
            committed = self.rules.iter().map(|rule| rule.committed(reported)).max().unwrap_or(0);
        }
        let term = &mut state.epochs[at(epoch)];
        let own = committed > term.adopted || self.has(Bug::OldRecord);
        if committed <= term.committed || !own {
            return;
        }
        term.committed = committed;
        let log = term.log.up_to(committed);
        if log.common(state.acknowledged) < log.len().min(state.acknowledged.len()) {
            state.broken.get_or_insert(Broken::Acknowledged);
        } else if log.len() > state.acknowledged.len() {
            state.acknowledged = log;
        }
    }
}

/// A member's server shows what its shipper calls committed, as far as the member has it from there.
fn show<const N: usize>(state: &mut State<N>, member: usize) {
    let member = &mut state.members[member];
    let term = &state.epochs[at(member.promised)];
    if term.phase != Phase::Shipping {
        return;
    }
    let known = term.committed.min(member.flushed).min(member.log.common(term.log));
    let shown: Log = member.log.up_to(known);
    if shown.common(state.acknowledged) < known {
        state.broken.get_or_insert(Broken::Shown);
    }
    member.applied = member.applied.max(known);
}
