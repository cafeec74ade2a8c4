//! A randomized simulation of the epoch protocol around the real engine and quorum arithmetic.
//!
//! Members crash, lose their log, are replaced, join and leave. Policies change, and deposed shippers keep
//! running. Messages are late, duplicated and reordered. The coordinator restarts from its store, from an
//! older copy, or from what the members know. Each log has a server, and the source changes.
//!
//! It checks that all epochs commit the same log, and that every replica has a prefix of it, whatever fails
//! during a promotion. Promises, matching, adoption and commit use the agents' code: [`Gate`], [`Fence`],
//! [`Tracker`]. Each planted bug must be found, which shows that the checks work.

mod agents;
mod changes;
mod runs;
mod weakened;

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{AckWhen, DomainName, Grant, LogFormats, QuorumConfig, QuorumPolicy};
use plimsoll_replication::log::{Gate, history};
use plimsoll_replication::quorum::weights::Weighing;
use plimsoll_replication::quorum::{Reported, Tracker, rule};
use plimsoll_replication::report::{Knowledge, LogIdentity};
use plimsoll_replication::ship::adopt::{self, Fence};
use plimsoll_replication::ship::message::MemberLog;
use wal::{ClusterId, Epoch, Incarnation, LogPoint, Lsn};

use super::*;

const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);

/// A record: its epoch and, for a Membership record, the configuration's generation; for a transaction
/// its own number.
type Entry = (u32, u64);

/// Numbers of transactions begin here.
const FIRST_WRITE: u64 = 1 << 32;

fn writes(log: &[Entry]) -> Vec<u64> {
    log.iter().map(|entry| entry.1).filter(|number| *number >= FIRST_WRITE).collect()
}

/// The last record of `log`.
fn tail(log: &[Entry]) -> Option<LogPoint> {
    Some(LogPoint { epoch: Epoch::new(log.last()?.0)?, lsn: Lsn::new(log.len() as u64)? })
}

/// The last record of each epoch in `log`.
fn epochs(log: &[Entry]) -> Vec<LogPoint> {
    let ends_epoch = |&at: &usize| at == log.len() || log[at].0 != log[at - 1].0;
    (1..=log.len()).filter(ends_epoch).filter_map(|at| tail(&log[..at])).collect()
}

/// The number of records up to and including `lsn`.
fn length(lsn: Option<Lsn>) -> usize {
    lsn.map_or(0, |lsn| usize::try_from(lsn.get()).unwrap())
}

/// What a member's server has, in order.
#[derive(Debug, Clone, Default)]
struct Server {
    rows: Vec<u64>,
    /// It is a replica. Otherwise it is, or was, the source.
    follows: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// A fence of one promise too few is taken.
    ShortFence,
    /// Only the newest configuration is fenced, not all that were granted since.
    NewestRuleOnly,
    /// A member keeps reporting to a shipper other than the one that it has promised.
    LateReport,
    /// A superseded shipper takes up a change that began after it.
    ZombieViews,
    /// The change is reported as committed when its record is only written.
    NarrowEarly,
    /// New members or a new policy take effect at once, without a joint change.
    AtOnce,
    /// A member that lost its log comes back under the old identity (I16).
    SameLife,
    /// A successor applies the log that it adopted before its epoch has committed it (I4).
    EarlyDrain,
    /// A former source rejoins as a replica, whatever its binlog has beyond the log.
    BlindRejoin,
    /// A shipper acts on a change that its agent has not saved for a rebuild of the store.
    Forgets,
    /// An agent accepts any view, even one from an older store.
    TakesOlder,
    /// An agent registers its epoch, but not the configuration that it knows.
    ReportsEpochOnly,
}

#[derive(Debug, Clone)]
struct Log {
    entries: Vec<Entry>,
    flushed: usize,
    gate: Gate,
    life: u8,
}

impl Log {
    fn new(life: u8) -> Log {
        Log { entries: Vec::new(), flushed: 0, gate: Gate::new(None), life }
    }

    /// I5: promises only to the same shipper or a newer one. A newer shipper's first message counts as a promise.
    fn promises(&mut self, shipper: Shipper) -> bool {
        self.gate.may_promise(shipper).map(|()| self.gate.promise(shipper)).is_ok()
    }

    fn flushed_tail(&self) -> Option<LogPoint> {
        tail(&self.entries[..self.flushed])
    }

    /// The number of records that may be applied, given the shipper's commit point (I4).
    fn visible(&self, commit: usize) -> usize {
        let mut gate = self.gate.clone();
        gate.matched_through(None, Lsn::new(commit as u64));
        gate.flushed(self.flushed_tail());
        length(gate.visible())
    }
}

