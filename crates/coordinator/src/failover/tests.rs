mod cut_off;
mod durability;
mod injected;
mod merits;
mod predictions;
mod sick_source;
mod vetoes;

use plimsoll_node::cluster::{AckWhen, GrantId, LogFormats, QuorumPolicy, Voter};
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{
    Commits, Controls, LogIdentity, Mark, Probe, Registration, Report, ServerAddress,
};
use wal::{ClusterId, Epoch, Incarnation, LogPoint, Lsn, Timestamp};

use super::*;
use crate::engine::{Asker, Engine, Event, Member, Settings, State, Wanted};
use crate::observed::reports::ConnectionId;

const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);
const LIFE: Incarnation = Incarnation::from_bytes([1; 16]);
const SECOND: i64 = 1_000_000;

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

/// A healthy cluster with a complete epoch: s1 (source), s2 and s3 with servers, and the witness w1.
struct Rig {
    engine: Engine,
    controls: Controls,
    reports: Reports,
    failover: Failover,
    now: Instant,
    wall: i64,
    grants: u64,
    /// The tail that agents register with.
    tail: Option<LogPoint>,
}

fn settings() -> Settings {
    let member = |text: &str| Member {
        name: name(text),
        listen: String::new(),
        has_server: !text.starts_with('w'),
        domain: None,
    };
    Settings {
        source: name("s1"),
        rule: QuorumPolicy::Any { k: 2 },
        ack: AckWhen::Flushed,
        members: ["s1", "s2", "s3", "w1"].map(member).to_vec(),
        timestamps: 1,
        shared: false,
    }
}

impl Rig {
    fn new(policy: Policy) -> Rig {
        let (engine, _) = Engine::start(None, &settings(), CLUSTER);
        let now = Instant::now();
        let failover = Failover::new(policy, now);
        let reports = Reports::default();
        let (wall, grants, tail) = (100 * SECOND, 0, None);
        let mut rig = Rig {
            engine,
            controls: Controls::default(),
            reports,
            failover,
            now,
            wall,
            grants,
            tail,
        };
        ["s1", "s2", "s3", "w1"].iter().for_each(|member| rig.register(member));
        rig.begin_epoch("s1");
        let voter = Voter { member: name("s1"), incarnation: LIFE };
        let point = LogPoint { epoch: Epoch::FIRST, lsn: Lsn::FIRST };
        rig.engine.handle(Event::Reached(vec![(voter, point)]));
        rig.all_well("s1");
        rig
    }

    /// Restarts the coordinator. Only `members` register again.
    fn restart(&mut self, members: &[&str]) {
        self.restart_with(self.engine.state().clone(), members);
    }

    fn restart_with(&mut self, state: State, members: &[&str]) {
        (self.engine, _) = Engine::start(Some(state), &settings(), CLUSTER);
        self.reports = Reports::default();
        self.failover = Failover::new(Policy::default(), self.now);
        members.iter().for_each(|member| self.register(member));
    }

    fn register(&mut self, member: &str) {
        let server =
            ServerAddress { host: member.to_owned(), port: 3306, flavor: None, uuid: None };
        let registration = Registration {
            member: name(member),
            log: Some(LogIdentity { cluster: CLUSTER, incarnation: LIFE }),
            listen: String::new(),
            http: String::new(),
            server: (!member.starts_with('w')).then_some(server),
            tail: self.tail,
            promised: None,
            log_formats: LogFormats::OURS,
            timestamps: None,
            known: None,
            weights: true,
        };
        self.engine.handle(Event::Registers { asker: Asker(1), registration: registration.into() });
        self.reports.connected(name(member), ConnectionId(1), Some(LIFE));
        self.amend(member, |report| report.promotion_steps = Some(0));
    }

    fn begin_epoch(&mut self, member: &str) -> Shipper {
        self.grants += 1;
        let (asker, fresh) = (Asker(1), GrantId(self.grants));
        let member = name(member);
        self.engine.handle(Event::AsksGrant { asker, member, incarnation: LIFE, fresh });
        let shipper = self.engine.state().granted.as_ref().unwrap().shipper;
        self.engine.handle(Event::EpochComplete { asker, shipper, lsn: Lsn::FIRST });
        shipper
    }

