//! A randomized simulation of reads, writes and failovers around the real `topology`, `closed` and `search`, with a
//! checker for each level.
//!
//! There are three servers. Agents' reports arrive late, servers stop, agents fall silent, and sources are cut off but
//! go on answering. A read's value is the number of writes visible at its server. Each planted bug must be found, or
//! the simulation proves nothing.

mod sessions;

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::{self, ServerFreshness};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use wal::{ClusterId, Epoch, Gtid, Timestamp};

use super::closed::Closed;
use super::search::{FreshnessRequest, Need, Search, Step};
use super::server::{PastRead, Seen, Server};
use super::topology::{Found, Topology};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// A read does not wait for a server to become fresh.
    WaitSkipped,
    /// A session forgets its write's token.
    TokenDropped,
    /// A session forgets what it has seen.
    SeenDropped,
    /// A closed timestamp is dated by its reply instead of its request.
    AnswerCounts,
    /// A pushed report is used as the ceiling on what was visible.
    PushedCeiling,
    /// Everything that the quorum has is assumed to be visible at the source.
    SourceBelieved,
    /// Replicas apply what is not committed yet.
    BeyondCommit,
    /// A session read ignores the writes of other sessions.
    OtherSessionsIgnored,
    /// A write is forgotten whose GTID the agent has not reported yet.
    PendingDropped,
    /// A write without a GTID is forgotten.
    AnonymousDropped,
}

const SERVERS: usize = 3;
const SESSIONS: usize = 6;
/// In steps of a millisecond.
const READ_TIMEOUT_STEPS: u64 = 120;

#[derive(Clone, Copy)]
struct Record {
    stamp: Timestamp,
    /// Writes up to here.
    writes: u64,
}

enum ToAgent {
    AgentRequest(usize),
    Close(Instant),
    Show(Timestamp),
}

enum ToRouter {
    ServerFreshness(ServerFreshness, Option<usize>),
    Closed(Instant, Timestamp),
    Named(Gtid, Timestamp),
}

/// A member: its server, and its agent's knowledge of it.
#[derive(Default)]
struct Member {
    /// Records that the server has received, has made visible, and that its agent knows to be visible.
    given: usize,
    shown: usize,
    known: usize,
    life: u64,
    epoch: u32,
    /// The member believes that it is the source.
    source: bool,
    stopped_until: u64,
    silent_until: u64,
    wanted: usize,
    reported_at: u64,
    to_agent: VecDeque<ToAgent>,
    to_router: VecDeque<ToRouter>,
}

enum Doing {
    Nothing,
    /// The write's record and epoch. It returns once the record is visible at the source.
    Writing(usize, u32),
    Searching(Search, Asked),
    Reading(Found, Asked, u64),
}

/// What a read must see, by the checker.
#[derive(Clone, Copy)]
struct Asked {
    need: Need,
    began: u64,
    least: u64,
}

struct Session {
    doing: Doing,
    token: Option<Timestamp>,
    seen: Seen,
    /// Writes that it has made or seen.
    floor: u64,
}

struct Sim {
    random: StdRng,
    bug: Bug,
    start: Instant,
    step: u64,
    stamps: u64,
    log: Vec<Record>,
    committed: usize,
    epoch: u32,
    source: usize,
    names: Vec<MemberName>,
    members: Vec<Member>,
    sessions: Vec<Session>,
    /// For each step, the writes that had returned or been read by its end.
    settled: Vec<u64>,
    /// Writes that the router has acknowledged to any session.
    acknowledged: u64,
    topology: Topology,
    closed: Closed,
    closing: Option<Instant>,
    reads: u64,
}

fn named(index: usize) -> MemberName {
    MemberName::new(format!("s{}", index + 1)).unwrap()
}