struct Ship {
    /// The index of its member.
    at: usize,
    /// Its server takes writes.
    open: bool,
    grant: Grant,
    fence: Fence,
    /// The logs of the members that have promised.
    answers: BTreeMap<Voter, Vec<Entry>>,
    /// The log that it ships, its EpochStart at `start`; empty until it has adopted one.
    log: Vec<Entry>,
    start: usize,
    /// `None` until it has adopted a log.
    tracker: Option<Tracker>,
    commit: usize,
}

struct World {
    engine: Engine,
    stored: Option<State>,
    settings: Settings,
    bug: Bug,
    logs: Vec<Log>,
    /// The last view that each agent has saved.
    views: Vec<Option<View>>,
    servers: Vec<Server>,
    last_write: u64,
    ships: Vec<Ship>,
    in_flight: Vec<(usize, Voter, usize)>,
    committed: Vec<Entry>,
    /// Xorshift state. Some planted bugs are rare, and how soon the tests find them depends on this sequence.
    random: u64,
    /// How often the store was lost and rebuilt.
    recovered: usize,
    /// An older copy of the store, and the newest store at the time that the copy was restored.
    copy: Option<State>,
    newest: Option<State>,
    /// How often a copy was restored.
    restored: usize,
}

/// Two in each rack: a log that is lost can be replaced, also where a COMMIT needs both racks.
const MEMBERS: usize = 4;

fn name(index: usize) -> MemberName {
    MemberName::new(format!("s{}", index + 1)).unwrap()
}

fn member(index: usize) -> Member {
    let domain = DomainName::new(if index < 2 { "a" } else { "b" }).ok();
    Member { name: name(index), listen: format!("h{index}:1"), has_server: true, domain }
}

impl World {
    /// Starts with the first `members` members.
    fn new(members: usize, seed: u64, bug: Bug) -> World {
        let members: Vec<Member> = (0..members).map(member).collect();
        let domain_of = |one: &Member| Some((one.name.clone(), one.domain.clone()?));
        let of = members.iter().filter_map(domain_of).collect();
        // Every third run requires both racks.
        let rule = match seed % 3 {
            2 => QuorumPolicy::Domains { k: 2, least: 2, of },
            _ => QuorumPolicy::Any { k: 2 },
        };
        let (source, ack) = (name(0), AckWhen::Flushed);
        let settings = Settings { source, rule, ack, members, timestamps: 1, shared: false };
        let (engine, commands) = Engine::start(None, &settings, CLUSTER);
        let mut world = World {
            engine,
            stored: None,
            settings,
            bug,
            logs: vec![Log::new(1); MEMBERS],
            views: vec![None; MEMBERS],
            servers: vec![Server { follows: true, rows: vec![] }; MEMBERS],
            last_write: FIRST_WRITE,
            ships: Vec::new(),
            in_flight: Vec::new(),
            committed: Vec::new(),
            recovered: 0,
            copy: None,
            newest: None,
            restored: 0,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
        };
        world.servers[0].follows = false;
        world.take(&commands);
        (0..MEMBERS).for_each(|index| world.register(index));
        world
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        usize::try_from(self.random % bound.max(1) as u64).unwrap()
    }

    fn voter(&self, index: usize) -> Voter {
        let incarnation = Incarnation::from_bytes([self.logs[index].life; 16]);
        Voter { member: name(index), incarnation }
    }

    fn take(&mut self, commands: &[Command]) -> Option<Grant> {
        let mut granted = None;
        for command in commands {
            match command {
                Command::Save(state) => self.stored = Some((**state).clone()),
                Command::Answer(_, Reply::Granted(grant)) => granted = Some(grant.clone()),
                _ => {}
            }
        }
        granted
    }

    fn handle(&mut self, event: Event) -> Option<Grant> {
        let commands = self.engine.handle(event);
        self.take(&commands)
    }

    fn source(&self) -> usize {
        let state = self.engine.state();
        assert!(state.member(&state.source).is_some(), "the source was removed");
        (0..MEMBERS).find(|&index| name(index) == state.source).unwrap()
    }

    fn ask_grant(&mut self) {
        let at = self.source();
        self.register(at);
        let Voter { member, incarnation } = self.voter(at);
        let fresh = GrantId(self.ships.len() as u64 + 1);
        let event = Event::AsksGrant { asker: Asker(0), member, incarnation, fresh };
        if let Some(grant) = self.handle(event) {
            self.ships.push(Ship {
                at,
                open: false,
                grant,
                fence: Fence::default(),
                answers: BTreeMap::new(),
                log: Vec::new(),
                start: 0,
                tracker: None,
                commit: 0,
            });
        }
    }

