//! Counts what has been received, and shows it in the agent's status.

use std::time::Duration;

use plimsoll_mysql_backend::seed::Rows;
use plimsoll_mysql_backend::snapshot::Table;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::phase::SEED_STOPPED;
use plimsoll_replication::report::{MemberRole, Seeding};
use tokio::time::Instant;

use super::SeedParts;

/// Each change of the status wakes all who watch it.
const SHOW_EVERY: Duration = Duration::from_millis(250);

pub(super) struct Progress<'a> {
    parts: &'a SeedParts,
    request: u32,
    now: Seeding,
    /// For each table, the part of its estimated size that has not been received.
    left: Vec<u64>,
    copying_since: Instant,
    shown: Instant,
}

impl<'a> Progress<'a> {
    pub fn new(parts: &'a SeedParts, request: u32) -> Progress<'a> {
        let (now, left) = (Seeding::default(), Vec::new());
        Progress { parts, request, now, left, copying_since: Instant::now(), shown: Instant::now() }
    }

    pub fn phase(&mut self, phase: &str) {
        (self.now.phase, self.now.eta_seconds) = (phase.to_owned(), None);
        self.copying_since = Instant::now();
        self.parts.shared.phase(MemberRole::Replica, format!("seeding: {phase}"));
        self.show();
    }

    pub fn donor(&mut self, name: &str) {
        name.clone_into(&mut self.now.from);
        self.show();
    }

    /// The counters start over, and the last error is past.
    pub fn begin(&mut self, tables: &[Table]) {
        self.left = tables.iter().map(|table| table.bytes).collect();
        let (from, bytes_total) = (std::mem::take(&mut self.now.from), self.left.iter().sum());
        self.now =
            Seeding { from, bytes_total, tables_total: tables.len() as u64, ..Seeding::default() };
        self.phase("preparing");
    }

    pub fn received(&mut self, rows: &Rows) {
        let Some(left) = self.left.get_mut(rows.table) else { return };
        rows.count_in(&mut self.now, left, self.copying_since.elapsed());
        if self.shown.elapsed() >= SHOW_EVERY {
            self.show();
        }
    }

    pub fn bytes(&self) -> u64 {
        self.now.bytes
    }

    /// `stopped`: no attempt follows.
    pub fn failed(&mut self, error: Coded, stopped: bool) {
        self.now.error = Some(error);
        self.phase(if stopped { SEED_STOPPED } else { "waiting" });
    }

    fn show(&mut self) {
        self.shown = Instant::now();
        self.parts.requests.show(self.request, self.now.clone());
    }
}
