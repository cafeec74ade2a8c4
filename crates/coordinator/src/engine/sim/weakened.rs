//! An operator degrades the cluster to the remaining members. Only records that none of them has may be lost.

use super::*;

impl World {
    /// Continues with the members in `left`; the others never return. Returns the new voters, or `None` if it
    /// was refused. `blind` plants a bug: the next fence need not ask all of them.
    fn weaken(&mut self, left: &[usize], blind: bool) -> Option<Vec<usize>> {
        let generation =
            |world: &World| world.engine.state().newest().map(|config| config.generation);
        let before = generation(self);
        let wanted = match left.contains(&self.source()) {
            true => Wanted::Degraded { commits: false, now: 0 },
            false => Wanted::Forced { to: name(left[0]), kept: None, now: 0 },
        };
        let ready = left.iter().map(|&index| self.voter(index)).collect();
        self.handle(Event::AsksChange { asker: Asker(0), wanted, ready });
        if generation(self) == before {
            return None;
        }
        if blind {
            self.engine.state.fence.pop();
        }
        let counts = |index: &usize| self.engine.state().votes(&self.voter(*index));
        let left: Vec<usize> = left.iter().copied().filter(counts).collect();
        let has = |&index: &usize| {
            let log = &self.logs[index];
            let seen = log.entries[..log.flushed].iter().zip(&self.committed);
            seen.take_while(|(a, b)| a == b).count()
        };
        let kept = left.iter().map(has).max().unwrap_or(0);
        self.committed.truncate(kept);
        self.in_flight.clear();
        for index in (0..MEMBERS).filter(|index| !left.contains(index)) {
            self.servers[index] = Server::default();
        }
        Some(left)
    }

    fn step_among(&mut self, left: &[usize]) -> Result<(), String> {
        let index = left[self.below(left.len())];
        let here = |ship: &usize| left.contains(&self.ships[*ship].at);
        let ships: Vec<usize> = (0..self.ships.len()).filter(here).collect();
        let back = 1 + self.below(2);
        let ship = ships.len().checked_sub(back).map(|at| ships[at]);
        match (self.below(120), ship) {
            (0..=1, _) => self.ask_grant(),
            (2..=21, Some(ship)) => self.promise(ship, index),
            (22..=51, Some(ship)) => self.append(ship, index),
            (52..=61, _) => self.logs[index].flushed = self.logs[index].entries.len(),
            (62..=81, Some(ship)) => self.send_report(ship, index),
            (82..=109, _) => self.report()?,
            (110.., Some(ship)) => self.talk(ship),
            _ => {}
        }
        Ok(())
    }
}

/// Returns the first violation, how many runs were degraded, and how many of those committed afterwards.
fn run(seeds: std::ops::Range<u64>, blind: bool) -> (Option<String>, usize, usize) {
    let (mut weakened, mut went_on) = (0, 0);
    for seed in seeds {
        let mut world = World::new(MEMBERS, seed, Bug::None);
        for _ in 0..300 + world.below(900) {
            world.step().expect("nothing was given up yet");
        }
        let bits = 1 + world.below((1 << MEMBERS) - 1);
        let left: Vec<usize> = (0..MEMBERS).filter(|index| bits >> index & 1 == 1).collect();
        let Some(left) = world.weaken(&left, blind) else { continue };
        weakened += 1;
        let before = world.committed.len();
        for step in 0..1500 {
            if let Err(what) = world.step_among(&left) {
                let what = format!("seed {seed}, {left:?}, step {step}: {what}");
                return (Some(what), weakened, went_on);
            }
        }
        went_on += usize::from(world.committed.len() > before);
    }
    (None, weakened, went_on)
}

#[test]
fn a_degrade_loses_no_record_that_a_remaining_member_has() {
    let (violation, weakened, went_on) = run(0..400, false);
    assert_eq!(violation, None);
    assert!(weakened > 50 && went_on > weakened / 2, "{went_on} of {weakened} went on");
    // The search starts at the seed that found the bug last time.
    let (violation, weakened, _) = run(741..3000, true);
    println!("{violation:?}");
    assert!(violation.is_some(), "a fence of one promise hid in {weakened}");
}
