use std::time::Duration;

use crate::status::Voting;
use plimsoll_node::cluster::{
    AckWhen, ConsumerName, GrantId, LogFormats, MemberName, QuorumPolicy, Shipper, Voter,
};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::quorum::weights::Weighing;
use plimsoll_replication::report::{
    Commits, ConsumerAsk, LogIdentity, Mark, MemberRole, Protection, Registration, Report,
    ServerAddress,
};
use tokio::time::Instant;
use wal::{ClusterId, Epoch, Incarnation, LogPoint, Lsn, Timestamp};

use super::*;
use crate::database_engine::DatabaseEngine;
use crate::engine::{Asker, Engine, Event, Member, Settings, Wanted};
use crate::failover::choose;
use crate::failover::policy::Policy;
use crate::observed::reports::{ConnectionId, Reports};
use crate::observed::snapshot::Snapshot;
use crate::status::routing::{Nearest, Route, routes};

mod postgres;

const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);
const LIFE: Incarnation = Incarnation::from_bytes([1; 16]);

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

/// s1 (source), s2 and s3 with servers, w1 a witness.
struct Rig {
    engine: Engine,
    reports: Reports,
    now: Instant,
}

impl Rig {
    fn new(registered: &[&str]) -> Rig {
        let member = |text: &str| Member {
            name: name(text),
            listen: format!("{text}:7001"),
            has_server: !text.starts_with('w'),
            domain: None,
        };
        let settings = Settings {
            source: name("s1"),
            rule: QuorumPolicy::Any { k: 2 },
            ack: AckWhen::Flushed,
            members: ["s1", "s2", "s3", "w1"].map(member).to_vec(),
            timestamps: 3,
            shared: false,
        };
        let (engine, _) = Engine::start(None, &settings, CLUSTER);
        let mut rig = Rig { engine, reports: Reports::default(), now: Instant::now() };
        for member in registered {
            rig.register(member, LIFE);
        }
        rig
    }

    fn register(&mut self, member: &str, incarnation: Incarnation) {
        let registration = Registration {
            member: name(member),
            log: Some(LogIdentity { cluster: CLUSTER, incarnation }),
            listen: String::new(),
            http: format!("{member}:80"),
            server: (!member.starts_with('w')).then(|| ServerAddress {
                host: member.to_owned(),
                port: 3306,
                flavor: None,
                uuid: None,
            }),
            tail: None,
            promised: None,
            log_formats: LogFormats::OURS,
            timestamps: None,
            known: None,
            weights: true,
        };
        self.engine.handle(Event::Registers { asker: Asker(1), registration: registration.into() });
        self.reports.connected(name(member), ConnectionId(1), Some(incarnation));
    }

    fn begin_epoch(&mut self) {
        let (asker, fresh) = (Asker(1), GrantId(1));
        let member = name("s1");
        self.engine.handle(Event::AsksGrant { asker, member, incarnation: LIFE, fresh });
        let shipper = Shipper { epoch: Epoch::FIRST, grant: fresh };
        self.engine.handle(Event::EpochComplete { asker, shipper, lsn: Lsn::FIRST });
    }

    fn report(&mut self, member: &str, role: MemberRole, commit: u64, applied: u64) {
        let mark = |lsn: u64| {
            let timestamp = Timestamp::from_bits(lsn * 10);
            Lsn::new(lsn).map(|lsn| Mark { lsn, timestamp })
        };
        let flushed = Lsn::new(applied).map(|lsn| LogPoint { epoch: Epoch::FIRST, lsn });
        let report = Report {
            flushed,
            commit: mark(commit),
            applied: mark(applied).filter(|_| role != MemberRole::Witness),
            serving: true,
            state: "well".to_owned(),
            protection: (role == MemberRole::Source).then_some(Protection::Protected),
            ..Report::starting(role)
        };
        self.reports.report(&name(member), ConnectionId(1), report, self.now);
    }

