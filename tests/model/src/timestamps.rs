//! Timestamps and strong reads across failovers (I1, I10, I11), on three members of which any two are a quorum.
//!
//! A deposed shipper keeps running, and its commit point may advance arbitrarily late. Adoption is one step, as
//! [`Protocol`](crate::Protocol) justifies. So is a request to the timestamp service, which has its own simulation.

use stateright::{Model, Property};

const MEMBERS: usize = 3;
const QUORUM: u32 = 2;
/// Timestamps in one reservation.
const RANGE: u8 = 2;

/// How much happens.
#[derive(Debug, Clone)]
pub struct Timestamps {
    /// One entry for each epoch. They differ during a rolling upgrade.
    pub epochs: Vec<Stamping>,
    /// Records that each shipper writes.
    pub records: usize,
    /// An operator may promote without a fence, and thereby give up commits.
    pub force: bool,
    /// The planted bug.
    pub bug: Option<Bug>,
}

/// Where a shipper gets its timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stamping {
    /// From the service, for each record. A heartbeat closes its timestamp at once.
    EachRecord,
    /// From any clock, within a range that it extends by raising the service. The range of a deposed shipper may grow into
    /// its successor's. A heartbeat closes its timestamp when it is committed.
    ReservedRange,
}

/// A safeguard that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A timestamp from a reserved range is closed before its record is committed.
    ClosesBeforeCommit,
    /// A shipper uses a range that it reserved before it adopted the log.
    ReservesBeforeAdoption,
    /// A shipper follows its clock past the end of its range.
    LeavesRange,
    /// Timestamps do not carry their epoch.
    NoEpochByte,
    /// The read index is given out on the shipper's own word.
    IndexWithoutQuorum,
    /// The read index counts promises from before the read began.
    IndexWithOldPromises,
    /// A router counts every member that answers, whatever it has promised.
    PollIgnoresEpoch,
    /// A router takes the index that the shipper had when its epoch began.
    PollWithOldIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Record {
    epoch: usize,
    timestamp: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Member {
    log: Vec<Record>,
    promised: usize,
}

/// Lengths are of prefixes of `log`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Shipper {
    log: Vec<Record>,
    adopted: usize,
    committed: usize,
    flushed: [usize; MEMBERS],
    /// The unused part of its range: above the first, and up to the second.
    range: (u8, u8),
}

/// A strong read's request for a closed timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Read {
    epoch: usize,
    /// The timestamp of the last COMMIT that had returned.
    needs: u8,
    way: Way,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Way {
    /// The record at this index answers.
    Heartbeat(usize),
    /// With a bit for each member that has repeated its promise.
    Index { timestamp: u8, promises: u8 },
    /// A router asks the shipper and the members at once, and they answer in any order. That changes no promise.
    Poll { timestamp: Option<u8>, promises: u8 },
}

/// Everything. Epochs count from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct State {
    members: [Member; MEMBERS],
    shippers: Vec<Shipper>,
    /// The service has issued or reserved all up to this one.
    issued: u8,
    /// The range that the next shipper has reserved too early.
    early: Option<(u8, u8)>,
    /// The highest timestamp that was stamped before the last adoption.
    stamped_before: u8,
    /// The longest log that a shipper has committed.
    returned: Vec<Record>,
    read: Option<Read>,
    forced: bool,
}

/// One event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields name an epoch, members or a timestamp")]
pub enum Step {
    /// The next shipper fences these members, a bit for each, and adopts their best log.
    Adopt { members: u8 },
    /// A shipper reserves a new range.
    Reserve { epoch: usize },
    /// It appends a record.
    Stamp { epoch: usize, timestamp: u8 },
    /// A member flushes the shipper's next record, and reports it.
    Flush { epoch: usize, member: usize },
    /// The shipper counts the reports, and COMMITs return.
    Commit { epoch: usize },
    /// A strong read asks a shipper, which answers with a heartbeat or with the read index.
    Read { epoch: usize, index: bool },
    /// A strong read polls the members, for this shipper's index.
    Poll { epoch: usize },
    /// The shipper answers that poll.
    Index,
    /// A member repeats or states its promise for the read index.
    Confirm { member: usize },
}

