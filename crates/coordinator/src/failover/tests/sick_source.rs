//! A source whose server runs, and commits too slowly or not at all.

use plimsoll_replication::report::SourceHealth;

use super::*;

impl Rig {
    /// Only s1 and s2 can be promoted. The source has `fault`, and has been writable for ten seconds.
    pub(super) fn sick(&mut self, fault: ServerFault, has_worked: bool) {
        let source = self.engine.state().source.to_string();
        let shipper = self.begin_epoch(&source);
        self.engine.handle(Event::Opened(shipper));
        self.later(10_000);
        self.all_well(&source);
        self.report("s3", MemberRole::Replica, 1000, |report| report.serving = false);
        ["s1", "s2"].iter().for_each(|member| self.amend(member, |report| report.health = None));
        let health = Some(SourceHealth {
            fault,
            slow_commit_ms: 4000,
            has_worked,
            ..SourceHealth::default()
        });
        self.amend(&source, |report| {
            (report.health, report.commits) = (health, Some(Commits::Protected))
        });
    }

    fn switchover(&self) -> Action {
        self.failover.switchover(self.observed(&self.snapshot()), None)
    }
}

#[test]
fn a_cause_that_follows_the_role_does_not_move_it_back_and_forth() {
    for (has_worked, moves) in [(false, 1), (true, 5)] {
        let mut rig = Rig::new(Policy::default());
        let promotions = (0..20).filter_map(|_| {
            rig.sick(ServerFault::Failed, has_worked);
            rig.promoted()
        });
        assert_eq!(promotions.count(), moves);
        assert_eq!(rig.switchover(), Action::Promote(name("s1")), "an operator still may");
    }
}

#[test]
fn a_switchover_fences_a_sick_source_only_if_that_loses_nothing() {
    for fault in [ServerFault::Stalled, ServerFault::Slow] {
        let mut rig = Rig::new(Policy::default());
        rig.sick(fault, true);
        assert_eq!(rig.check(), []);
        assert_eq!(rig.switchover(), Action::Promote(name("s2")));
        rig.controls.observe = true;
        assert_eq!(rig.switchover(), Action::SwitchOver(name("s2")));
    }
}
