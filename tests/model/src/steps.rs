//! What may happen next, and what it does.

use crate::change::{Joint, Under};
use crate::state::{Broken, EPOCHS, EpochState, Member, Phase, State, Tie, at};
use crate::{Bug, Log, Protocol};

/// One event. Members and epochs by number; members from 0 on, in their present order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are what they are called")]
pub enum Step {
    /// An fsync ends.
    Flush { member: usize },
    /// A member is asked for its promise, and answers with its log.
    Promise { member: usize, epoch: u8 },
    /// The next record that the member lacks of what an epoch ships, or a heartbeat, arrives.
    Append { member: usize, epoch: u8 },
    /// The machine goes down and comes back; its shipper is gone.
    Crash { member: usize },
    /// As a crash, and the log folder is new.
    LoseDisk { member: usize },
    /// The coordinator gives the next epoch to a member.
    Grant { epoch: u8, member: usize },
    /// The fence stands; the log that `member` answered with is adopted.
    Adopt { epoch: u8, member: usize },
    /// The source's server has written something.
    Ship { epoch: u8 },
    /// The store learns that an epoch is complete.
    Complete { epoch: u8 },
    /// An operator asks for another rule: the store has fences satisfy both.
    Widen,
    /// A shipper hears of that, commits under both, and writes the Membership record.
    Join { epoch: u8 },
    /// That is committed: it goes on under the new rule alone.
    Switch { epoch: u8 },
    /// The store lets go of the old rule.
    Narrow,
}

impl<const N: usize> Protocol<N> {
    /// The first epoch ships already.
    pub(crate) fn first(&self) -> State<N> {
        let mut ties = [Tie::default(); EPOCHS];
        let member = Member {
            log: Log::default(),
            flushed: 0,
            applied: 0,
            promised: 1,
            durable: 1,
            stranger: false,
            ties,
        };
        let mut members = [member; N];
        ties[0].ships = true;
        members[0].ties = ties;
        let log = Log::default().with(1);
        let mut epochs = [EpochState::default(); EPOCHS];
        epochs[0] = EpochState { phase: Phase::Shipping, log, ..EpochState::default() };
        let acknowledged = Log::default();
        let state = State {
            members,
            epochs,
            acknowledged,
            complete: 1,
            under: Under::Old,
            disks: self.disks,
            broken: None,
        };
        self.in_order(state)
    }

    pub(crate) fn steps(&self, state: &State<N>, steps: &mut Vec<Step>) {
        for member in 0..N {
            self.of_member(state, member, steps);
        }
        self.of_change(state, steps);
        for epoch in self.epochs() {
            match state.epoch(epoch).phase {
                Phase::Unborn => {
                    if epoch > 1 && state.epoch(epoch - 1).phase != Phase::Unborn {
                        steps.extend((0..N).map(|member| Step::Grant { epoch, member }));
                    }
                }
                Phase::Fencing => self.adoptable(state, epoch, steps),
                Phase::Shipping => self.of_shipper(state, epoch, steps),
            }
        }
    }

    fn of_member(&self, state: &State<N>, number: usize, steps: &mut Vec<Step>) {
        let member = &state.members[number];
        if member.flushed < member.log.len() {
            steps.push(Step::Flush { member: number });
        }
        for epoch in self.epochs().filter(|epoch| *epoch >= member.promised) {
            let term = state.epoch(epoch);
            let new = epoch > member.promised;
            let lacks = || member.log.common(term.log) < term.log.len();
            match term.phase {
                Phase::Fencing if new && state.shipper(epoch).is_some() => {
                    steps.push(Step::Promise { member: number, epoch });
                }
                Phase::Shipping if new || lacks() => {
                    steps.push(Step::Append { member: number, epoch })
                }
                _ => {}
            }
        }
        let ships = member.ties.iter().any(|tie| tie.ships);
        let loses = member.flushed < member.log.len() || member.promised > member.durable;
        if self.crashes && (ships || loses) {
            steps.push(Step::Crash { member: number });
        }
        if state.disks > 0 && !member.stranger {
            steps.push(Step::LoseDisk { member: number });
        }
    }

    fn of_shipper(&self, state: &State<N>, epoch: u8, steps: &mut Vec<Step>) {
        let term = state.epoch(epoch);
        // A Membership record is one more: else nothing would be written under the new rule alone.
        let records = self.records + u8::from(term.joint.record.is_some());
        if state.shipper(epoch).is_some() && term.log.len() < term.adopted + records {
            steps.push(Step::Ship { epoch });
        }
        if self.rules_differ() && epoch > state.complete && term.committed > term.adopted {
            steps.push(Step::Complete { epoch });
        }
    }