    /// A promise request arrives; its answer may be the one that completes the fence.
    fn promise(&mut self, ship: usize, index: usize) {
        let voter = self.voter(index);
        let shipper = self.ships[ship].grant.shipper;
        let log = &mut self.logs[index];
        if !self.ships[ship].log.is_empty() || !log.promises(shipper) {
            return;
        }
        let seen = log.entries[..log.flushed].to_vec();
        let ship = &mut self.ships[ship];
        let member_log =
            MemberLog { voter: voter.clone(), tail: tail(&seen), epochs: epochs(&seen) };
        if adopt::counts(&ship.grant, &member_log).is_err() {
            return;
        }
        ship.fence.promised(member_log);
        ship.answers.insert(voter, seen);
        let mut grant = ship.grant.clone();
        match self.bug {
            Bug::NewestRuleOnly => grant.fence = grant.commit[grant.commit.len() - 1..].to_vec(),
            Bug::ShortFence => grant.fence.retain(|config| {
                let there = |voter: &Voter| ship.answers.contains_key(voter);
                rule::missing_for_fence(config, there).is_some_and(|missing| missing.more > 1)
            }),
            _ => {}
        }
        if let Some(chosen) = ship.fence.choose(&grant) {
            let best = ship.answers[&chosen.voter].clone();
            let server = &mut self.servers[ship.at];
            if self.bug == Bug::EarlyDrain && server.follows {
                server.rows = writes(&best);
            }
            ship.start = best.len();
            ship.log = best;
            ship.log.push((shipper.epoch.get(), 0));
            let start = tail(&ship.log).unwrap().lsn;
            ship.tracker = Some(Tracker::new(grant.commit, start, name(ship.at), grant.ack));
            if ship.grant.commit.len() > 1 {
                let generation = ship.grant.commit[1].generation;
                ship.log.push((shipper.epoch.get(), generation));
            }
        }
    }

    /// Delivers one append, even from a deposed shipper.
    fn append(&mut self, ship: usize, index: usize) {
        let Ship { grant, log: shipped, .. } = &self.ships[ship];
        let log = &mut self.logs[index];
        if shipped.is_empty() || !log.promises(grant.shipper) {
            return;
        }
        let common = history::last_common(&epochs(&log.entries), &epochs(shipped));
        log.gate.matched_through(common, None);
        let at = length(common.map(|point| point.lsn));
        let Some(&next) = shipped.get(at) else { return };
        log.entries.truncate(at);
        log.flushed = log.flushed.min(at);
        log.entries.push(next);
        log.gate.matched_through(tail(&log.entries), None);
    }

    fn send_report(&mut self, ship: usize, index: usize) {
        let log = &self.logs[index];
        let known = log.gate.promised() == Some(self.ships[ship].grant.shipper);
        if known {
            let upto = length(log.gate.reportable(log.flushed_tail()).map(|point| point.lsn));
            self.in_flight.push((ship, self.voter(index), upto));
        } else if self.bug == Bug::LateReport {
            let shipped = &self.ships[ship].log;
            let same = log.entries.iter().zip(shipped).take_while(|(a, b)| a == b).count();
            self.in_flight.push((ship, self.voter(index), same.min(log.flushed)));
        }
    }

    /// Delivers a report. What the shipper then commits must agree with every earlier commit.
    fn report(&mut self) -> Result<(), String> {
        let pick = self.below(self.in_flight.len());
        let Some((ship, voter, upto)) = self.in_flight.get(pick).cloned() else { return Ok(()) };
        let ship = &mut self.ships[ship];
        let Some(tracker) = &mut ship.tracker else { return Ok(()) };
        tracker.report(voter, Reported { flushed: Lsn::new(upto as u64), applied: None });
        let upto = length(tracker.commit());
        if upto <= ship.commit {
            return Ok(());
        }
        ship.commit = upto;
        let mine = &ship.log[..upto];
        let common = mine.iter().zip(&self.committed).take_while(|(a, b)| a == b).count();
        if common < mine.len().min(self.committed.len()) {
            return Err(format!("{mine:?} against {:?}", self.committed));
        }
        if mine.len() > self.committed.len() {
            self.committed = mine.to_vec();
        }
        self.check_servers()
    }

    /// Every replica's rows must agree with the committed transactions, in order.
    fn check_servers(&self) -> Result<(), String> {
        let committed = writes(&self.committed);
        for (index, server) in self.servers.iter().enumerate().filter(|(_, one)| one.follows) {
            let common = server.rows.iter().zip(&committed).take_while(|(a, b)| a == b).count();
            if common < server.rows.len().min(committed.len()) {
                return Err(format!(
                    "s{} has {:?}, committed {committed:?}",
                    index + 1,
                    server.rows
                ));
            }
        }
        Ok(())
    }