impl Sim {
    fn new(bug: Bug, seed: u64) -> Sim {
        let start = Instant::now();
        let mut topology = Topology::new(String::new(), start);
        topology.cluster = Some(ClusterId::from_bytes([1; 16]));
        for index in 0..SERVERS {
            let name = named(index);
            topology.add(Server::alone(&name), "127.0.0.1:1".to_owned(), start);
            topology.set_address(&name, &message::Server { host: "127.0.0.1".to_owned(), port: 1 });
        }
        let member = |index| Member {
            life: index as u64 + 1,
            epoch: 1,
            source: index == 0,
            ..Member::default()
        };
        let session =
            |_| Session { doing: Doing::Nothing, token: None, seen: Seen::default(), floor: 0 };
        let mut sim = Sim {
            random: StdRng::seed_from_u64(seed),
            bug,
            start,
            step: 0,
            stamps: 0,
            log: Vec::new(),
            committed: 0,
            epoch: 1,
            source: 0,
            names: (0..SERVERS).map(named).collect(),
            members: (0..SERVERS).map(member).collect(),
            sessions: (0..SESSIONS).map(session).collect(),
            settled: vec![0],
            acknowledged: 0,
            topology,
            closed: Closed::default(),
            closing: None,
            reads: 0,
        };
        sim.ship(false);
        sim
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.random_range(0..bound)
    }