    fn report(
        &mut self,
        member: &str,
        role: MemberRole,
        applied: u64,
        change: impl Fn(&mut Report),
    ) {
        let mark = |lsn| Lsn::new(lsn).map(|lsn| Mark { lsn, timestamp: Timestamp::from_bits(9) });
        let before = self.reports.member(&name(member)).map(|entry| entry.report.clone());
        let (starting, applied) = (Report::starting(role), mark(applied));
        let mut message =
            Report { serving: true, applied, commit: mark(1000), ..starting }.encode();
        // The details stay from the last report.
        message["details"] = before.unwrap_or_default().encode()["details"].take();
        let mut report = Report::decode(message.to_string().as_bytes()).unwrap();
        change(&mut report);
        self.reports.report(&name(member), ConnectionId(1), report, self.now);
    }

    fn all_well(&mut self, source: &str) {
        for member in ["s1", "s2", "s3"] {
            let role = if member == source { MemberRole::Source } else { MemberRole::Replica };
            self.report(member, role, 1000, |_| {});
        }
        self.report("w1", MemberRole::Witness, 0, |_| {});
    }

    fn later(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.wall += i64::try_from(ms).unwrap() * 1000;
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot { controls: self.controls.clone(), ..Snapshot::of(&self.engine, 1) }
    }

    fn observed<'a>(&'a self, snapshot: &'a Snapshot) -> Observed<'a> {
        Observed { snapshot, reports: &self.reports, now: self.now, wall: self.wall }
    }

    /// Runs one check, and executes the actions that concern the engine.
    fn check(&mut self) -> Vec<Act> {
        self.controls = veto::record(self.observed(&self.snapshot()));
        let snapshot = &self.snapshot();
        let observed =
            Observed { snapshot, reports: &self.reports, now: self.now, wall: self.wall };
        let acts = self.failover.check(observed);
        for act in &acts {
            match act {
                Act::Promote { to, .. } => {
                    self.engine.handle(Event::Succeeds { to: to.clone(), now: self.wall });
                }
                Act::Opened(shipper) => drop(self.engine.handle(Event::Opened(*shipper))),
                Act::Doubt(address) => self.reports.doubt(address.clone()),
                Act::Alarm(_) | Act::Move { .. } => {}
            }
        }
        acts
    }

    fn promoted(&mut self) -> Option<String> {
        self.check().into_iter().find_map(|act| match act {
            Act::Promote { to, .. } => Some(to.to_string()),
            _ => None,
        })
    }

    fn failover_alarm(&mut self) -> Option<String> {
        self.check().into_iter().find_map(|act| match act {
            Act::Alarm(failover_alarm) => failover_alarm.map(|failover_alarm| failover_alarm.text),
            _ => None,
        })
    }
}

#[test]
fn a_dead_server_is_replaced_at_once_by_the_replica_that_is_writable_soonest() {
    let mut rig = Rig::new(Policy::default());
    assert_eq!(rig.check(), []);
    rig.report("s2", MemberRole::Replica, 400, |_| {});
    rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
    assert_eq!(rig.promoted().as_deref(), Some("s3"));
    assert_eq!(rig.promoted(), None, "s3 is the source now, and well so far");
    let shipper = rig.begin_epoch("s3");
    rig.report("s3", MemberRole::Source, 1000, |report| report.serving = false);
    assert!(!rig.check().iter().any(|act| matches!(act, Act::Opened(_))));
    rig.report("s3", MemberRole::Source, 1000, |report| report.shipper = Some(shipper));
    assert!(rig.check().contains(&Act::Opened(shipper)));
}

#[test]
fn a_silent_host_is_given_up_only_when_nobody_reaches_its_server() {
    let mut rig = Rig::new(Policy::default());
    let others = |rig: &mut Rig, reaches: Option<bool>| {
        for member in ["s2", "s3"] {
            rig.report(member, MemberRole::Replica, 1000, |report| report.reaches = reaches);
        }
        rig.report("w1", MemberRole::Witness, 0, |report| report.reaches = reaches);
    };
    rig.later(650);
    others(&mut rig, None);
    assert_eq!(rig.check(), [Act::Doubt(Some("s1:3306".to_owned()))]);
    rig.reports.tried(false, rig.now);
    assert_eq!(rig.promoted(), None, "the others have not tried yet");
    others(&mut rig, Some(true));
    rig.probed(Probe::Holding);
    rig.later(9000);
    others(&mut rig, Some(true));
    assert_eq!(rig.promoted(), None, "its agent may come back");
    rig.later(1000);
    others(&mut rig, Some(true));
    assert!(rig.promoted().is_some(), "it did not");

    let mut rig = Rig::new(Policy::default());
    rig.reports.gone(&name("s1"), ConnectionId(1));
    rig.check();
    rig.reports.tried(false, rig.now);
    others(&mut rig, Some(false));
    assert!(rig.promoted().is_some(), "agent and server died together: nobody waits for a silence");
}

