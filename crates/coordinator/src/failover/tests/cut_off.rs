//! A source whose agent reports to the coordinator, but cannot connect to other members.

use super::*;

const MEMBERS: [&str; 4] = ["s1", "s2", "s3", "w1"];

/// Whether the first member cannot connect to the second.
type Cuts<'a> = &'a dyn Fn(&str, &str) -> bool;

impl Rig {
    /// Reports once a second, with no new commit. Returns the members that were promoted.
    fn stalls(&mut self, seconds: u64, is_cut: Cuts<'_>) -> Vec<String> {
        let second = |_| {
            self.later(1000);
            let source = self.engine.state().source.to_string();
            self.all_well(&source);
            for from in MEMBERS {
                let cut = MEMBERS.into_iter().filter(|to| from != *to && is_cut(from, to));
                self.amend(from, |report| {
                    report.unreachable = cut.map(name).collect();
                    report.commits = Some(Commits::Protected);
                });
            }
            let promoted = self.promoted()?;
            let shipper = self.begin_epoch(&promoted);
            self.engine.handle(Event::Opened(shipper));
            Some(promoted)
        };
        (0..seconds).filter_map(second).collect()
    }
}

/// Two of the four members commit, and a fence needs three.
#[test]
fn for_any_cuts_the_role_moves_once_and_only_if_that_lets_writes_resume() {
    let links: Vec<(&str, &str)> = MEMBERS[..3]
        .iter()
        .flat_map(|from| MEMBERS.map(|to| (*from, to)))
        .filter(|(from, to)| from != to)
        .collect();
    for case in 0..1 << links.len() {
        let cuts = (0..).zip(&links).filter(|(bit, _)| case >> bit & 1 == 1);
        let cuts: Vec<(&str, &str)> = cuts.map(|(_, link)| *link).collect();
        let is_cut = |from: &str, to: &str| cuts.contains(&(from, to));
        let reached = |from: &str| MEMBERS.iter().filter(|to| !is_cut(from, to)).count();
        let can_take_over = |member: &&str| reached(member) >= 3;
        let expected = ["s2", "s3"].into_iter().find(can_take_over).filter(|_| reached("s1") < 2);
        let promoted = Rig::new(Policy::default()).stalls(40, &is_cut);
        assert_eq!(promoted, Vec::from_iter(expected), "{cuts:?}");
    }
}

fn outgoing(from: &str, _: &str) -> bool {
    from == "s1"
}

#[test]
fn reports_that_lag_behind_the_network_move_nothing() {
    let mut rig = Rig::new(Policy::default());
    assert!(rig.stalls(8, &outgoing).is_empty(), "the source is the first to notice");
    assert!(rig.stalls(30, &|_, _| true).is_empty());
    let alarm = rig.failover.last_alarm.clone().unwrap();
    assert!(alarm.text.contains("not s2: it cannot connect to s1, s3, w1"), "{alarm}");
    let refused = rig.failover.switchover(rig.observed(&rig.snapshot()), Some(&name("s2")));
    assert!(matches!(refused, Action::Stay(_)), "{refused:?}");
    assert!(rig.stalls(5, &outgoing).is_empty(), "and the last to see the network return");
    assert!(rig.stalls(30, &|_, _| false).is_empty());
    assert_eq!(rig.failover.last_alarm, None);
}

#[test]
fn a_cut_that_follows_the_role_does_not_move_it_for_ever() {
    let mut rig = Rig::new(Policy::default());
    let moves = (0..20).map(|_| {
        let source = rig.engine.state().source.to_string();
        rig.stalls(20, &|from, _| from == source).len()
    });
    assert!((3..=9).contains(&moves.sum::<usize>()));
}

#[test]
fn a_pause_and_observe_mode_keep_the_source() {
    let mut rig = Rig::new(Policy::default());
    rig.controls.paused = true;
    assert!(rig.stalls(30, &outgoing).is_empty());
    let requested = rig.failover.switchover(rig.observed(&rig.snapshot()), None);
    assert_eq!(requested, Action::Promote(name("s2")), "it could not hand over");

    let mut rig = Rig::new(Policy::default());
    rig.controls.observe = true;
    assert!(rig.stalls(30, &outgoing).is_empty());
    assert_eq!(rig.failover.last_alarm, None, "its clients commit");
}