    fn later(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.engine, 1)
    }

    fn status(&self) -> Status {
        status("orders", self.observed(&self.snapshot()), &Policy::default())
    }

    fn observed<'a>(&'a self, snapshot: &'a Snapshot) -> Observed<'a> {
        Observed { snapshot, reports: &self.reports, now: self.now, wall: 0 }
    }

    fn routes(&self, after: u64) -> Result<Vec<Route>, Box<crate::status::routing::NoRoute>> {
        let after = Timestamp::from_bits(after).unwrap();
        routes(&self.snapshot(), &self.reports, DatabaseEngine::Mysql, after, self.now)
    }

    fn well() -> Rig {
        let mut rig = Rig::new(&["s1", "s2", "s3", "w1"]);
        rig.begin_epoch();
        rig.report("s1", MemberRole::Source, 100, 100);
        rig.report("s2", MemberRole::Replica, 100, 90);
        rig.report("s3", MemberRole::Replica, 99, 40);
        rig.report("w1", MemberRole::Witness, 0, 70);
        rig
    }
}

#[test]
fn the_schema_file_is_of_these_types() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../schemas/status.schema.json");
    if std::env::var_os("PLIMSOLL_BLESS").is_some() {
        std::fs::write(
            path,
            serde_json::to_string_pretty(&schemars::schema_for!(Status)).unwrap() + "\n",
        )
        .unwrap();
    }
    let file = std::fs::read_to_string(path).unwrap();
    assert!(
        file == serde_json::to_string_pretty(&schemars::schema_for!(Status)).unwrap() + "\n",
        "{path} is old: run this test with PLIMSOLL_BLESS=1"
    );
}

#[test]
fn bootstrap_names_who_is_missing() {
    let rig = Rig::new(&["s1", "w1"]);
    let status = rig.status();
    assert!(!status.healthy);
    assert_eq!(status.waiting_for, ["s2", "s3"]);
    assert!(status.alarms[0].text.ends_with("waiting for s2, s3"), "{:?}", status.alarms);
    assert_eq!(status.alarms[0].code, Code::BOOTSTRAP);
    assert_eq!(status.members[1].standing, Voting::Unknown);
    assert_eq!(status.members[1].state, "not connected");
    assert_eq!(status.members[1].lag_records, None);
    assert_eq!((status.generation, status.rule.as_str()), (None, ""));
}

#[test]
fn a_consumer_that_is_late_is_named() {
    let mut rig = Rig::well();
    let consumer = ConsumerName::new("search").unwrap();
    let ask = ConsumerAsk::Open { name: consumer, behind: Lsn::new(40), subscription: None };
    let open = |now| Event::AsksConsumer { asker: Asker(0), ask: ask.clone(), now };
    rig.engine.handle(open(-400_000_000));
    let known = rig.status().consumers[0].clone();
    assert_eq!((known.acknowledged_lsn, known.lag_records), (Some(40), Some(60)));
    assert_eq!(known.since, "1969-12-31T23:53:20.000000Z");
    let late =
        |rig: &Rig| rig.status().alarms.iter().any(|alarm| alarm.code == Code::CONSUMER_LATE);
    assert!(!late(&rig));
    rig.later(299_000);
    assert!(!late(&rig));
    rig.later(2_000);
    assert!(late(&rig));
    rig.engine.handle(open(0));
    assert!(!late(&rig), "its offset trails a pipe, but it is running");
}

#[test]
fn a_consumer_s_lag_counts_from_its_timestamp_and_not_from_the_coordinator_s_start() {
    let mut rig = Rig::well();
    let at = |seconds: u64| Timestamp::new(1_800_000_000_000_000 + seconds * 1_000_000, 0);
    let mut report = Report::starting(MemberRole::Source);
    report.commit = Lsn::new(200).map(|lsn| Mark { lsn, timestamp: at(9000) });
    rig.reports.report(&name("s1"), ConnectionId(1), report, rig.now);
    let (name, lsn) = (ConsumerName::new("search").unwrap(), Lsn::new(40).unwrap());
    let (epoch, timestamp) = (Epoch::FIRST, at(0).unwrap());
    let token = Token { cluster: CLUSTER, epoch, timestamp }.to_string();
    let mut lag_after = |ask| {
        rig.engine.handle(Event::AsksConsumer { asker: Asker(0), ask, now: 0 });
        rig.status().consumers[0].delivery_lag_seconds.round() as u64
    };
    lag_after(ConsumerAsk::Open { name: name.clone(), behind: None, subscription: None });
    assert_eq!(lag_after(ConsumerAsk::Acknowledge { name: name.clone(), lsn, token }), 9000);
    assert_eq!(lag_after(ConsumerAsk::Find { name: name.clone(), delivered: at(8998) }), 2);
    assert_eq!(lag_after(ConsumerAsk::Find { name, delivered: None }), 2);
}