    /// Makes the server of a complete epoch writable. A replica first applies what it lacks. A continuing
    /// source ships what its binlog has beyond the log.
    fn open(&mut self, ship: usize) {
        let Ship { at, log, start, grant, open, .. } = &mut self.ships[ship];
        let (server, adopted) = (&mut self.servers[*at], writes(&log[..*start]));
        if server.follows {
            *server = Server { rows: adopted, follows: false };
        } else if server.rows.starts_with(&adopted) {
            let epoch = grant.shipper.epoch.get();
            log.extend(server.rows[adopted.len()..].iter().map(|&number| (epoch, number)));
        } else {
            // It lost its tail, or was the source before another one: it is refused.
            return;
        }
        *open = true;
    }

    /// A client writes at a writable server. That works as long as its agent runs, fenced or not.
    fn write(&mut self, ship: usize) {
        let newest = self.ships.iter().rposition(|one| one.at == self.ships[ship].at);
        let Ship { at, log, grant, open, .. } = &mut self.ships[ship];
        let server = &mut self.servers[*at];
        if *open && !server.follows && newest == Some(ship) {
            self.last_write += 1;
            log.push((grant.shipper.epoch.get(), self.last_write));
            server.rows.push(self.last_write);
        }
    }

    /// A replica applies its visible records, or a former source checks whether it may rejoin.
    fn apply(&mut self, index: usize) -> Result<(), String> {
        let log = &self.logs[index];
        let ship = self.ships.iter().find(|ship| log.gate.promised() == Some(ship.grant.shipper));
        let Some(ship) = ship.filter(|ship| ship.at != index) else { return Ok(()) };
        let visible = log.visible(ship.commit);
        let server = &mut self.servers[index];
        if server.follows {
            let seen = writes(&log.entries[..visible]);
            server.rows.extend(seen.get(server.rows.len()..).unwrap_or_default());
        } else if visible > ship.start {
            let adopted = writes(&ship.log[..ship.start]);
            server.follows = adopted.starts_with(&server.rows) || self.bug == Bug::BlindRejoin;
        }
        self.check_servers()
    }

    /// Promotes a replica, whether or not the source has failed.
    fn promote(&mut self, to: usize) {
        if self.servers[to].follows {
            self.handle(Event::Succeeds { to: name(to), now: 0 });
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let index = self.below(MEMBERS);
        // Mostly the newest two shippers; a zombie now and then.
        let back = [1, 1, 1, 1, 2, 2, 3][self.below(7)];
        let ship = self.ships.len().checked_sub(back);
        let dice = self.below(235);
        match (dice, ship) {
            (230..=234, _) if self.engine.store_is_old().is_some() => self.lose_store(),
            (0..=1, _) => self.ask_grant(),
            (2..=4, _) => {
                let log = &mut self.logs[index];
                log.entries.truncate(log.flushed);
                log.gate = Gate::new(log.gate.promised());
                self.register(index);
            }
            (5..=6, _) if self.may_lose(index) => {
                let life = self.logs[index].life;
                let life = if self.bug == Bug::SameLife { life } else { life + 1 };
                self.logs[index] = Log::new(life);
                self.views[index] = None;
                self.register(index);
            }
            (7..=15, _) => self.ask(Wanted::Replaced(name(index))),
            (16, _) => {
                let (engine, _) = Engine::start(self.stored.clone(), &self.settings, CLUSTER);
                self.engine = engine;
                (0..MEMBERS).for_each(|index| self.register(index));
            }
            (17..=19, Some(ship)) => self.write(ship),
            (20..=49, Some(ship)) => self.promise(ship, index),
            (50..=99, Some(ship)) => (0..=self.below(4)).for_each(|_| self.append(ship, index)),
            (100..=119, _) => self.logs[index].flushed = self.logs[index].entries.len(),
            (120..=149, Some(ship)) => self.send_report(ship, index),
            (150..=189, _) => self.report()?,
            (190..=199, Some(ship)) => self.talk(ship),
            (200, _) => self.promote(index),
            (201..=229, _) => self.apply(index)?,
            (230..=233, _) => self.change(index),
            (234, _) if index == 0 => self.lose_store(),
            (234, _) if index == 1 => self.copy = self.stored.clone(),
            (234, _) if index == 2 => self.ask_a_copy(),
            _ => {}
        }
        Ok(())
    }
}