    fn index(&self, name: &MemberName) -> usize {
        self.names.iter().position(|known| known == name).unwrap()
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.step)
    }

    fn stamp(&mut self) -> Timestamp {
        self.stamps += 1;
        Timestamp::new(self.stamps, 0).unwrap()
    }

    fn writes(&self, records: usize) -> u64 {
        records.checked_sub(1).map_or(0, |last| self.log[last].writes)
    }

    fn ship(&mut self, write: bool) -> usize {
        let (stamp, before) = (self.stamp(), self.writes(self.log.len()));
        self.log.push(Record { stamp, writes: before + u64::from(write) });
        self.log.len()
    }

    fn settle(&mut self, writes: u64) {
        let last = self.settled.last_mut().unwrap();
        *last = (*last).max(writes);
    }

    /// Returns the number of reads, or an error for the first stale one.
    fn run(mut self, steps: u64) -> Result<u64, String> {
        while self.step < steps {
            self.step += 1;
            self.settled.push(*self.settled.last().unwrap());
            match self.below(2000) {
                0 => self.fail_over(),
                1 | 2 => {
                    let (at, until) = (self.below(SERVERS), self.step + self.below(300) as u64);
                    self.members[at].stopped_until = until;
                }
                3 | 4 => {
                    let (at, until) = (self.below(SERVERS), self.step + self.below(3000) as u64);
                    self.members[at].silent_until = until;
                }
                5 => {
                    let at = self.below(SERVERS);
                    self.members[at].to_router.clear();
                    self.members[at].to_agent.clear();
                    self.closing = None;
                    self.topology.lost(&self.names[at]);
                }
                _ => {}
            }
            self.committed += self.below(self.log.len() - self.committed + 1);
            for at in 0..SERVERS {
                self.apply(at);
                self.exchange_messages(at);
            }
            for at in 0..SESSIONS {
                self.act(at)?;
            }
        }
        Ok(self.reads)
    }

    /// Promotes another source. The log continues after everything committed, and perhaps some more. The old source
    /// may be cut off and not know.
    fn fail_over(&mut self) {
        let old = self.source;
        let kept = self.committed + self.below(self.log.len() - self.committed + 1);
        self.log.truncate(kept);
        self.source = (old + 1 + self.below(SERVERS - 1)) % SERVERS;
        self.epoch += 1;
        let end = self.ship(false);
        let (epoch, cut_off) = (self.epoch, self.below(2) == 0);
        for member in &mut self.members {
            // What was not committed is undone.
            for records in [&mut member.given, &mut member.shown, &mut member.known] {
                *records = (*records).min(kept);
            }
        }
        let new = &mut self.members[self.source];
        (new.source, new.epoch, new.life) = (true, epoch, u64::from(epoch) << 8);
        (new.given, new.shown, new.known, new.wanted) = (end, end, 0, 0);
        self.committed = end;
        if !cut_off {
            self.demote(old);
        }
    }

    fn demote(&mut self, at: usize) {
        let (epoch, life) = (self.epoch, (u64::from(self.epoch) << 8) + at as u64 + 1);
        let member = &mut self.members[at];
        (member.source, member.epoch, member.life, member.known) =
            (false, epoch, life, member.shown);
    }

    /// The member's server applies records, and its agent learns of that later.
    fn apply(&mut self, at: usize) {
        let believed = self.members[at].source;
        if believed && at != self.source {
            if self.below(500) == 0 {
                self.demote(at);
            }
            return;
        }
        let visible = match self.bug {
            Bug::BeyondCommit if !believed => self.log.len(),
            _ => self.committed,
        };
        let (take, show, know) = (self.below(4), self.below(4), self.below(4));
        let stopped = self.members[at].stopped_until > self.step;
        let member = &mut self.members[at];
        if stopped {
            return;
        }
        if member.epoch < self.epoch && take == 0 {
            member.epoch = self.epoch;
        }
        member.given = if take > 0 { visible.max(member.given) } else { member.given };
        member.shown = if show > 1 { member.given } else { member.shown };
        // The source's agent queries its server only on request.
        let requests = !believed || member.known < member.wanted;
        if know > 1 && requests {
            member.known = member.shown;
        }
        if believed && self.bug == Bug::SourceBelieved {
            member.known = visible;
        }
    }

    fn freshness(&self, at: usize) -> ServerFreshness {
        let member = &self.members[at];
        let stamp = |records: usize| Some(self.log[records.checked_sub(1)?].stamp);
        ServerFreshness {
            answers: 0,
            source: member.source,
            serving: true,
            epoch: Epoch::new(member.epoch),
            life: member.life,
            up_to: stamp(member.known),
            ceiling: stamp(member.given),
        }
    }

    /// Messages to and from the agent, in their order, each after a while.
    fn exchange_messages(&mut self, at: usize) {
        if self.members[at].silent_until > self.step {
            return;
        }
        if self.members[at].reported_at + 5 < self.step || self.below(3) == 0 {
            let freshness = self.freshness(at);
            self.members[at].reported_at = self.step;
            self.members[at].to_router.push_back(ToRouter::ServerFreshness(freshness, None));
        }
        if self.below(2) == 0
            && let Some(asked) = self.members[at].to_agent.pop_front()
        {
            let answer = match asked {
                ToAgent::AgentRequest(session) => {
                    Some(ToRouter::ServerFreshness(self.freshness(at), Some(session)))
                }
                ToAgent::Close(asked) => {
                    // A source that is cut off also takes a timestamp, but its record reaches no other log.
                    let stamp = match at == self.source {
                        true => {
                            let end = self.ship(false);
                            self.log[end - 1].stamp
                        }
                        false => self.stamp(),
                    };
                    Some(ToRouter::Closed(asked, stamp))
                }
                ToAgent::Show(stamp) => {
                    let wanted = self.log.partition_point(|record| record.stamp < stamp) + 1;
                    self.members[at].wanted = wanted;
                    None
                }
            };
            self.members[at].to_router.extend(answer);
        }
        while self.below(3) > 0
            && let Some(message) = self.members[at].to_router.pop_front()
        {
            self.on_message(at, message);
        }
    }

    fn on_message(&mut self, at: usize, message: ToRouter) {
        let now = self.now();
        match message {
            ToRouter::ServerFreshness(freshness, asker) => {
                self.topology.note_report(&self.names[at], freshness, now);
                if let Some(asker) = asker
                    && let Doing::Searching(search, _) = &mut self.sessions[asker].doing
                {
                    search.set_ceiling(Some(&freshness));
                }
            }
            ToRouter::Closed(asked, stamp) => {
                let asked = if self.bug == Bug::AnswerCounts { now } else { asked };
                self.closed.note(asked, stamp);
                self.topology.acknowledged.closed(asked, stamp);
                self.closing = None;
            }
            ToRouter::Named(gtid, stamp) => {
                self.topology.acknowledged.resolve(|pending| (*pending == gtid).then_some(stamp));
            }
        }
    }
}

#[test]
fn no_read_is_older_than_its_level_allows_and_each_planted_bug_is_seen() {
    let reads: u64 = (0..10).map(|seed| Sim::new(Bug::None, seed).run(8_000).unwrap()).sum();
    assert!(reads > 4_000, "{reads} reads prove little");
    for bug in [
        Bug::WaitSkipped,
        Bug::TokenDropped,
        Bug::SeenDropped,
        Bug::AnswerCounts,
        Bug::PushedCeiling,
        Bug::SourceBelieved,
        Bug::BeyondCommit,
        Bug::OtherSessionsIgnored,
        Bug::PendingDropped,
        Bug::AnonymousDropped,
    ] {
        let seen = (0..200).any(|seed| Sim::new(bug, seed).run(8_000).is_err());
        assert!(seen, "{bug:?} was not seen");
    }
}
