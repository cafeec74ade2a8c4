//! How measurements affect the ranking and the weights.

use plimsoll_node::config::Promotion;
use plimsoll_replication::performance::apply::Pace;
use plimsoll_replication::performance::{Performance, Quantiles};
use plimsoll_replication::quorum::weights::Weighing;

use super::*;
use crate::observed::delays::Delays;

const ALL: [&str; 4] = ["s1", "s2", "s3", "w1"];

/// Every round trip takes a millisecond.
fn measured(flush_us: u64) -> Performance {
    Performance {
        flush: Some(Quantiles { half_us: flush_us, most_us: flush_us * 9 }),
        trips_us: ALL.iter().map(|member| (name(member), 1000)).collect(),
        ..Performance::default()
    }
}

impl Rig {
    fn measures(&mut self, member: &str, applied: u64, performance: &Performance) {
        let role = match member {
            "s1" => MemberRole::Source,
            "w1" => MemberRole::Witness,
            _ => MemberRole::Replica,
        };
        self.report(member, role, applied, |report| report.performance = performance.clone());
    }

    fn ranking(&self) -> Vec<String> {
        let snapshot = Snapshot::of(&self.engine, 1);
        choose::lines(&choose::rank(&snapshot, &self.reports, self.now, self.wall))
    }

