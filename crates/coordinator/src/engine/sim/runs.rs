//! Random runs, and fixed orders of events that the protocol must survive.

use super::*;

/// What the runs covered.
#[derive(Debug, Default)]
struct Seen {
    epochs: usize,
    changes: u64,
    recovered: usize,
    restored: usize,
    /// For each final policy: the voters, how many a COMMIT needs, and in how many racks.
    rules: BTreeSet<(usize, usize, usize)>,
    /// The runs that ended with a weighted policy.
    weighed: usize,
}

/// Does one run per seed. Also returns the first violation.
fn run(bug: Bug, seeds: std::ops::Range<u64>, steps: usize) -> (Option<String>, Seen) {
    let mut seen = Seen::default();
    for seed in seeds {
        let mut world = World::new(MEMBERS, seed, bug);
        for step in 0..steps {
            if let Err(what) = world.step() {
                return (Some(format!("seed {seed}, step {step}: {what}")), seen);
            }
        }
        let committed: BTreeSet<u32> = world.committed.iter().map(|entry| entry.0).collect();
        seen.epochs += committed.len();
        seen.recovered += world.recovered;
        seen.restored += world.restored;
        let QuorumConfig { generation, rule, voters } =
            world.engine.state().config.clone().unwrap();
        seen.changes += generation - 1;
        seen.weighed += usize::from(rule.weights().is_some());
        seen.rules.insert((voters.len(), rule.members(), rule.domains()));
    }
    (None, seen)
}

#[test]
fn one_log_whatever_happens() {
    let (violation, seen) = run(Bug::None, 0..150, 3000);
    assert_eq!(violation, None);
    assert!(seen.epochs > 1000 && seen.changes > 80 && seen.weighed > 10, "{seen:?}");
    assert!(seen.recovered > 100 && seen.restored > 100, "{seen:?}");
    for rule in [(4, 2, 0), (4, 3, 0), (4, 2, 2), (4, 3, 2), (3, 2, 0), (3, 2, 2)] {
        assert!(seen.rules.contains(&rule), "never {rule:?}: {seen:?}");
    }
}

#[test]
fn planted_bugs_are_found() {
    // Each search starts at the seed that found the bug last time. Update it when this test becomes slow.
    let bugs = [
        (Bug::ShortFence, 8),
        (Bug::NewestRuleOnly, 540),
        (Bug::LateReport, 296),
        (Bug::NarrowEarly, 21),
        (Bug::AtOnce, 18),
        (Bug::SameLife, 19),
    ];
    for (bug, first) in bugs {
        let (violation, seen) = run(bug, first..first + 3000, 3000);
        println!("{bug:?}: {violation:?}");
        assert!(violation.is_some(), "{bug:?} hid in {seen:?}");
    }
}

impl World {
    /// Delivers this shipper's log to the member, which flushes and reports it.
    fn through(&mut self, ship: usize, index: usize) -> Result<(), String> {
        (0..20).for_each(|_| self.append(ship, index));
        self.logs[index].flushed = self.logs[index].entries.len();
        self.send_report(ship, index);
        while !self.in_flight.is_empty() {
            self.report()?;
            self.in_flight.pop();
        }
        Ok(())
    }

    /// E2 is granted, and fences s3, before s3 loses its log and a change begins. E1's shipper lives on.
    fn change_with_a_zombie(&mut self) -> Result<(), String> {
        let (zombie, newer) = (0, 1);
        self.ask_grant();
        (0..2).for_each(|index| self.promise(zombie, index));
        self.ask_grant();
        self.promise(newer, 2);
        self.logs[2] = Log::new(2);
        self.register(2);
        self.ask(Wanted::Replaced(name(2)));
        self.talk(zombie);
        for index in 0..2 {
            self.through(zombie, index)?;
        }
        self.talk(zombie);
        self.promise(newer, 0);
        assert!(!self.ships[newer].log.is_empty(), "fenced under the old rule");
        self.ships[zombie].log.push((1, 0));
        for index in 1..3 {
            self.through(zombie, index)?;
        }
        for index in 0..2 {
            self.through(newer, index)?;
        }
        Ok(())
    }
}

impl World {
    /// s1 writes something that reaches s2 alone, and dies; s2 adopts it and dies before its epoch begins;
    /// s3 goes on without it.
    fn two_deaths_in_a_row(&mut self) -> Result<(), String> {
        let (first, second, third) = (0, 1, 2);
        self.ask_grant();
        (0..2).for_each(|index| self.promise(first, index));
        for index in 0..2 {
            self.through(first, index)?;
        }
        self.talk(first);
        self.write(first);
        (0..9).for_each(|_| self.append(first, 1));
        self.logs[1].flushed = self.logs[1].entries.len();
        self.promote(1);
        self.ask_grant();
        (1..3).for_each(|index| self.promise(second, index));
        assert_eq!(writes(&self.ships[second].log).len(), 1, "the greatest log is adopted");
        self.promote(2);
        self.ask_grant();
        [2, 0].iter().for_each(|&index| self.promise(third, index));
        for _ in 0..2 {
            self.through(third, 2)?;
            self.through(third, 0)?;
            self.talk(third);
            self.write(third);
        }
        assert_eq!(writes(&self.committed).len(), 1);
        // s1's server is started again.
        self.apply(0)
    }
}