fn last(log: &[Record]) -> u8 {
    log.last().map_or(0, |record| record.timestamp)
}

impl Shipper {
    fn on_quorum(&self) -> usize {
        let mut flushed = self.flushed;
        flushed.sort_unstable();
        flushed[MEMBERS - QUORUM as usize]
    }
}

impl Timestamps {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The counter and the low byte.
    fn bits(&self, record: &Record) -> (u8, Option<usize>) {
        let own =
            self.epochs[record.epoch] == Stamping::ReservedRange && !self.has(Bug::NoEpochByte);
        (record.timestamp, own.then_some(record.epoch))
    }

    fn stamps(&self, state: &State, epoch: usize, steps: &mut Vec<Step>) {
        let shipper = &state.shippers[epoch];
        let (used, end) = shipper.range;
        let possible = match self.epochs[epoch] {
            Stamping::EachRecord => state.issued + 1..=state.issued + 1,
            Stamping::ReservedRange => {
                steps.extend((used >= end).then_some(Step::Reserve { epoch }));
                used + 1..=end + u8::from(end > 0 && self.has(Bug::LeavesRange))
            }
        };
        steps.extend(possible.map(|timestamp| Step::Stamp { epoch, timestamp }));
    }

    fn adopt(state: &mut State, members: u8) {
        let (epoch, mut best) = (state.shippers.len(), Vec::new());
        let rank = |log: &[Record]| (log.last().map(|record| record.epoch), log.len());
        for (_, member) in (0..).zip(&mut state.members).filter(|(bit, _)| members >> bit & 1 == 1)
        {
            member.promised = epoch;
            if rank(&member.log) > rank(&best) {
                best.clone_from(&member.log);
            }
        }
        state.forced |= members.count_ones() < QUORUM;
        let range = state.early.take().unwrap_or_default();
        state.stamped_before = state.shippers.iter().map(|one| last(&one.log)).max().unwrap_or(0);
        state.shippers.push(Shipper {
            adopted: best.len(),
            log: best,
            range,
            ..Shipper::default()
        });
    }

    fn begin_read(&self, state: &State, epoch: usize, index: bool) -> Read {
        let shipper = &state.shippers[epoch];
        let old = (0..).zip(shipper.flushed).map(|(bit, flushed)| u8::from(flushed > 0) << bit);
        let promises = if self.has(Bug::IndexWithOldPromises) { old.sum() } else { 0 };
        let way = if index {
            Way::Index { timestamp: last(&shipper.log), promises }
        } else {
            Way::Heartbeat(shipper.log.len())
        };
        Read { epoch, needs: last(&state.returned), way }
    }

    /// The closed timestamp that the read has got.
    fn answer(&self, state: &State) -> Option<u8> {
        let Read { epoch, way, .. } = state.read?;
        let shipper = &state.shippers[epoch];
        match way {
            Way::Heartbeat(at) => {
                let at_once =
                    self.epochs[epoch] == Stamping::EachRecord || self.has(Bug::ClosesBeforeCommit);
                Some(shipper.log.get(at).filter(|_| at_once || at < shipper.committed)?.timestamp)
            }
            Way::Index { timestamp, promises } => {
                let needed = if self.has(Bug::IndexWithoutQuorum) { 1 } else { QUORUM };
                (promises.count_ones() >= needed).then_some(timestamp)
            }
            Way::Poll { timestamp, promises } => {
                timestamp.filter(|_| promises.count_ones() >= QUORUM)
            }
        }
    }
}

