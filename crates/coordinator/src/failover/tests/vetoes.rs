use super::*;

impl Rig {
    pub(super) fn amend(&mut self, member: &str, change: impl FnOnce(&mut Report)) {
        self.reports.amend(&name(member), change);
    }

    pub(super) fn probed(&mut self, probe: Probe) {
        let probe = Some(("s1:3306".to_owned(), probe));
        self.amend("s2", |report| report.probe = probe);
    }

    /// The agent of s1 stays down beyond `agent_grace`. Returns whether that leads to a promotion.
    fn without_agent(&mut self, reaches: bool, probe: Probe) -> bool {
        self.reports.gone(&name("s1"), ConnectionId(1));
        self.check();
        self.later(11_000);
        for member in ["s2", "s3"] {
            self.report(member, MemberRole::Replica, 1000, |now| now.reaches = Some(reaches));
        }
        self.report("w1", MemberRole::Witness, 0, |now| now.reaches = Some(reaches));
        self.reports.tried(reaches, self.now);
        self.probed(probe);
        self.promoted().is_some()
    }
}

fn refused() -> Probe {
    Probe::Unknown("refused".to_owned())
}

#[test]
fn a_source_is_replaced_only_on_evidence_that_the_log_has_its_commits() {
    for (commits, reaches, probe, promoted) in [
        (Commits::Protected, true, Probe::Holding, true),
        (Commits::Protected, true, Probe::ReadOnly, true),
        (Commits::Protected, true, Probe::Frozen, true),
        (Commits::Protected, false, refused(), true),
        (Commits::Protected, true, Probe::Unguarded, false),
        (Commits::Protected, true, Probe::Committing, false),
        (Commits::Protected, true, refused(), false),
        (Commits::Asynchronous, true, Probe::Holding, false),
        (Commits::Asynchronous, false, refused(), false),
        (Commits::AgentStopped, true, Probe::Holding, true),
        (Commits::AgentStopped, true, Probe::Frozen, true),
        (Commits::AgentStopped, true, Probe::ReadOnly, false),
        (Commits::AgentStopped, false, refused(), false),
    ] {
        let mut rig = Rig::new(Policy::default());
        rig.amend("s1", |report| report.commits = Some(commits));
        rig.check();
        let case = format!("{commits:?} {reaches} {probe:?}");
        assert_eq!(rig.without_agent(reaches, probe), promoted, "{case}");
    }
}

#[test]
fn a_source_that_was_seen_unguarded_is_not_replaced_when_it_dies() {
    let mut rig = Rig::new(Policy::default());
    assert!(!rig.without_agent(true, Probe::Unguarded));
    rig.restart(&["s2", "s3", "w1"]);
    assert!(!rig.without_agent(false, refused()));
}

#[test]
fn no_alarm_advises_starting_an_agent_that_runs() {
    let mut rig = Rig::new(Policy::default());
    rig.amend("s1", |report| report.commits = Some(Commits::Asynchronous));
    rig.check();
    rig.report("s2", MemberRole::Replica, 1000, |now| now.reaches = Some(true));
    let snapshot = Snapshot { controls: rig.controls.clone(), ..Snapshot::of(&rig.engine, 1) };
    let advice = |rig: &Rig| {
        let observed = rig.observed(&snapshot);
        veto::Evidence::of(observed).still_commits(observed).unwrap().refusal(&name("s1")).text
    };
    assert!(advice(&rig).contains("Resolve its agent's alarms"), "{}", advice(&rig));
    rig.reports.gone(&name("s1"), ConnectionId(1));
    assert!(advice(&rig).contains("Start its agent"), "{}", advice(&rig));
}

#[test]
fn observe_mode_and_a_pause_rule_out_automatic_failover() {
    for (observe, paused, words) in
        [(true, false, "observe mode"), (false, true, "plimsoll resume")]
    {
        let mut rig = Rig::new(Policy::default());
        (rig.controls.observe, rig.controls.paused) = (observe, paused);
        rig.report("s1", MemberRole::Source, 1000, |report| report.gone = true);
        assert!(rig.failover_alarm().unwrap().contains(words));
        assert_eq!(rig.engine.state().source, name("s1"));
    }
}

#[test]
fn a_pause_advises_a_switchover_only_if_that_works_and_loses_nothing() {
    for (commits, has_replica, code, words) in [
        (Commits::Protected, true, Code::NO_SUCCESSOR, "Neither loses"),
        (Commits::Protected, false, Code::NO_SUCCESSOR, "no replica can be promoted"),
        (Commits::Asynchronous, true, Code::SOURCE_MAY_COMMIT, "that the log lacks"),
        (Commits::AgentStopped, true, Code::SOURCE_MAY_COMMIT, "that the log lacks"),
    ] {
        let mut rig = Rig::new(Policy::default());
        rig.controls.paused = true;
        rig.amend("s1", |report| (report.gone, report.commits) = (true, Some(commits)));
        ["s2", "s3"].iter().for_each(|one| rig.amend(one, |report| report.serving = has_replica));
        rig.check();
        let alarm = rig.failover.last_alarm.clone().unwrap();
        assert!(alarm.code == code && alarm.text.contains(words), "{alarm}");
        assert!(alarm.text.contains("failover is paused"), "{alarm}");
        assert_eq!(alarm.text.contains("plimsoll resume"), words == "Neither loses", "{alarm}");
    }
}

#[test]
fn a_release_mark_switches_to_observe_mode_once() {
    let mut rig = Rig::new(Policy::default());
    rig.amend("s1", |report| report.released = Some("noon".to_owned()));
    rig.check();
    assert!(std::mem::take(&mut rig.controls.observe));
    rig.check();
    assert!(!rig.controls.observe, "`protect on` holds although the mark is still reported");
}

#[test]
fn a_source_that_cannot_start_is_not_replaced_by_a_replica_with_a_full_log_disk() {
    let mut rig = Rig::new(Policy::default());
    let commits = Some(Commits::Protected);
    rig.amend("s1", |report| (report.commits, report.cannot_start) = (commits, true));
    let full = Coded::new(Code::DISK_FULL, "full");
    rig.report("s2", MemberRole::Replica, 1000, |report| report.alarms = vec![full.clone()]);
    assert_eq!(rig.promoted().as_deref(), Some("s3"));
}

#[test]
fn a_restart_does_not_hide_what_a_server_may_have_acknowledged() {
    let mut rig = Rig::new(Policy::default());
    rig.amend("s1", |report| report.commits = Some(Commits::AgentStopped));
    rig.check();
    assert!(!rig.without_agent(false, refused()));
    for probe in [Probe::Holding, Probe::Frozen] {
        assert!(!rig.without_agent(true, probe), "it was shut down without its agent");
    }

    let mut rig = Rig::new(Policy::default());
    rig.check();
    rig.restart(&["s2", "s3", "w1"]);
    for probe in [Probe::ReadOnly, Probe::Frozen] {
        assert!(!rig.without_agent(true, probe), "it may have been released meanwhile");
    }
    assert!(rig.without_agent(true, Probe::Holding));
}

#[test]
fn a_source_that_only_the_leader_does_not_hear_is_healthy_while_commits_return() {
    for (probe, healthy) in [(Probe::Committing, true), (Probe::Holding, false)] {
        let mut rig = Rig::new(Policy::default());
        rig.reports.gone(&name("s1"), ConnectionId(1));
        rig.check();
        rig.probed(probe);
        let status =
            crate::status::status("orders", rig.observed(&rig.snapshot()), &Policy::default());
        assert_eq!((status.healthy, status.alarms[0].text.contains("hang")), (healthy, !healthy));
    }
}
