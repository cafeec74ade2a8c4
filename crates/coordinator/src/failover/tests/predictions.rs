//! Compares each prediction with what the failover does once that failure has happened.

use super::*;

/// One bit of a case's number each.
const CONDITIONS: [&str; 10] = [
    "s2",
    "s3",
    "w1",
    "manual",
    "paused",
    "observe",
    "migration",
    "asynchronous",
    "unfit",
    "refused",
];

/// The reports of the other members. A member that is a condition is down.
fn report_others(rig: &mut Rig, holds: &[&str], reaches: Option<bool>) {
    for (member, role) in
        [("s2", MemberRole::Replica), ("s3", MemberRole::Replica), ("w1", MemberRole::Witness)]
    {
        let serving = member != "s2" || !holds.contains(&"unfit");
        rig.report(member, role, 1000, |report| {
            (report.reaches, report.serving) = (reaches, serving)
        });
        let refusal = holds.contains(&"refused").then(|| "denied".to_owned());
        if role == MemberRole::Replica {
            rig.amend(member, |report| {
                report.rehearsal.source_refusal = refusal.clone().map(|error| (name("s1"), error));
                let probe = ("s1:3306".to_owned(), refusal.map_or(Probe::Holding, Probe::Unknown));
                report.probe = (reaches == Some(true)).then_some(probe);
            });
        }
        if holds.contains(&member) {
            rig.reports.gone(&name(member), ConnectionId(1));
        }
    }
}

fn cluster(holds: &[&str]) -> Rig {
    let mut rig = Rig::new(Policy { automatic: !holds.contains(&"manual"), ..Policy::default() });
    (rig.controls.paused, rig.controls.observe) =
        (holds.contains(&"paused"), holds.contains(&"observe"));
    rig.engine.handle(Event::BypassesQuorum(holds.contains(&"migration")));
    let commits =
        if holds.contains(&"asynchronous") { Commits::Asynchronous } else { Commits::Protected };
    rig.amend("s1", |report| report.commits = Some(commits));
    report_others(&mut rig, holds, None);
    rig.check();
    rig
}

#[test]
fn every_prediction_comes_true() {
    for cause in [Cause::ServerDown, Cause::HostLost, Cause::AgentDown] {
        let mut promotions = 0;
        for case in 0..1 << CONDITIONS.len() {
            let holds: Vec<&str> = (0..)
                .zip(CONDITIONS)
                .filter(|(bit, _)| case >> bit & 1 == 1)
                .map(|(_, one)| one)
                .collect();
            let mut rig = cluster(&holds);
            let predicted = match analyze(
                rig.observed(&rig.snapshot()),
                &rig.failover.policy,
                Question::Supposed(cause),
            )
            .action
            {
                Action::Promote(to) => Some(to.to_string()),
                _ => None,
            };
            let promoted = (0..3).find_map(|_| {
                rig.later(6000);
                match cause {
                    Cause::ServerDown => {
                        rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true)
                    }
                    _ => rig.reports.gone(&name("s1"), ConnectionId(1)),
                }
                report_others(&mut rig, &holds, Some(cause == Cause::AgentDown));
                rig.promoted()
            });
            assert_eq!(promoted, predicted, "{cause:?} with {holds:?}");
            promotions += usize::from(promoted.is_some());
        }
        assert!(promotions > 0, "{cause:?}");
    }
}

/// Two of four members commit, but a fence needs three. The source would stop its writes for nothing.
#[test]
fn without_a_fence_no_successor_is_named_and_no_switchover_starts() {
    let rig = cluster(&["s3", "w1"]);
    let snapshot = rig.snapshot();
    let observed = rig.observed(&snapshot);
    let predicted = analyze(observed, &Policy::default(), Question::Supposed(Cause::ServerDown));
    assert!(predicted.ranking.iter().all(|one| one.why_not.is_some()), "{predicted:?}");
    assert_eq!(predicted.obstacles(), [obstacle::Obstacle::NoQuorum("1 of s3, w1".to_owned())]);
    assert_eq!(rig.failover.switchover(observed, None), predicted.action);
}

#[test]
fn a_replica_that_seems_not_to_work_comes_last_and_is_not_relied_on() {
    let symptoms: [fn(&mut Report); 2] = [
        |report| report.rehearsal.own_problem = Some("max_connections is reached".to_owned()),
        |report| report.performance.busy_ms = 20_000,
    ];
    for symptom in symptoms {
        let mut rig = cluster(&[]);
        let ask = |rig: &Rig, question| {
            analyze(rig.observed(&rig.snapshot()), &Policy::default(), question).action
        };
        rig.amend("s2", symptom);
        assert_eq!(ask(&rig, Question::Supposed(Cause::ServerDown)), Action::Promote(name("s3")));
        rig.amend("s3", symptom);
        for question in
            [Question::Supposed(Cause::ServerDown), Question::Failed(Cause::CannotCommit)]
        {
            assert!(matches!(ask(&rig, question), Action::Stay(_)), "{question:?}");
        }
        assert_eq!(ask(&rig, Question::Failed(Cause::ServerDown)), Action::Promote(name("s2")));
    }
}

#[test]
fn a_successor_must_reach_the_members_of_its_fence() {
    let mut rig = cluster(&[]);
    rig.amend("s2", |report| report.unreachable = vec![name("w1")]);
    let obstacles = |cause| {
        analyze(rig.observed(&rig.snapshot()), &Policy::default(), Question::Supposed(cause))
            .obstacles()
            .len()
    };
    assert_eq!([Cause::ServerDown, Cause::HostLost].map(obstacles), [0, 1]);
}