impl World {
    /// The store is copied, and then s1 commits alone under a new policy.
    fn commit_alone(&mut self) -> Result<(), String> {
        let first = 0;
        self.ask_grant();
        (0..2).for_each(|index| self.promise(first, index));
        for _ in 0..2 {
            for index in 0..2 {
                self.through(first, index)?;
            }
            self.talk(first);
            self.copy = self.copy.take().or(self.stored.clone());
            self.ask(Wanted::QuorumPolicy {
                tolerate: Some(0),
                domains: None,
                weights: Weighing::Stays,
            });
            self.talk(first);
        }
        let QuorumConfig { rule, .. } = self.engine.state().config.clone().unwrap();
        assert_eq!(rule.members(), 1, "the change is over");
        self.write(first);
        self.through(first, 0)
    }

    /// Then the store is lost; s2 and s3 are there for the next epoch.
    fn lost_store_after_a_change(&mut self) -> Result<(), String> {
        self.commit_alone()?;
        self.lose_store();
        assert_eq!(self.recovered, 1);
        self.ask_grant();
        self.without_s1()
    }

    /// Or the copy is restored, and s1 dies. The operator rebuilds the store if the coordinator says to.
    fn older_store_after_a_change(&mut self) -> Result<(), String> {
        self.commit_alone()?;
        self.restore_copy();
        (0..MEMBERS).for_each(|index| self.register(index));
        self.promote(1);
        self.ask_grant();
        if self.ships.len() == 1 {
            assert!(self.engine.store_is_old().is_some());
            self.lose_store();
            self.ask_grant();
        }
        self.without_s1()
    }

    fn without_s1(&mut self) -> Result<(), String> {
        let second = 1;
        (1..3).for_each(|index| self.promise(second, index));
        for index in 1..3 {
            self.through(second, index)?;
        }
        Ok(())
    }
}

/// Shows why an agent saves a new policy before it acts on it.
#[test]
fn a_rebuilt_store_knows_the_last_committed_policy() {
    assert_eq!(World::new(3, 1, Bug::None).lost_store_after_a_change(), Ok(()));
    World::new(3, 1, Bug::Forgets).lost_store_after_a_change().unwrap_err();
}

/// Shows why agents register all that they know, and reject a view that knows less, even within one epoch.
#[test]
fn an_older_store_cannot_undo_a_committed_policy() {
    assert_eq!(World::new(3, 1, Bug::None).older_store_after_a_change(), Ok(()));
    for bug in [Bug::TakesOlder, Bug::ReportsEpochOnly] {
        let found = World::new(3, 1, bug).older_store_after_a_change();
        found.expect_err(&format!("{bug:?}"));
    }
}

#[test]
fn a_server_has_nothing_that_was_never_committed() {
    let mut world = World::new(3, 1, Bug::None);
    assert_eq!(world.two_deaths_in_a_row(), Ok(()));
    assert!(!world.servers[0].follows, "it has what nobody else has");
    for bug in [Bug::EarlyDrain, Bug::BlindRejoin] {
        World::new(3, 1, bug).two_deaths_in_a_row().expect_err(&format!("{bug:?}"));
    }
}

/// Shows why only the shipper that a view names may act on the change in it. Its successor's fence was
/// granted before the change began, and need not intersect the new configuration.
#[test]
fn a_superseded_shipper_must_not_take_up_a_change() {
    assert_eq!(World::new(3, 1, Bug::None).change_with_a_zombie(), Ok(()));
    World::new(3, 1, Bug::ZombieViews).change_with_a_zombie().unwrap_err();
}

impl World {
    /// s1 has committed alone. A change to two copies reaches only s1, which then dies.
    fn failover_during_a_stricter_rule(&mut self) -> Result<(), String> {
        let first = 0;
        self.commit_alone()?;
        self.ask(Wanted::QuorumPolicy {
            tolerate: Some(1),
            domains: None,
            weights: Weighing::Stays,
        });
        self.talk(first);
        self.through(first, 0)?;
        self.talk(first);
        self.promote(1);
        self.ask_grant();
        self.without_s1()
    }
}

/// Random runs rarely reach this order. It loses a commit if either policy alone can commit or fence.
#[test]
fn a_joint_change_commits_and_fences_under_both_rules() {
    assert_eq!(World::new(3, 1, Bug::None).failover_during_a_stricter_rule(), Ok(()));
    for bug in [Bug::NarrowEarly, Bug::NewestRuleOnly] {
        World::new(3, 1, bug).failover_during_a_stricter_rule().expect_err(&format!("{bug:?}"));
    }
}
