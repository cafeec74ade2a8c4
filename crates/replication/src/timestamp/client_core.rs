//! A client's decisions [pure]: which servers to ask, which timestamp is safe to return, and when.
//!
//! The first M servers are the *front*. While all of them are reachable, only they are asked. The other servers are
//! kept ahead, so that one answer from each vouches for the front's timestamps for a long time. A timestamp thus costs
//! M requests and one round instead of N requests, and servers outside the front can fail and return unnoticed. All
//! clients of a configuration have the same front.

use wal::Timestamp;

use super::{RUN_COUNT_MAX, RunOfTimestamps};

/// A vouching server is raised ahead of the front by this multiple of the timestamps that this client has taken since
/// the last raise. That leaves room for as many clients.
const LEAD_TIMES: u64 = 64;
/// The minimum lead. Two clients that reach different servers advance the counter by this much with every timestamp;
/// 2^56 counters last for decades at that rate.
fn lead_min() -> u64 {
    if super::uses_small_ranges() { 1 << 4 } else { 1 << 10 }
}
/// The maximum lead. A shipper may have to begin above it, four seconds ahead of the clock.
const LEAD_MAX: u64 = 1 << 22;
/// Extra counters that are taken and discarded. Two servers within this distance of each other can then vouch for each
/// other in one round, if no other server is available.
const SPARE: u32 = 15;

/// What is known of the N = 2M - 1 servers, across sessions. Losing it costs second rounds only.
#[derive(Debug)]
pub(super) struct ClientCore {
    /// The greatest value seen from each server, and so a lower bound on its counter.
    reached: Vec<Option<Timestamp>>,
    /// Timestamps returned since a server was last brought ahead.
    taken: u64,
}

/// One acquisition of a run.
#[derive(Debug)]
pub(super) struct Session {
    count: u32,
    /// For a shipper's reservation. It asks every server, for their clocks, and brings none further ahead than needed.
    above: Option<Timestamp>,
    /// The last value of the run that each server's first answer in this session gave us.
    answers: Vec<Option<Timestamp>>,
    contact: Vec<Contact>,
    /// No use in waiting longer for servers that have not answered.
    impatient: bool,
}

/// A server's state within a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    /// Cannot be asked.
    Away,
    /// Can be asked.
    Idle,
    /// Is being asked.
    Waiting,
}

/// What to ask a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ask {
    /// Index in the list.
    pub server: usize,
    /// The server must issue above this.
    pub above: Option<Timestamp>,
    /// Length of the run.
    pub count: u32,
}

/// The session's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Send these requests, if any. Then wait for an answer, or for a server to become reachable.
    Ask(Vec<Ask>),
    /// Return this.
    Done(RunOfTimestamps),
}

impl ClientCore {
    /// For `servers` of them: an odd number.
    pub fn new(servers: usize) -> ClientCore {
        assert!(!servers.is_multiple_of(2), "N = 2M - 1 timestamp servers (I10)");
        ClientCore { reached: vec![None; servers], taken: 0 }
    }

    /// M: so many must answer, and N - M + 1 = M must stand at or above what is returned.
    pub fn needed(&self) -> usize {
        self.reached.len().div_ceil(2)
    }

    /// Begins a session; no server is within reach until [`Session::reachable`] says so.
    pub fn begin(&self, count: u32) -> Session {
        let servers = self.reached.len();
        let (answers, contact) = (vec![None; servers], vec![Contact::Away; servers]);
        Session { count, above: None, answers, contact, impatient: false }
    }

    /// `server` answered a request of this session with a run that ends at `last`.
    pub fn answered(&mut self, session: &mut Session, ask: Ask, last: Timestamp) {
        let reached = &mut self.reached[ask.server];
        *reached = (*reached).max(Some(last));
        session.contact[ask.server] = Contact::Idle;
        // The session's run is the beginning of what it was given.
        let spare = u64::from(ask.count.saturating_sub(session.count));
        let used = Timestamp::new(last.counter().saturating_sub(spare), last.server());
        let answer = &mut session.answers[ask.server];
        *answer = answer.or(used.filter(|_| ask.count >= session.count));
    }

    /// Decides the next step. Call it after every event.
    pub fn next(&mut self, session: &mut Session) -> Step {
        let chosen = self.candidate(session);
        let lacking = chosen.map(|chosen| self.lacking(chosen));
        if let (Some(chosen), Some(0)) = (chosen, lacking)
            && let Some(run) = RunOfTimestamps::ending_at(chosen, session.count)
        {
            self.taken += u64::from(session.count);
            return Step::Done(run);
        }
        let waits = session.contact.contains(&Contact::Waiting);
        let asks = match chosen {
            None => self.first_round(session),
            Some(_) if waits && !session.impatient => Vec::new(),
            Some(chosen) => self.raise(session, chosen),
        };
        for ask in &asks {
            session.contact[ask.server] = Contact::Waiting;
        }
        Step::Ask(asks)
    }