    /// The fence satisfies every rule since the last complete epoch (I6), and the greatest log is adopted
    /// (I7).
    fn adoptable(&self, state: &State<N>, epoch: u8, steps: &mut Vec<Step>) {
        if state.shipper(epoch).is_none() {
            return;
        }
        let answers = state.members.map(|member| {
            let counts = !member.stranger || self.has(Bug::EmptyVote);
            member.ties[at(epoch)].answer.filter(|_| counts)
        });
        let since = if self.has(Bug::LastRule) { epoch - 1 } else { state.complete.min(epoch - 1) };
        let answered = answers.map(|answer| answer.is_some());
        let under = match state.epoch(epoch).joint.under {
            Under::Both if self.has(Bug::NarrowFence) => Under::Old,
            under => under,
        };
        let mut rules = (since..epoch).flat_map(|before| self.rules_of(before, under));
        if !rules.all(|rule| rule.fenced(answered)) {
            return;
        }
        let greatness = |log: Log| match self.bug {
            Some(Bug::LengthAlone) => (0, log.len()),
            _ => (log.last(), log.len()),
        };
        let greatest = answers.into_iter().flatten().map(greatness).max();
        for (member, answer) in answers.into_iter().enumerate() {
            let earlier = answers.iter().take(member).any(|other| *other == answer);
            let best = answer.map(greatness) == greatest || self.has(Bug::SecondBest);
            if answer.is_some() && best && !earlier {
                steps.push(Step::Adopt { epoch, member });
            }
        }
    }

    pub(crate) fn take(&self, state: &mut State<N>, step: Step) {
        match step {
            Step::Flush { member } => {
                state.members[member].flushed = state.members[member].log.len()
            }
            Step::Promise { member, epoch } => self.promise(state, member, epoch),
            Step::Append { member, epoch } => self.append(state, member, epoch),
            Step::Crash { member } => {
                state.end_shippers(member, u8::MAX);
                let member = &mut state.members[member];
                member.log = member.log.up_to(member.flushed);
                member.promised = member.durable;
            }
            Step::LoseDisk { member } => {
                state.end_shippers(member, u8::MAX);
                state.disks -= 1;
                let member = &mut state.members[member];
                let (log, stranger) = (Log::default(), true);
                (member.promised, member.durable) = (1, 1);
                (member.flushed, member.applied) = (0, 0);
                *member = Member { log, stranger, ..*member };
            }
            Step::Grant { epoch, member } => {
                state.end_shippers(member, u8::MAX);
                state.members[member].ties[at(epoch)].ships = true;
                state.epochs[at(epoch)].phase = Phase::Fencing;
                state.epochs[at(epoch)].joint = Joint::granted(state.under);
            }
            Step::Adopt { epoch, member } => {
                let log = state.members[member].ties[at(epoch)].answer.unwrap_or_default();
                let (phase, adopted) = (Phase::Shipping, log.len());
                state.epochs[at(epoch)] =
                    EpochState { phase, log: log.with(epoch), adopted, ..*state.epoch(epoch) };
                state.members.iter_mut().for_each(|member| member.ties[at(epoch)].answer = None);
            }
            Step::Ship { epoch } => {
                let term = &mut state.epochs[at(epoch)];
                term.log = term.log.with(epoch);
            }
            Step::Complete { epoch } => state.complete = epoch,
            Step::Widen => state.widen(),
            Step::Join { epoch } => state.join(epoch),
            Step::Switch { epoch } => state.epochs[at(epoch)].joint.under = Under::New,
            Step::Narrow => state.under = Under::New,
        }
    }

    fn promise(&self, state: &mut State<N>, member: usize, epoch: u8) {
        self.raise(state, member, epoch);
        let member = &mut state.members[member];
        member.ties[at(epoch)].answer = Some(member.log.up_to(member.flushed));
    }

    fn append(&self, state: &mut State<N>, number: usize, epoch: u8) {
        if epoch > state.members[number].promised {
            self.raise(state, number, epoch);
        }
        let shipped = state.epoch(epoch).log;
        let member = &mut state.members[number];
        let matched = member.log.common(shipped);
        if matched == shipped.len() {
            return;
        }
        if matched < member.log.len() {
            if member.applied > matched {
                state.broken.get_or_insert(Broken::Cut);
            }
            member.flushed = member.flushed.min(matched);
        }
        member.log = member.log.up_to(matched).with(shipped.after(matched));
    }

    /// A higher epoch is promised: older shippers here are at their end.
    fn raise(&self, state: &mut State<N>, member: usize, epoch: u8) {
        if !self.has(Bug::LateReport) {
            state.end_shippers(member, epoch);
        }
        let member = &mut state.members[member];
        member.promised = epoch;
        if !self.has(Bug::VolatilePromise) {
            member.durable = epoch;
        }
    }
}