#[test]
fn a_server_without_an_applied_position_has_no_lag() {
    let mut rig = Rig::well();
    rig.report("s2", MemberRole::Replica, 100, 0);
    rig.report("w1", MemberRole::Witness, 0, 0);
    let members = rig.status().members;
    assert_eq!((members[1].lag_records, members[1].lag_seconds), (None, None));
    assert_eq!(members[3].lag_records, Some(100), "an empty log lacks every record");
}

#[test]
fn lag_is_of_the_server_or_of_a_witnesss_log() {
    let mut rig = Rig::well();
    rig.later(400);
    let status = rig.status();
    assert!(status.healthy, "{status:#?}");
    assert_eq!(status.alarms, []);
    assert_eq!((status.protection, &*status.reasons), (Protection::Protected, &[][..]));
    assert_eq!((status.commit_lsn, status.commit_timestamp), (Some(100), Some(1000)));
    let lags: Vec<_> = status.members.iter().map(|member| member.lag_records).collect();
    assert_eq!(lags, [Some(0), Some(10), Some(60), Some(30)]);
    let seconds: Vec<_> = status.members.iter().map(|member| member.lag_seconds).collect();
    assert_eq!(seconds, [Some(0.0), Some(0.4), Some(0.4), Some(0.4)]);
    assert_eq!(status.members[3].applied_lsn, None);
    assert_eq!(status.members[0].report_age_ms, Some(400));
}

#[test]
fn members_that_have_only_lost_the_leader_are_no_lost_quorum() {
    let mut rig = Rig::well();
    for is_growing in [true, false] {
        rig.later(4000);
        rig.report("s1", MemberRole::Source, 200, 200);
        rig.reports
            .amend(&name("s1"), |report| report.health.get_or_insert_default().has_worked = true);
        let status = rig.status();
        assert_eq!(status.healthy, is_growing, "{:?}", status.alarms);
    }
}

#[test]
fn a_silent_source_is_healthy_only_while_it_commits_steadily() {
    for (millis, is_steady) in [(1000, true), (4000, false)] {
        let mut rig = Rig::well();
        for lsn in [200, 300] {
            rig.later(millis);
            for member in ["s2", "s3"] {
                rig.report(member, MemberRole::Replica, lsn, lsn);
            }
        }
        let status = rig.status();
        assert_eq!(status.healthy, is_steady, "{:?}", status.alarms);
    }
}

#[test]
fn silence_of_too_many_is_a_lost_quorum() {
    let mut rig = Rig::well();
    rig.later(1500);
    rig.report("s1", MemberRole::Source, 100, 100);
    rig.report("s2", MemberRole::Replica, 100, 90);
    let status = rig.status();
    assert!(status.healthy, "two of four are enough");
    let silent = |text: &str| Coded::new(Code::MEMBER_AWAY, text);
    assert_eq!(status.alarms, [silent("s3: silent for 2 s"), silent("w1: silent for 2 s")]);
    rig.later(1500);
    rig.report("s1", MemberRole::Source, 100, 100);
    let status = rig.status();
    assert!(!status.healthy);
    let lost = "quorum lost: commits wait for 1 of s2, s3, w1";
    assert_eq!(status.alarms[0], Coded::new(Code::QUORUM_LACKS, lost));
    assert_eq!(status.waiting_for, ["s2", "s3", "w1"]);
    rig.later(1500);
    rig.report("s2", MemberRole::Replica, 100, 90);
    rig.report("s3", MemberRole::Replica, 100, 90);
    assert!(!rig.status().healthy, "without the source nothing is written");
    let alarms = rig.status().alarms;
    let hangs = "s1: silent for 2 s; COMMITs on the source hang";
    assert!(alarms.iter().any(|alarm| alarm.text.starts_with(hangs)), "{alarms:?}");
}