    /// The M-th smallest first answer; `None` while fewer have answered.
    ///
    /// All runs of a session are equally long, so the order of their last values is that of their
    /// first ones: the first of the chosen run is above the M-th smallest state at the session's
    /// start, hence above all that was returned before.
    fn candidate(&self, session: &Session) -> Option<Timestamp> {
        let mut answers: Vec<Timestamp> = session.answers.iter().flatten().copied().collect();
        answers.sort_unstable();
        answers.get(self.needed() - 1).copied()
    }

    /// How many more servers must be at or above `chosen` before every later M-th smallest is greater (I10).
    fn lacking(&self, chosen: Timestamp) -> usize {
        let there = self.reached.iter().filter(|reached| **reached >= Some(chosen)).count();
        self.needed().saturating_sub(there)
    }

    /// Asks the front, or all servers if one of the front is unreachable or silent.
    fn first_round(&self, session: &Session) -> Vec<Ask> {
        let front = &session.contact[..self.needed()];
        let above = session.above;
        let whole = above.is_none() && !session.impatient && !front.contains(&Contact::Away);
        let (ask, spare) = if whole { (front.len(), 0) } else { (session.contact.len(), SPARE) };
        let count = (session.count + spare).min(RUN_COUNT_MAX);
        let asked = |server: &usize| {
            session.contact[*server] == Contact::Idle && session.answers[*server].is_none()
        };
        (0..ask).filter(asked).map(|server| Ask { server, above, count }).collect()
    }

    /// Raises the lacking number of servers to `chosen`, and those outside the front far above it.
    fn raise(&mut self, session: &Session, chosen: Timestamp) -> Vec<Ask> {
        let low = |server: &usize| {
            session.contact[*server] == Contact::Idle && self.reached[*server] < Some(chosen)
        };
        let lead = (self.taken * LEAD_TIMES).clamp(lead_min(), LEAD_MAX);
        let lead = Timestamp::new(chosen.counter() + lead, u8::MAX).or(Some(chosen));
        let most = if session.impatient { usize::MAX } else { self.lacking(chosen) };
        let ask = |server| {
            let leads = server >= self.needed() && session.above.is_none();
            let above = if leads { lead } else { Some(chosen) };
            Ask { server, above, count: 1 }
        };
        let asks: Vec<Ask> =
            (0..session.contact.len()).rev().filter(low).take(most).map(ask).collect();
        if asks.iter().any(|ask| ask.server >= self.needed()) {
            self.taken = 0;
        }
        asks
    }
}

impl Session {
    /// Its run will be above this counter.
    pub fn above(self, above: Option<Timestamp>) -> Session {
        Session { above, ..self }
    }

    /// Marks `server` as reachable. Idempotent.
    pub fn reachable(&mut self, server: usize) {
        if self.contact[server] == Contact::Away {
            self.contact[server] = Contact::Idle;
        }
    }

    /// `server` will not answer what it was asked, and cannot be asked before it is reachable again.
    pub fn failed(&mut self, server: usize) {
        self.contact[server] = Contact::Away;
    }

    /// Stops waiting for servers that have not answered yet.
    pub fn impatient(&mut self) {
        self.impatient = true;
    }
}