#[test]
fn the_promotion_pause_prevents_flapping_but_not_an_unfinished_promotion() {
    let mut rig = Rig::new(Policy::default());
    let gone = |report: &mut Report| report.gone = true;
    rig.report("s1", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s2"));
    rig.report("s2", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s3"), "s2 never took a write");
    let shipper = rig.begin_epoch("s3");
    rig.report("s3", MemberRole::Source, 1000, |report| report.shipper = Some(shipper));
    rig.check();
    rig.report("s1", MemberRole::Replica, 1000, |_| {});
    rig.report("s2", MemberRole::Replica, 1000, |_| {});
    rig.report("s3", MemberRole::Source, 1000, gone);
    assert!(rig.failover_alarm().unwrap().contains("waiting"));
    rig.later(900);
    rig.report("s1", MemberRole::Replica, 1000, |_| {});
    rig.report("s2", MemberRole::Replica, 1000, |_| {});
    rig.report("w1", MemberRole::Witness, 0, |_| {});
    rig.failover.policy.pause = Duration::from_millis(800);
    assert_eq!(rig.promoted().as_deref(), Some("s1"), "both fell once; the name decides");
}

#[test]
fn an_alarm_says_why_no_replica_is_promoted() {
    let manual = Policy { automatic: false, ..Policy::default() };
    for (policy, words) in [(manual, "plimsoll switchover"), (Policy::default(), "no replica can")]
    {
        let mut rig = Rig::new(policy);
        for member in ["s2", "s3"] {
            rig.report(member, MemberRole::Replica, 1000, |report| report.serving = false);
        }
        rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
        let failover_alarm = rig.failover_alarm().unwrap();
        assert!(failover_alarm.contains(words), "{failover_alarm}");
        rig.all_well("s1");
        assert!(rig.check().contains(&Act::Alarm(None)), "the server is back");
    }
    let mut rig = Rig::new(Policy::default());
    rig.later(1500);
    rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
    rig.report("s2", MemberRole::Replica, 1000, |_| {});
    let failover_alarm = rig.failover_alarm().unwrap();
    assert!(
        failover_alarm.contains("would wait for"),
        "two of four make no fence: {failover_alarm}"
    );
}

#[test]
fn the_ranking_gives_its_reasons() {
    let mut rig = Rig::new(Policy::default());
    let unfit = Coded::new(Code::NOT_A_SOURCE, "log_bin is OFF");
    rig.report("s2", MemberRole::Replica, 1000, |report| report.unfit = Some(unfit.clone()));
    rig.report("s3", MemberRole::Replica, 500, |_| {});
    let snapshot = Snapshot::of(&rig.engine, 1);
    let ranking = choose::rank(&snapshot, &rig.reports, rig.now, rig.wall);
    assert_eq!(
        choose::lines(&ranking),
        [
            "1. s3: 500 records to apply, about 0.5 s (a guess: its apply rate has not been measured)",
            "not s2: log_bin is OFF",
            "not w1: a witness has no server",
        ]
    );
}

#[test]
fn a_coordinator_that_never_met_the_source_gives_it_time_to_register_and_no_more() {
    let mut rig = Rig::new(Policy { agent_grace: Duration::ZERO, ..Policy::default() });
    rig.check();
    rig.restart(&["s2", "s3", "w1"]);
    let others = |rig: &mut Rig| {
        rig.report("s2", MemberRole::Replica, 1000, |_| {});
        rig.report("s3", MemberRole::Replica, 1000, |_| {});
        rig.report("w1", MemberRole::Witness, 0, |_| {});
    };
    others(&mut rig);
    rig.later(9900);
    others(&mut rig);
    rig.check();
    rig.reports.tried(false, rig.now);
    assert_eq!(rig.promoted(), None, "it may live");
    rig.later(1200);
    others(&mut rig);
    assert!(rig.promoted().is_some(), "its server does not answer at the stored address");
}

#[test]
fn a_new_leader_does_not_wait_for_a_lost_host_to_register() {
    promotes_at_once(|rig| rig.failover.took_over = true);
    promotes_at_once(|rig| rig.reports.lost_hosts = vec![name("s1")]);
}

fn promotes_at_once(evidence: fn(&mut Rig)) {
    let mut rig = Rig::new(Policy::default());
    rig.check();
    rig.restart(&["s2", "s3", "w1"]);
    evidence(&mut rig);
    rig.check();
    rig.reports.tried(false, rig.now);
    for (member, role) in
        [("s2", MemberRole::Replica), ("s3", MemberRole::Replica), ("w1", MemberRole::Witness)]
    {
        rig.report(member, role, 1000, |report| report.reaches = Some(false));
    }
    assert!(rig.promoted().is_some());
}

/// The commit point is then unknown until the next source reports it.
#[test]
fn a_source_that_died_with_the_store_is_replaced() {
    let mut rig = Rig::new(Policy::default());
    let mut state = rig.engine.state().clone();
    state.reached.clear();
    for (tail, follows) in
        [(None, false), (Some(LogPoint { epoch: Epoch::FIRST, lsn: Lsn::FIRST }), true)]
    {
        rig.tail = tail;
        rig.restart_with(state.clone(), &["s1", "s2", "s3", "w1"]);
        rig.report("s1", MemberRole::Source, 0, |report| {
            (report.gone, report.commit) = (true, None)
        });
        for member in ["s2", "s3"] {
            rig.report(member, MemberRole::Replica, 0, |report| report.commit = None);
        }
        rig.report("w1", MemberRole::Witness, 0, |report| report.commit = None);
        assert_eq!(rig.promoted().is_some(), follows, "{tail:?}");
    }
}

#[test]
fn a_successor_has_its_time_whatever_clock_another_coordinator_has() {
    let mut rig = Rig::new(Policy::default());
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    rig.wall += 60 * SECOND;
    rig.restart(&["s1", "s2", "s3", "w1"]);
    let mut waits = |ms: u64| {
        rig.later(ms);
        rig.all_well("s2");
        rig.report("s2", MemberRole::Source, 1000, |report| report.serving = false);
        rig.promoted()
    };
    assert_eq!(waits(14_000), None);
    assert_eq!(waits(2000).as_deref(), Some("s3"), "it does not open");
}

#[test]
fn an_older_store_decides_nothing() {
    let mut rig = Rig::new(Policy::default());
    rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
    let shipper = Shipper { epoch: Epoch::new(9).unwrap(), grant: GrantId(9) };
    rig.engine.handle(Event::Follows(name("s2"), shipper));
    assert_eq!(rig.check(), []);
    let ranking = choose::rank(&Snapshot::of(&rig.engine, 1), &rig.reports, rig.now, rig.wall);
    assert!(ranking.iter().all(|one| one.why_not.as_ref().unwrap().contains("older copy")));
}

#[test]
fn a_source_that_ships_is_not_replaced_because_only_the_coordinator_does_not_hear_it() {
    let mut rig = Rig::new(Policy::default());
    rig.reports.gone(&name("s1"), ConnectionId(1));
    rig.probed(Probe::Holding);
    let mut second = |committed: u64| {
        rig.later(1000);
        let commit = Lsn::new(committed).map(|lsn| Mark { lsn, timestamp: None });
        let says = |report: &mut Report| (report.commit, report.reaches) = (commit, Some(true));
        rig.report("s2", MemberRole::Replica, 1000, says);
        rig.report("s3", MemberRole::Replica, 1000, says);
        rig.report("w1", MemberRole::Witness, 0, says);
        rig.promoted()
    };
    assert!((1001..1030).all(|committed| second(committed).is_none()));
    assert!((0..12).any(|_| second(1029).is_some()), "nothing is committed any more");
}

#[test]
fn what_was_seen_of_one_source_says_nothing_of_the_next() {
    let mut rig = Rig::new(Policy::default());
    rig.reports.gone(&name("s1"), ConnectionId(1));
    rig.check();
    rig.later(2000);
    rig.reports.tried(false, rig.now);
    rig.report("s3", MemberRole::Replica, 1000, |report| report.reaches = Some(false));
    rig.report("w1", MemberRole::Witness, 0, |report| report.reaches = Some(false));
    rig.report("s2", MemberRole::Replica, 1000, |_| {});
    rig.later(700);
    assert_eq!(rig.promoted().as_deref(), Some("s2"));
    assert_eq!(
        rig.promoted(),
        None,
        "its last word is 700 ms old, and nobody has tried its server"
    );
}

#[test]
fn a_successor_is_given_up_only_for_lack_of_progress() {
    let given_up_at = |steps: fn(u64) -> Option<u64>| {
        let mut rig = Rig::new(Policy::default());
        rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
        (1..4000).find(|second| {
            rig.later(1000);
            rig.all_well("s2");
            rig.report("s2", MemberRole::Source, 1000, |report| report.serving = false);
            rig.amend("s2", |report| report.promotion_steps = steps(*second));
            rig.promoted().is_some()
        })
    };
    assert_eq!(given_up_at(|_| Some(0)), Some(16));
    assert_eq!(given_up_at(|second| Some(second / 10)), None);
    assert_eq!(given_up_at(|second| Some(second.min(100))), Some(116));
    assert_eq!(given_up_at(|_| None), Some(16), "an agent that has just started");
}

#[test]
fn catching_up_for_a_switchover_does_not_use_up_a_successors_time() {
    let mut rig = Rig::new(Policy::default());
    let (asker, shipper) = (Asker(1), rig.begin_epoch("s1"));
    rig.engine.handle(Event::AsksSwitchover { asker, to: name("s2"), now: rig.wall });
    let given_up_at = (1..100).find(|second| {
        rig.later(1000);
        rig.all_well(if *second <= 18 { "s1" } else { "s2" });
        if *second > 18 {
            rig.engine.handle(Event::HandedOver { asker, shipper, why_not: None });
            rig.report("s2", MemberRole::Source, 1000, |report| report.serving = false);
        }
        rig.promoted().is_some()
    });
    assert_eq!(given_up_at, Some(18 + 16));
}

#[test]
fn waiting_for_the_quorum_does_not_use_up_a_successors_time() {
    let mut rig = Rig::new(Policy::default());
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    for (ms, missing, is_given_up) in [(60_000, 1, false), (14_000, 0, false), (2000, 0, true)] {
        rig.later(ms);
        rig.all_well("s2");
        rig.report("s2", MemberRole::Source, 1000, |report| {
            (report.serving, report.waiting_for) = (false, vec![name("s3"); missing]);
        });
        assert_eq!(rig.promoted().is_some(), is_given_up, "after {ms} ms more");
    }
}

#[test]
fn a_clock_that_was_set_back_holds_nothing_up() {
    let mut rig = Rig::new(Policy::default());
    let gone = |report: &mut Report| report.gone = true;
    rig.report("s1", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s2"));
    let shipper = rig.begin_epoch("s2");
    rig.report("s2", MemberRole::Source, 1000, |report| report.shipper = Some(shipper));
    rig.check();
    rig.wall -= 60 * SECOND;
    rig.report("s2", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s3"));
}

#[test]
fn a_former_source_that_waits_to_rejoin_is_the_last_resort() {
    let mut rig = Rig::new(Policy::default());
    let gone = |report: &mut Report| report.gone = true;
    let waits = |report: &mut Report| (report.serving, report.former) = (false, true);
    rig.report("s1", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s2"));
    rig.report("s1", MemberRole::Replica, 0, waits);
    rig.report("s2", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s3"), "it follows");
    rig.report("s2", MemberRole::Replica, 0, |report| report.serving = false);
    rig.report("s3", MemberRole::Source, 1000, gone);
    assert_eq!(rig.promoted().as_deref(), Some("s1"), "nobody else can");
}

/// During an attach or detach COMMITs bypass the quorum, so a source keeps committing without its agent.
#[test]
fn a_source_that_bypasses_the_quorum_is_replaced_only_once_its_server_is_down() {
    let mut rig = Rig::new(Policy::default());
    rig.engine.handle(Event::BypassesQuorum(true));
    rig.reports.gone(&name("s1"), ConnectionId(1));
    for _ in 0..200 {
        rig.later(100);
        for member in ["s2", "s3"] {
            rig.report(member, MemberRole::Replica, 1000, |report| report.reaches = Some(true));
        }
        let alarm = rig.failover_alarm();
        if let Some(alarm) = alarm {
            assert!(alarm.contains("do not wait for the quorum"), "{alarm}");
        }
        assert_eq!(rig.engine.state().source, name("s1"));
    }
    rig.register("s1");
    rig.report("w1", MemberRole::Witness, 0, |_| {});
    rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
    let acts = rig.check();
    let promoted = acts.iter().any(|act| matches!(act, Act::Promote { .. }));
    assert!(promoted, "its process has ended: {acts:?}");
}

#[test]
fn a_successor_is_the_only_choice_when_every_other_replica_is_locked() {
    let mut rig = Rig::new(Policy::default());
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    rig.later(1500);
    rig.report("s3", MemberRole::Replica, 1000, |_| {});
    assert_eq!(analysis::only_choice(rig.observed(&rig.snapshot())), None);
    rig.amend("s3", |report| report.locked = Some("a backup".to_owned()));
    assert_eq!(analysis::only_choice(rig.observed(&rig.snapshot())), Some(name("s2")));
}