    fn delays<T>(&self, inspect: impl Fn(Delays<'_>) -> T) -> T {
        inspect(Delays::new(&Snapshot::of(&self.engine, 1), &self.reports, self.now))
    }
}

#[test]
fn of_two_that_have_everything_the_one_with_the_faster_commits() {
    let mut rig = Rig::new(Policy::default());
    for (member, flush) in [("s1", 100), ("s2", 20_000), ("s3", 500), ("w1", 900)] {
        rig.measures(member, 1000, &measured(flush));
    }
    assert_eq!(
        rig.ranking()[..2],
        [
            "1. s3: 0 records to apply, about 0.0 s, commit latency about 2.4 ms",
            "2. s2: 0 records to apply, about 0.0 s, commit latency about 21.9 ms",
        ],
        "s1 is lost: two of the other three must have it"
    );
    rig.measures("w1", 0, &Performance::default());
    assert!(rig.ranking()[0].ends_with("commit latency about 21.5 ms"), "s2 alone is left to s3");
    rig.measures("s3", 1000, &Performance::default());
    assert!(rig.ranking()[0].starts_with("1. s2"), "nothing is known of one: the name decides");
}

#[test]
fn slots_and_preference_count_unless_writes_would_wait_long() {
    let mut rig = Rig::new(Policy::default());
    let mut first = |answer_us, promotion, slot_copies| {
        rig.measures("s2", 1000, &measured(100));
        rig.measures("s3", 1000, &Performance { answer_us: Some(answer_us), ..measured(900) });
        rig.amend("s2", |report| report.slot_copies = 1);
        rig.amend("s3", |report| (report.promotion, report.slot_copies) = (promotion, slot_copies));
        rig.ranking()[0][3..5].to_owned()
    };
    assert_eq!(first(100_000, Promotion::Normal, 1), "s2");
    assert_eq!(first(100_000, Promotion::Preferred, 1), "s3");
    assert_eq!(first(100_000, Promotion::Preferred, 0), "s2");
    assert_eq!(first(100_000, Promotion::Normal, 2), "s3");
    assert_eq!(first(100_000, Promotion::Never, 2), "s2");
    assert_eq!(first(900_000, Promotion::Preferred, 2), "s2");
}

#[test]
fn a_server_that_keeps_up_but_answers_slowly_ranks_lower() {
    let mut rig = Rig::new(Policy::default());
    rig.measures("s2", 1000, &Performance { answer_us: Some(10_000), ..measured(100) });
    rig.measures("s3", 1000, &Performance { answer_us: Some(200), ..measured(900) });
    assert_eq!(
        rig.ranking()[1],
        "2. s2: 0 records to apply, about 0.4 s, commit latency about 12.0 ms"
    );
}

#[test]
fn apply_rate_and_stability_outrank_commit_latency() {
    let mut rig = Rig::new(Policy::default());
    let pace = |record_ns, new| Performance {
        pace: Some(Pace { record_ns, new }),
        ..measured(if new { 100 } else { 9000 })
    };
    rig.measures("s2", 400, &pace(200_000, false));
    rig.measures("s3", 900, &pace(20_000_000, true));
    let ranking = rig.ranking();
    assert!(ranking[0].starts_with("1. s2: 600 records to apply, about 0.1 s"), "{ranking:?}");
    let seldom = "2. s3: 100 records to apply, about 2.0 s (its apply rate has not been measured under this load)";
    assert!(ranking[1].starts_with(seldom), "{ranking:?}");
    let busy = Performance { busy_ms: 30_000, ..pace(200_000, false) };
    rig.measures("s2", 999, &busy);
    let ranking = rig.ranking();
    let long = "2. s2: 1 records to apply, about 30.0 s (one record has been applying for 30 s)";
    assert!(ranking[0].starts_with("1. s3") && ranking[1].starts_with(long), "{ranking:?}");

    rig.measures("s2", 1000, &measured(100));
    rig.measures("s3", 1000, &measured(9000));
    assert!(rig.ranking()[0].starts_with("1. s2"));
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    rig.engine.handle(Event::Succeeds { to: name("s1"), now: rig.wall });
    rig.report("s1", MemberRole::Source, 1000, |_| {});
    assert!(rig.ranking()[0].starts_with("1. s3"), "s2 has just died: {:?}", rig.ranking());
}

#[test]
fn the_replica_with_the_least_left_of_a_long_transaction_comes_first() {
    use plimsoll_replication::report::{Applying, LongTransaction};
    let mut rig = Rig::new(Policy::default());
    rig.later(3000);
    let applies = |rig: &mut Rig, member, busy_ms, total_ms: Option<u64>| {
        rig.measures(member, 899, &Performance { busy_ms, ..measured(100) });
        let [first, last] = [900, 1000].map(|lsn| Lsn::new(lsn).unwrap());
        let long = total_ms.map(|total_ms| LongTransaction { first, last, total_ms });
        let applying = Applying { applied: Lsn::new(899), long };
        rig.amend(member, |report| report.applying = applying);
    };
    applies(&mut rig, "s3", 80_000, Some(100_000));
    for (busy_ms, total_ms, left) in [(10_000, Some(100_000), "90.0"), (0, None, "100.1")] {
        applies(&mut rig, "s2", busy_ms, total_ms);
        let ranking = rig.ranking();
        assert!(ranking[0].starts_with("1. s3: 101 records to apply, about 20.0 s"), "{ranking:?}");
        assert!(ranking[1].contains(&format!("about {left} s")), "{ranking:?}");
    }
    let (snapshot, alarm) = (Snapshot::of(&rig.engine, 1), crate::status::slow_failover::alarm);
    let alarm = |limit| alarm(&snapshot, &rig.reports, Duration::from_secs(limit), rig.now);
    assert!(alarm(19).unwrap().text.starts_with("a failover would take about 20 s"));
    assert_eq!(alarm(21), None);
}

/// Weights change only on request. Later measurements are only reported.
#[test]
fn weights_follow_the_measurements_only_on_request() {
    let mut rig = Rig::new(Policy::default());
    assert_eq!(rig.delays(|delays| delays.order()), None);
    let flushes = [("s1", 9000), ("s2", 3000), ("s3", 500), ("w1", 800)];
    for (member, flush) in flushes {
        rig.measures(member, 1000, &measured(flush));
    }
    let order = rig.delays(|delays| delays.order()).unwrap();
    assert_eq!(order, ["s1", "s3", "w1", "s2"].map(name), "the source has it first");
    assert_eq!(rig.delays(|delays| delays.misweighed()), None, "nothing weighs");
    let weights = Weighing::By(order.clone());
    let wanted = Wanted::QuorumPolicy { tolerate: None, domains: None, weights };
    let ready = ALL.map(|member| Voter { member: name(member), incarnation: LIFE }).to_vec();
    rig.engine.handle(Event::AsksChange { asker: Asker(1), wanted, ready });
    assert!(rig.engine.state().incoming.is_some());
    assert_eq!(rig.delays(|delays| delays.misweighed()), None);
    rig.measures("s3", 1000, &measured(1000));
    assert_eq!(rig.delays(|delays| delays.misweighed()), None, "hardly slower than w1");
    assert_eq!(rig.delays(|delays| delays.order()), Some(order), "who asks again wants the same");
    rig.measures("s3", 1000, &measured(8000));
    let warning = rig.delays(|delays| delays.misweighed()).unwrap();
    assert!(
        warning.starts_with("s2 stores a transaction in 4.0 ms but has less weight than s3"),
        "{warning}"
    );
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    let warning = rig.delays(|delays| delays.misweighed()).unwrap();
    assert!(warning.starts_with("s2 is the source but has less weight than s1"), "{warning}");
    let order = rig.delays(|delays| delays.order()).unwrap();
    assert_eq!(order[0], name("s2"), "measured anew");
}

/// Both keep up. s2 reported last and so seems less behind, but must not win: it has failed as source before.
#[test]
fn what_came_since_a_report_is_no_backlog() {
    let mut rig = Rig::new(Policy::default());
    rig.engine.handle(Event::Succeeds { to: name("s2"), now: rig.wall });
    rig.engine.handle(Event::Succeeds { to: name("s1"), now: rig.wall });
    let says = |rig: &mut Rig, member, role, has: u64| {
        rig.report(member, role, has, |report| {
            report.commit = Lsn::new(has).map(|lsn| Mark { lsn, timestamp: None });
        });
        rig.later(20);
    };
    rig.later(100);
    says(&mut rig, "s3", MemberRole::Replica, 1800);
    says(&mut rig, "s2", MemberRole::Replica, 1996);
    says(&mut rig, "s1", MemberRole::Source, 2000);
    let ranking = rig.ranking();
    assert!(ranking[0].starts_with("1. s3: 200 records to apply, about 0.0 s"), "{ranking:?}");
    rig.later(500);
    let ranking = rig.ranking();
    assert!(
        ranking[0].starts_with("1. s2: 4 records to apply"),
        "s3 lacks them still: {ranking:?}"
    );
}

#[test]
fn a_healthy_source_moves_only_for_a_much_better_one_and_not_at_once() {
    let moves = |rig: &mut Rig| {
        rig.check().into_iter().any(|act| matches!(act, Act::Move { to, .. } if to == name("s3")))
    };
    for (rebalance, here, expected) in
        [(true, 30_000, true), (true, 700, false), (false, 30_000, false)]
    {
        let mut rig = Rig::new(Policy { rebalance, ..Policy::default() });
        let mut moved = Vec::new();
        for minute in 0..=10 {
            for (member, flush) in [("s1", here), ("s2", 20_000), ("s3", 500), ("w1", 900)] {
                rig.measures(member, 1000, &measured(flush));
            }
            moved.push((minute, moves(&mut rig)));
            rig.later(60_000);
        }
        let moved: Vec<i32> =
            moved.into_iter().filter(|(_, moved)| *moved).map(|(at, _)| at).collect();
        assert_eq!(moved, if expected { vec![10] } else { vec![] }, "{rebalance} {here}");
    }
}

#[test]
fn a_slow_source_is_replaced_only_by_a_much_faster_one_and_with_the_setting() {
    for (replace_slow_source, flush, applied, expected) in [
        (true, 500, 1000, true),
        (false, 500, 1000, false),
        (true, 500_000, 1000, false),
        (true, 500, 900, false),
    ] {
        let mut rig = Rig::new(Policy { replace_slow_source, ..Policy::default() });
        rig.sick(ServerFault::Slow, true);
        ["s1", "s2", "s3", "w1"]
            .iter()
            .for_each(|member| rig.measures(member, applied, &measured(flush)));
        assert_eq!(rig.promoted().is_some(), expected, "{replace_slow_source} {flush} {applied}");
    }
}