#[test]
fn a_member_with_another_log_is_no_part_of_the_quorum() {
    let mut rig = Rig::well();
    for member in ["s2", "s3", "w1"] {
        rig.register(member, Incarnation::from_bytes([2; 16]));
        rig.report(member, MemberRole::Replica, 100, 90);
    }
    let status = rig.status();
    assert_eq!(status.waiting_for, ["s2", "s3", "w1"]);
    assert_eq!(status.members[1].standing, Voting::Excluded);
    let text = "s2 is not a voter: its log directory is new; run `plimsoll member replace s2`";
    assert!(status.alarms.contains(&Coded::new(Code::LOG_NEW, text)), "{:#?}", status.alarms);
    let wanted = Wanted::Replaced(name("s2"));
    rig.engine.handle(Event::AsksChange { asker: Asker(1), wanted, ready: vec![] });
    let status = rig.status();
    assert_eq!((status.generation, status.joining_generation), (Some(1), Some(2)));
    assert_eq!(status.members[1].standing, Voting::Joining);
}

#[test]
fn a_new_member_shows_and_is_counted_on_for_nothing() {
    let mut rig = Rig::well();
    let listen = "s4:7001".to_owned();
    let wanted = Wanted::Added(Member { name: name("s4"), listen, has_server: true, domain: None });
    rig.engine.handle(Event::AsksChange { asker: Asker(1), wanted, ready: vec![] });
    let status = rig.status();
    assert_eq!(status.members[4].standing, Voting::Excluded);
    assert!(status.healthy, "{:#?}", status.alarms);
    let setting = rig.snapshot().setting(true);
    assert_eq!(setting.members.len(), 4, "{setting:?}");
}

#[test]
fn a_route_has_applied_what_the_token_covers() {
    let mut rig = Rig::well();
    let names = |routes: Vec<Route>| -> Vec<String> {
        routes
            .into_iter()
            .map(|route| format!("{} {}:{}", route.name, route.host, route.port))
            .collect()
    };
    assert_eq!(names(rig.routes(400).unwrap()), ["s2 s2:3306", "s3 s3:3306"]);
    assert_eq!(names(rig.routes(900).unwrap()), ["s2 s2:3306"]);
    let none = rig.routes(901).unwrap_err();
    let nearest = Nearest {
        name: "s2".to_owned(),
        applied_timestamp: Some(900),
        lag_records: 10,
        lag_seconds: 0.0,
    };
    assert_eq!(none.nearest, Some(nearest), "the source is no replica");
    rig.later(2000);
    let none = rig.routes(1).unwrap_err();
    assert_eq!((none.error.as_str(), none.nearest), ("no replica is up and serving reads", None));
}

#[test]
fn a_source_that_does_not_report_is_not_called_protected() {
    let mut rig = Rig::well();
    rig.later(5000);
    let status = rig.status();
    assert_eq!(status.protection, Protection::Unprotected);
    let why = "the agent of the source s1 is not reporting";
    assert_eq!(status.reasons, [Coded::new(Code::UNPROTECTED_UNKNOWN, why)]);
}

#[test]
fn a_source_stays_protected_while_its_agent_reconnects() {
    let mut rig = Rig::well();
    rig.reports.gone(&name("s1"), ConnectionId(1));
    assert_eq!(rig.status().protection, Protection::Protected);
}

#[test]
fn only_a_finding_or_a_long_silence_ends_protection() {
    let mut rig = Rig::well();
    let stays_protected = |rig: &mut Rig, member, code| {
        let (protection, reasons) = (Some(Protection::Unprotected), vec![Coded::new(code, "")]);
        let report = Report { protection, reasons, ..Report::starting(MemberRole::Source) };
        rig.reports.report(&name(member), ConnectionId(1), report, rig.now);
        rig.status().protection == Protection::Protected
    };
    assert!(
        stays_protected(&mut rig, "s1", Code::UNPROTECTED_UNKNOWN),
        "its server has just crashed"
    );
    rig.later(20_000);
    assert!(!stays_protected(&mut rig, "s1", Code::UNPROTECTED_UNKNOWN));
    rig.report("s1", MemberRole::Source, 100, 100);
    assert!(!stays_protected(&mut rig, "s1", Code::UNPROTECTED_SETTING));
    assert!(
        !stays_protected(&mut rig, "s1", Code::UNPROTECTED_UNKNOWN),
        "the last check has failed"
    );
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: 1 });
    assert!(stays_protected(&mut rig, "s2", Code::UNPROTECTED_UNKNOWN));
    assert!(!stays_protected(&mut rig, "s2", Code::UNPROTECTED_SETTING));
}