#[cfg(test)]
impl Session {
    /// The planted bug of the simulation: the M-th smallest, returned without certifying.
    pub fn uncertified(&self, core: &ClientCore) -> Option<RunOfTimestamps> {
        core.candidate(self).and_then(|last| RunOfTimestamps::ending_at(last, self.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(counter: u64, server: u8) -> Timestamp {
        Timestamp::new(counter, server).unwrap()
    }

    fn done(counter: u64, server: u8, count: u32) -> Step {
        Step::Done(RunOfTimestamps::ending_at(at(counter, server), count).unwrap())
    }

    fn ask(server: usize, above: Option<Timestamp>, count: u32) -> Ask {
        Ask { server, above, count }
    }

    fn nothing() -> Step {
        Step::Ask(Vec::new())
    }

    /// A session that reaches these, and what it does first.
    fn begun(core: &mut ClientCore, count: u32, up: &[usize]) -> (Session, Step) {
        let mut session = core.begin(count);
        up.iter().for_each(|server| session.reachable(*server));
        let first = core.next(&mut session);
        assert_eq!(core.next(&mut session), nothing(), "nobody is asked twice");
        (session, first)
    }

    /// A client that knows servers 0 and 1 at 5 and server 2 far ahead.
    fn led() -> ClientCore {
        let mut core = ClientCore::new(3);
        core.reached = vec![Some(at(5, 0)), Some(at(5, 1)), Some(at(90, 2))];
        core
    }

    #[test]
    fn one_server_is_done_at_its_answer() {
        let mut core = ClientCore::new(1);
        let (mut session, first) = begun(&mut core, 4, &[0]);
        assert_eq!(first, Step::Ask(vec![ask(0, None, 4)]));
        core.answered(&mut session, ask(0, None, 4), at(9, 0));
        assert_eq!(core.next(&mut session), done(9, 0, 4));
    }

    #[test]
    fn who_is_ahead_vouches_without_being_asked() {
        let mut core = led();
        let (mut session, first) = begun(&mut core, 2, &[0, 1, 2]);
        assert_eq!(first, Step::Ask(vec![ask(0, None, 2), ask(1, None, 2)]));
        core.answered(&mut session, ask(0, None, 2), at(7, 0));
        assert_eq!(core.next(&mut session), nothing());
        core.answered(&mut session, ask(1, None, 2), at(9, 1));
        assert_eq!(core.next(&mut session), done(9, 1, 2));
        // Also while it is away.
        let (mut session, _) = begun(&mut core, 1, &[0, 1]);
        core.answered(&mut session, ask(1, None, 1), at(10, 1));
        core.answered(&mut session, ask(0, None, 1), at(8, 0));
        assert_eq!(core.next(&mut session), done(10, 1, 1));
    }

    #[test]
    fn a_lead_that_is_used_up_is_made_anew() {
        let mut core = led();
        core.taken = 10;
        let (mut session, _) = begun(&mut core, 1, &[0, 1, 2]);
        core.answered(&mut session, ask(0, None, 1), at(95, 0));
        core.answered(&mut session, ask(1, None, 1), at(99, 1));
        let raise = ask(2, Some(at(99 + 640, u8::MAX)), 1);
        assert_eq!(core.next(&mut session), Step::Ask(vec![raise]));
        assert_eq!(core.taken, 0, "the next lead is made by what is taken from here on");
        core.answered(&mut session, raise, at(100 + 640, 2));
        assert_eq!(core.next(&mut session), done(99, 1, 1));
    }

    #[test]
    fn without_the_front_two_that_stand_close_need_one_round() {
        let mut core = led();
        let (mut session, first) = begun(&mut core, 2, &[1, 2]);
        let both = [ask(1, None, 2 + SPARE), ask(2, None, 2 + SPARE)];
        assert_eq!(first, Step::Ask(both.to_vec()));
        core.answered(&mut session, both[0], at(90 + 17, 1));
        core.answered(&mut session, both[1], at(95 + 17, 2));
        // What is thrown away of server 1's run vouches for server 2's.
        assert_eq!(core.next(&mut session), done(97, 2, 2));
    }

    #[test]
    fn without_the_front_a_low_one_is_raised() {
        let mut core = led();
        let (mut session, _) = begun(&mut core, 1, &[1, 2]);
        core.answered(&mut session, ask(1, None, 1), at(6, 1));
        core.answered(&mut session, ask(2, None, 1), at(91, 2));
        let raise = ask(1, Some(at(91, 2)), 1);
        assert_eq!(core.next(&mut session), Step::Ask(vec![raise]));
        // Lost, and asked again when the server is back.
        session.failed(1);
        assert_eq!(core.next(&mut session), nothing());
        session.reachable(1);
        assert_eq!(core.next(&mut session), Step::Ask(vec![raise]));
        core.answered(&mut session, raise, at(92, 1));
        assert_eq!(core.next(&mut session), done(91, 2, 1));
    }

    #[test]
    fn a_reservation_asks_all_and_ignores_one_that_is_far_ahead() {
        let mut core = ClientCore::new(3);
        let mut session = core.begin(1).above(Some(at(50, 0)));
        (0..3).for_each(|server| session.reachable(server));
        let all = [0, 1, 2].map(|server| ask(server, Some(at(50, 0)), 1 + SPARE));
        assert_eq!(core.next(&mut session), Step::Ask(all.to_vec()));
        core.answered(&mut session, all[0], at(9000, 0));
        core.answered(&mut session, all[1], at(66, 1));
        assert_eq!(core.next(&mut session), nothing());
        core.answered(&mut session, all[2], at(66, 2));
        assert_eq!(core.next(&mut session), done(51, 2, 1));
    }

    #[test]
    fn a_silent_one_of_the_front_is_waited_for_only_so_long() {
        let mut core = led();
        let (mut session, _) = begun(&mut core, 1, &[0, 1, 2]);
        core.answered(&mut session, ask(0, None, 1), at(6, 0));
        assert_eq!(core.next(&mut session), nothing());
        session.impatient();
        assert_eq!(core.next(&mut session), Step::Ask(vec![ask(2, None, 1 + SPARE)]));
        // It answers after all, and a smaller candidate is certified at once.
        core.answered(&mut session, ask(1, None, 1), at(8, 1));
        assert_eq!(core.next(&mut session), done(8, 1, 1));
    }
}
