//! The epoch protocol of `docs/internals/invariants.md`, for a model checker: append, flush, report, commit, promise,
//! adopt, joint change, crash, loss of a disk. It walks through every order in which that can happen to a few
//! members. What database servers make of the log that comes of it is a second model, [`servers`];
//! servers that answer OK without an ACK are a third, [`tail`]; timestamps and strong reads are a fourth, [`timestamps`].
//!
//! The network may delay, repeat, reorder and lose: each record that a shipper has ever sent may arrive at
//! any later time, and a promise is asked for as long as it is missing. Left out, as it can only make more
//! known and never less: a report and an ACK are on their way for no time. Members that weigh the same are
//! interchangeable: a trace names them by their present order.
//!
//! Each [`Bug`] takes one sentence of an invariant away; the tests see to it that the checker finds it.

mod change;
mod log;
mod rule;
pub mod servers;
mod settle;
mod state;
mod steps;
pub mod tail;
#[cfg(test)]
mod tests;
pub mod timestamps;

use stateright::{Model, Property};

pub use change::{Joint, Under};
pub use log::Log;
pub use rule::Rule;
pub use state::{Broken, EPOCHS, EpochState, Member, Phase, State, Tie};
pub use steps::Step;

/// A small cluster, and what may befall it.
#[derive(Debug, Clone)]
pub struct Protocol<const N: usize> {
    /// The rule of each epoch, from the first on; there are as many epochs as rules.
    pub rules: Vec<Rule<N>>,
    /// The rule that an operator asks for at some moment, in the place of those.
    pub change: Option<Rule<N>>,
    /// How many records a shipper writes, its `EpochStart` included.
    pub records: u8,
    /// Whether members crash, and lose what they have not flushed. Any number of times: to count them would only
    /// make more states.
    pub crashes: bool,
    /// How many disks may be lost in all.
    pub disks: u8,
    /// What is wrong with it.
    pub bug: Option<Bug>,
}

/// A sentence of the invariants that is not kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// I7: logs are compared by their length alone.
    LengthAlone,
    /// I7: any log that was answered with is adopted.
    SecondBest,
    /// I2: what is written counts as flushed.
    Unflushed,
    /// I2: a record of an older epoch counts by itself.
    OldRecord,
    /// I5: a promise is answered before it is on disk.
    VolatilePromise,
    /// I5: a flush is reported to the shipper of an epoch that is no longer promised.
    LateReport,
    /// I6: the fence satisfies the rule of the last epoch only.
    LastRule,
    /// I6: weights change in the middle of an epoch, by themselves.
    Reweighed,
    /// I6: a shipper goes over to the new rule before its Membership record is committed under both.
    EarlySwitch,
    /// I6: during a change the fence satisfies the old rule only.
    NarrowFence,
    /// I6: the store lets go of the old rule before the shipper has.
    EarlyNarrowing,
    /// I15: a member reports what it has flushed, whosever records these are.
    Unmatched,
    /// I16: a member that has lost its disk still counts.
    EmptyVote,
}

impl<const N: usize> Protocol<N> {
    /// The rule under which an epoch commits.
    pub fn rule(&self, epoch: u8) -> &Rule<N> {
        &self.rules[state::at(epoch)]
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Where all epochs have the same, it makes no difference which of them the store knows as complete.
    fn rules_differ(&self) -> bool {
        self.rules.iter().any(|rule| *rule != self.rules[0])
    }

    fn epochs(&self) -> std::ops::RangeInclusive<u8> {
        1..=u8::try_from(self.rules.len()).expect("a few")
    }

    /// Members that weigh the same are the same.
    fn in_order(&self, mut state: State<N>) -> State<N> {
        if self
            .rules
            .iter()
            .chain(&self.change)
            .all(|rule| rule.weights.iter().all(|weight| *weight == rule.weights[0]))
        {
            state.members.sort_unstable();
        }
        state
    }
}

impl<const N: usize> Model for Protocol<N> {
    type State = State<N>;
    type Action = Step;

    fn init_states(&self) -> Vec<State<N>> {
        vec![self.first()]
    }

    fn actions(&self, state: &State<N>, steps: &mut Vec<Step>) {
        if state.broken.is_none() {
            self.steps(state, steps);
        }
    }

    fn next_state(&self, state: &State<N>, step: Step) -> Option<State<N>> {
        let mut next = state.clone();
        self.take(&mut next, step);
        self.settle(&mut next);
        Some(self.in_order(next))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("what was acknowledged stays (I2, I3, I7)", |_, state: &State<N>| {
                state.broken != Some(Broken::Acknowledged)
            }),
            Property::always("only what is committed is shown (I4)", |_, state: &State<N>| {
                state.broken != Some(Broken::Shown)
            }),
            Property::always("nothing that is shown is cut off (I13)", |_, state: &State<N>| {
                state.broken != Some(Broken::Cut)
            }),
            // Else the others would prove nothing.
            Property::sometimes(
                "the last epoch commits all its records",
                |protocol, state: &State<N>| {
                    let last = *protocol.epochs().end();
                    let term = state.epoch(last);
                    state.shipper(last).is_some()
                        && (protocol.change.is_none() || state.under == Under::New)
                        && term.committed >= term.adopted + protocol.records
                },
            ),
        ]
    }
}