#[test]
fn a_former_source_is_not_listed_as_a_source() {
    let roles = |rig: &Rig| {
        rig.status().members.into_iter().map(|one| one.role.as_str()).collect::<Vec<_>>()
    };
    for (silent_ms, live) in [(0, true), (5000, false)] {
        let mut rig = Rig::well();
        rig.later(silent_ms);
        assert_eq!(roles(&rig), ["source", "replica", "replica", "witness"]);
        rig.engine.handle(Event::Succeeds { to: name("s2"), now: 1 });
        rig.report("s2", MemberRole::Source, 100, 100);
        assert_eq!(rig.status().members[0].live, live);
        assert_eq!(roles(&rig), ["replica", "source", "replica", "witness"]);
    }
}

#[test]
fn a_removed_member_has_no_metrics() {
    let mut status = Rig::well().status();
    assert!(crate::status::metrics::of_leader(&status).contains("w1"));
    status.members.pop();
    assert!(!crate::status::metrics::of_leader(&status).contains("w1"));
}

#[test]
fn weights_from_before_a_change_of_source_are_named() {
    let mut rig = Rig::well();
    let order = ["s1", "s2", "s3", "w1"].map(name).to_vec();
    let voter = |member: &MemberName| Voter { member: member.clone(), incarnation: LIFE };
    let ready = order.iter().map(voter).collect();
    let wanted =
        Wanted::QuorumPolicy { tolerate: None, domains: None, weights: Weighing::By(order) };
    rig.engine.handle(Event::AsksChange { asker: Asker(1), wanted, ready });
    let old = |rig: &Rig| rig.status().alarms.iter().any(|alarm| alarm.code == Code::WEIGHTS_OLD);
    assert!(!old(&rig));
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: 1 });
    assert!(old(&rig));
}

#[test]
fn a_cluster_whose_commits_wait_is_not_healthy() {
    let causes: [fn(&mut Report); 8] = [
        |report| report.health.get_or_insert_default().problem = Some("unknown".to_owned()),
        |report| report.alarms.push(Coded::new(Code::QUORUM_LACKS, "full log disks")),
        |report| report.alarms.push(Coded::new(Code::NO_TIMESTAMP, "no timestamps")),
        |report| report.alarms.push(Coded::new(Code::COMMITS_STUCK, "no events")),
        |report| report.gone = true,
        |report| report.dump_lost = true,
        |report| report.log_stalled = true,
        |report| report.locked = Some("a backup lock".to_owned()),
    ];
    let status_with = |cause: fn(&mut Report)| {
        let mut rig = Rig::well();
        rig.reports.amend(&name("s1"), cause);
        rig.status()
    };
    for status in causes.map(status_with) {
        assert!(!status.healthy && status.alarms.len() == 1, "{:?}", status.alarms);
    }
    let observed = status_with(|report| {
        (report.dump_lost, report.commits) = (true, Some(Commits::Asynchronous));
    });
    assert!(observed.healthy, "no COMMIT waits for the agent");
}

#[test]
fn a_blocked_replica_ranks_last_and_one_with_findings_is_not_promotable() {
    let mut rig = Rig::well();
    let best = |rig: &Rig| choose::rank(&rig.snapshot(), &rig.reports, rig.now, 0).remove(0).member;
    assert_eq!(best(&rig), name("s2"));
    rig.reports.amend(&name("s2"), |report| report.locked = Some("a lock".to_owned()));
    assert_eq!(best(&rig), name("s3"));
    let findings = vec![Coded::new(Code::ACCOUNTS_MISSING, "no accounts")];
    rig.reports.amend(&name("s3"), |report| report.findings = findings);
    assert_eq!(best(&rig), name("s2"));
    let body = serde_json::json!(rig.status());
    assert_eq!(body["members"][3]["role"], "witness");
    assert_eq!(body["members"][1]["blocked"], "a lock");
    assert_eq!(body["members"][2]["not_promotable"], "no accounts (PLM534)");
    assert_eq!(serde_json::from_value::<Status>(body).unwrap(), rig.status());
}