impl Model for Timestamps {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        Timestamps::adopt(&mut state, 0b111);
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        // What follows an answered read is also searched without that read.
        if self.answer(state).is_some() {
            return;
        }
        let next = state.shippers.len();
        if next < self.epochs.len() {
            let forced = [0b001, 0b010, 0b100].into_iter().filter(|_| self.force);
            let fences = [0b011, 0b101, 0b110].into_iter().chain(forced);
            steps.extend(fences.map(|members| Step::Adopt { members }));
            if self.has(Bug::ReservesBeforeAdoption) && state.early.is_none() {
                steps.push(Step::Reserve { epoch: next });
            }
        }
        let serving = |epoch| (0..MEMBERS).filter(move |&one| state.members[one].promised <= epoch);
        for (epoch, shipper) in state.shippers.iter().enumerate() {
            if shipper.log.len() < shipper.adopted + self.records {
                self.stamps(state, epoch, steps);
            }
            let behind =
                |&one: &usize| shipper.flushed[one].max(shipper.adopted) < shipper.log.len();
            steps.extend(serving(epoch).filter(behind).map(|member| Step::Flush { epoch, member }));
            steps.extend(
                (shipper.on_quorum() > shipper.committed).then_some(Step::Commit { epoch }),
            );
            if state.read.is_none() && !state.returned.is_empty() && !self.force {
                steps.push(Step::Read { epoch, index: false });
                steps.extend((shipper.committed > 0).then_some(Step::Read { epoch, index: true }));
                steps.push(Step::Poll { epoch });
            }
        }
        if let Some(Read { epoch, way: Way::Index { .. }, .. }) = state.read {
            steps.extend(serving(epoch).map(|member| Step::Confirm { member }));
        }
        if let Some(Read { epoch, way: Way::Poll { timestamp, .. }, .. }) = state.read {
            let keeps = |&one: &usize| {
                state.members[one].promised == epoch || self.has(Bug::PollIgnoresEpoch)
            };
            steps.extend((0..MEMBERS).filter(keeps).map(|member| Step::Confirm { member }));
            steps.extend(
                (timestamp.is_none() && state.shippers[epoch].committed > 0).then_some(Step::Index),
            );
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut state = state.clone();
        match step {
            Step::Adopt { members } => Timestamps::adopt(&mut state, members),
            Step::Reserve { epoch } => {
                let range = (state.issued, state.issued + RANGE);
                state.issued = range.1;
                match state.shippers.get_mut(epoch) {
                    Some(Shipper { range: (_, end @ 1..), .. }) => *end = range.1,
                    Some(shipper) => shipper.range = range,
                    None => state.early = Some(range),
                }
            }
            Step::Stamp { epoch, timestamp } => {
                let shipper = &mut state.shippers[epoch];
                shipper.log.push(Record { epoch, timestamp });
                match self.epochs[epoch] {
                    Stamping::EachRecord => state.issued = timestamp,
                    Stamping::ReservedRange => shipper.range.0 = timestamp,
                }
            }
            Step::Flush { epoch, member } => {
                let shipper = &mut state.shippers[epoch];
                let length = shipper.flushed[member].max(shipper.adopted) + 1;
                shipper.flushed[member] = length;
                state.members[member] =
                    Member { log: shipper.log[..length].to_vec(), promised: epoch };
            }
            Step::Commit { epoch } => {
                let shipper = &mut state.shippers[epoch];
                shipper.committed = shipper.on_quorum();
                if shipper.committed > state.returned.len() {
                    state.returned = shipper.log[..shipper.committed].to_vec();
                }
            }
            Step::Read { epoch, index } => state.read = Some(self.begin_read(&state, epoch, index)),
            Step::Poll { epoch } => {
                let way = Way::Poll { timestamp: None, promises: 0 };
                state.read = Some(Read { epoch, needs: last(&state.returned), way });
            }
            Step::Index => {
                let read = state.read.as_mut()?;
                let Shipper { log, adopted, .. } = &state.shippers[read.epoch];
                let shipped = if self.has(Bug::PollWithOldIndex) { &log[..*adopted] } else { log };
                let Way::Poll { timestamp, .. } = &mut read.way else { return None };
                *timestamp = Some(last(shipped));
            }
            Step::Confirm { member } => {
                let read = state.read.as_mut()?;
                let (Way::Index { promises, .. } | Way::Poll { promises, .. }) = &mut read.way
                else {
                    return None;
                };
                *promises |= 1 << member;
                if matches!(read.way, Way::Index { .. }) {
                    state.members[member].promised = read.epoch;
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::always(ASCENDING, |_, state: &State| {
                state.returned.is_sorted_by(|one, next| one.timestamp < next.timestamp)
            }),
            Property::always(UNIQUE, |model: &Timestamps, state: &State| {
                let all = || state.shippers.iter().flat_map(|shipper| &shipper.log);
                all().all(|one| {
                    all().all(|other| model.bits(one) != model.bits(other) || one == other)
                })
            }),
            Property::always(ABOVE, |_, state: &State| {
                let newest = state.shippers.last();
                let first = newest.and_then(|shipper| shipper.log.get(shipper.adopted));
                first.is_none_or(|first| first.timestamp > state.stamped_before)
            }),
            Property::always(FRESH, |model: &Timestamps, state: &State| {
                model
                    .answer(state)
                    .zip(state.read)
                    .is_none_or(|(closed, read)| closed >= read.needs)
            }),
        ];
        if self.force {
            all.push(Property::sometimes("both sides of a forced promotion commit", |_, state| {
                let State { forced, shippers, .. } = state;
                *forced && shippers.iter().all(|shipper| shipper.committed > 0)
            }));
        } else {
            all.push(Property::sometimes(
                "a heartbeat answers after a failover",
                |model, state| {
                    Timestamps::answer(model, state).is_some()
                        && matches!(
                            state.read,
                            Some(Read { epoch: 1.., way: Way::Heartbeat(_), .. })
                        )
                },
            ));
            all.push(Property::sometimes(
                "the read index answers after a failover",
                |model, state| {
                    Timestamps::answer(model, state).is_some()
                        && matches!(
                            state.read,
                            Some(Read { epoch: 1.., way: Way::Index { .. }, .. })
                        )
                },
            ));
            all.push(Property::sometimes("a poll answers after a failover", |model, state| {
                Timestamps::answer(model, state).is_some()
                    && matches!(state.read, Some(Read { epoch: 1.., way: Way::Poll { .. }, .. }))
            }));
        }
        all
    }
}

const ASCENDING: &str = "committed timestamps ascend (I1, I10)";
const UNIQUE: &str = "no two records have the same timestamp (I10)";
const ABOVE: &str = "a shipper begins above all that was stamped before its adoption (I10)";
const FRESH: &str = "a strong read covers every COMMIT that had returned (I11)";

#[cfg(test)]
mod tests {
    use stateright::{Checker, HasDiscoveries};

    use super::Stamping::{EachRecord, ReservedRange};
    use super::*;

    fn model(epochs: &[Stamping]) -> Timestamps {
        Timestamps { epochs: epochs.to_vec(), records: 1, force: false, bug: None }
    }

    fn assert_sound(model: Timestamps) {
        let found = model.clone().checker().spawn_bfs().join();
        found.assert_properties();
        println!("{model:?}: {} states", found.unique_state_count());
    }

    #[test]
    fn either_way_of_stamping_can_follow_the_other() {
        for first in [EachRecord, ReservedRange] {
            for second in [EachRecord, ReservedRange] {
                assert_sound(model(&[first, second]));
            }
        }
    }

    #[test]
    fn three_epochs_are_sound() {
        assert_sound(model(&[ReservedRange, EachRecord, ReservedRange]));
    }

    #[test]
    fn a_forced_promotion_repeats_no_timestamp() {
        assert_sound(Timestamps { force: true, ..model(&[ReservedRange; 2]) });
    }

    #[test]
    fn planted_bugs_are_found() {
        for (bug, property) in [
            (Bug::ClosesBeforeCommit, FRESH),
            (Bug::ReservesBeforeAdoption, ASCENDING),
            (Bug::LeavesRange, ABOVE),
            (Bug::IndexWithoutQuorum, FRESH),
            (Bug::IndexWithOldPromises, FRESH),
            (Bug::PollIgnoresEpoch, FRESH),
            (Bug::PollWithOldIndex, FRESH),
        ] {
            let checker = Timestamps { bug: Some(bug), ..model(&[ReservedRange; 2]) }.checker();
            let checker = checker.finish_when(HasDiscoveries::AnyOf([property].into()));
            checker.spawn_bfs().join().assert_any_discovery(property);
        }
    }

    #[test]
    fn without_the_epoch_in_its_low_byte_a_deposed_shipper_repeats_a_timestamp() {
        let bug = Some(Bug::NoEpochByte);
        let checker = Timestamps { bug, records: 2, ..model(&[ReservedRange; 2]) }.checker();
        let checker = checker.finish_when(HasDiscoveries::AnyOf([UNIQUE].into()));
        checker.spawn_bfs().join().assert_any_discovery(UNIQUE);
    }
}
