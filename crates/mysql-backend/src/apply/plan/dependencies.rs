//! Finds the earlier run that each change must wait for. Pure.
//!
//! Runs are numbered from 1, and commit in that order. A change waits for the latest run with a conflicting claim. If
//! that claim is in its own run, it waits as long as that change does, and stays after it.

use std::collections::HashMap;

use super::claims::{Claim, Claims};

/// For so many runs after a unique value was used again, its table's keys change in one session at a time.
const REUSE_RUNS: u64 = 2000;
/// Claims of committed runs are dropped once there are more than this (I14).
const CLAIMS_KEPT: usize = 64 << 10;

#[derive(Debug, Clone, Copy, Default)]
struct Use {
    run: u64,
    /// The run that a later change of the same run must wait for.
    waits_for: u64,
}

impl Use {
    fn delays(self, run: u64) -> u64 {
        if self.run == run { self.waits_for } else { self.run }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Uses {
    exclusive: Use,
    shared: Use,
}

#[derive(Debug, Default)]
pub struct Dependencies {
    claims: HashMap<Claim, Uses>,
    /// InnoDB checks a unique value that was there before with gap locks, which would block other sessions. For each such
    /// table, the run until which its keys are claimed as a whole.
    reused: HashMap<Claim, u64>,
    /// The same for all tables.
    all_reused: u64,
    run: u64,
    committed: u64,
}

impl Dependencies {
    /// The changes that follow belong to `run`.
    pub fn begin(&mut self, run: u64, committed: u64) {
        (self.run, self.committed) = (run, committed);
        if self.claims.len() > CLAIMS_KEPT {
            self.claims.retain(|_, uses| uses.exclusive.run.max(uses.shared.run) > committed);
            self.claims.shrink_to(2 * CLAIMS_KEPT);
            self.reused.retain(|_, until| *until > run);
        }
    }

    /// Sessions have blocked each other although their claims did not conflict.
    pub fn stalled(&mut self) {
        self.all_reused = self.run + REUSE_RUNS;
    }

    /// The run that must have done its work before this change. It is 1, 2, 4 or 8 runs back, or else has committed, so
    /// that a run has few stages.
    pub fn add(&mut self, claims: &Claims) -> u64 {
        let run = self.run;
        let table = claims.unique_table.filter(|table| self.is_reused(*table, claims));
        let exclusive = || claims.exclusive.iter().chain(&table);
        let uses = |claim: &Claim| self.claims.get(claim).copied().unwrap_or_default();
        let writers = exclusive().chain(&claims.shared).map(|claim| uses(claim).exclusive);
        let readers = exclusive().map(|claim| uses(claim).shared);
        let waits_for = writers.chain(readers).map(|it| it.delays(run)).max().unwrap_or(0);
        for claim in exclusive() {
            self.claims.entry(*claim).or_default().exclusive = Use { run, waits_for };
        }
        for claim in &claims.shared {
            let shared = &mut self.claims.entry(*claim).or_default().shared;
            *shared = Use { run, waits_for: waits_for.max(shared.delays(run)) };
        }
        match waits_for > self.committed {
            true => run - (1 << (run - waits_for).ilog2()),
            false => self.committed,
        }
    }

    fn is_reused(&mut self, table: Claim, claims: &Claims) -> bool {
        if claims.unique_values.iter().any(|value| self.claims.contains_key(value)) {
            self.reused.insert(table, self.run + REUSE_RUNS);
        }
        self.run < self.all_reused.max(self.reused.get(&table).copied().unwrap_or(0))
    }
}