#[test]
fn the_failures_that_would_stop_writes_are_named() {
    let mut rig = Rig::well();
    let risks = |rig: &Rig, sole: Option<&str>| {
        let policy = Policy { sole_coordinator: sole.map(str::to_owned), ..Policy::default() };
        let risks = risks::risks(rig.observed(&rig.snapshot()), &policy);
        let of_source = risks.into_iter().filter(|risk| risk.member == "s1");
        of_source.map(|risk| format!("{}: {}", risk.failure, risk.reason)).collect::<Vec<_>>()
    };
    assert_eq!(risks(&rig, Some("w1:7100")), [""; 0]);
    assert_eq!(risks(&rig, Some("s1:7100")), ["the host of s1 is lost: the coordinators need it"]);
    let standby = |member| crate::observed::coordinators::CoordinatorStatus {
        member: name(member),
        listen: String::new(),
        http: None,
        state: crate::CoordinatorState::Standby,
    };
    rig.reports.coordinators = ["s1", "s2", "s3"].map(standby).into();
    rig.reports.unable_to_lead = vec![name("s2"), name("s3")];
    assert_eq!(risks(&rig, None), ["the host of s1 is lost: the coordinators need it"]);
    rig.reports.unable_to_lead.pop();
    assert_eq!(risks(&rig, None), [""; 0]);
    let refused = |report: &mut Report| {
        report.rehearsal.source_refusal = Some((name("s1"), "denied".to_owned()))
    };
    rig.reports.amend(&name("s2"), refused);
    assert_eq!(risks(&rig, None), [""; 0], "one replica's probe is enough");
    rig.reports.amend(&name("s3"), refused);
    let expected =
        "the agent of s1 stops: no replica's agent can log in at its server (PLM760): denied";
    assert_eq!(risks(&rig, None), [expected]);
}

#[test]
fn a_log_that_stays_behind_does_not_count_toward_surviving_a_failure() {
    let mut rig = Rig::well();
    let mut at_risk_after = |ms, stuck_at| {
        rig.later(ms);
        rig.report("s1", MemberRole::Source, 100, 100);
        rig.report("s2", MemberRole::Replica, 100, 100);
        rig.report("s3", MemberRole::Replica, stuck_at, stuck_at);
        rig.report("w1", MemberRole::Witness, stuck_at, stuck_at);
        let risks = risks::risks(rig.observed(&rig.snapshot()), &Policy::default());
        risks.iter().any(|risk| risk.member == "s2" && risk.reason.contains("quorum"))
    };
    assert!(!at_risk_after(9000, 40));
    assert!(at_risk_after(2000, 40));
    assert!(!at_risk_after(1000, 100));
}

#[test]
fn a_change_of_source_is_shown_until_the_new_one_takes_writes() {
    let change = |rig: &Rig| rig.status().source_change.map(|one| (one.to, one.failover));
    let (mut rig, asker) = (Rig::well(), Asker(1));
    assert_eq!(change(&rig), None);
    rig.engine.handle(Event::AsksSwitchover { asker, to: name("s2"), now: 0 });
    assert_eq!(change(&rig), Some(("s2".to_owned(), false)));
    let shipper = Shipper { epoch: Epoch::FIRST, grant: GrantId(1) };
    rig.engine.handle(Event::HandedOver { asker, shipper, why_not: None });
    assert!(!rig.status().handing_over && !rig.status().healthy);
    assert_eq!(change(&rig), Some(("s2".to_owned(), false)));
    rig.engine.handle(Event::Succeeds { to: name("s3"), now: 1 });
    assert_eq!(change(&rig), Some(("s3".to_owned(), true)));
    let (member, fresh) = (name("s3"), GrantId(2));
    rig.engine.handle(Event::AsksGrant { asker, member, incarnation: LIFE, fresh });
    rig.engine.handle(Event::Opened(rig.engine.state().granted.as_ref().unwrap().shipper));
    assert_eq!(change(&rig), None);
}
