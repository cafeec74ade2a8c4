//! The tables whose copy has failed, and when each is tried again. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use tokio::time::Instant;

use crate::Error;
use crate::schema::TableName;

/// After DDL or a write has spoiled a table's copy, the first and the longest pause.
const CHANGED: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(10));
/// The same after an error that somebody must resolve.
const STOPPED: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// Fails unless the error is about one table alone.
pub(super) fn its_own(error: Error) -> Result<Coded, Error> {
    let is_own = [Code::POSTGRES_VALUE, Code::POSTGRES_DIVERGED, Code::POSTGRES_REFUSED]
        .contains(&error.code());
    if is_own { Ok(error.coded()) } else { Err(error) }
}
/// Such a table is read for at most one part in so many of the time.
const STOPPED_SHARE: u32 = 10;

/// A table is loaded in ranges, which is slower, once changes have spoiled so many of its copies in a row.
const SPOILED_MAX: u32 = 2;

#[derive(Debug)]
struct Setback {
    /// `None`: it was copied, and may be stale again.
    error: Option<Coded>,
    /// How often in a row it has had an error of this kind.
    count: u32,
    pause: Duration,
    until: Instant,
}

#[derive(Debug, Default)]
pub(in crate::apply) struct Setbacks(BTreeMap<TableName, Setback>);

impl Setbacks {
    /// `took`: how long the source has read the table.
    pub fn add(&mut self, table: &TableName, error: Coded, took: Duration) {
        let earlier = self
            .0
            .get(table)
            .filter(|earlier| earlier.error.as_ref().is_some_and(|last| last.code == error.code));
        let ((least, most), share) = match error.code {
            Code::SEED_CHANGED => (CHANGED, 1),
            // A lock, or another table's old type, may end by itself.
            Code::POSTGRES_BLOCKED => ((STOPPED.0, CHANGED.1), STOPPED_SHARE),
            _ => (STOPPED, STOPPED_SHARE),
        };
        let pause = earlier.map_or(least, |earlier| most.min(earlier.pause * 2));
        if earlier.is_none() {
            tracing::warn!(code = %error.code, %table, %error, "a table was not copied");
        }
        let count = earlier.map_or(1, |earlier| earlier.count.saturating_add(1));
        let until = Instant::now() + pause.max(took * share);
        self.0.insert(table.clone(), Setback { error: Some(error), count, pause, until });
    }

    /// A table that becomes stale again and again is read for at most half of the time.
    pub fn copied(&mut self, table: &TableName, took: Duration) {
        self.0.insert(
            table.clone(),
            Setback { error: None, count: 0, pause: Duration::ZERO, until: Instant::now() + took },
        );
    }

    /// Whether the table must not be copied now.
    pub fn holds(&self, table: &TableName) -> bool {
        self.0.get(table).is_some_and(|setback| Instant::now() < setback.until)
    }

    /// Whether one snapshot does not last for the whole table.
    pub fn keeps_changing(&self, table: &TableName) -> bool {
        self.0.get(table).is_some_and(|Setback { error, count, .. }| {
            *count >= SPOILED_MAX
                && error.as_ref().is_some_and(|error| error.code == Code::SEED_CHANGED)
        })
    }

    /// Forgets the tables that no longer wait.
    pub fn keep_only(&mut self, waiting: &BTreeSet<TableName>) {
        let now = Instant::now();
        self.0.retain(|table, setback| {
            waiting.contains(table) || now < setback.until && setback.error.is_none()
        });
    }

    /// The error of one of the `waiting` tables. One that needs an operator comes first.
    pub fn alarm(&self, waiting: &BTreeSet<TableName>) -> Option<Coded> {
        let errors = || {
            self.0
                .iter()
                .filter(|(table, _)| waiting.contains(table))
                .filter_map(|(_, setback)| setback.error.as_ref())
        };
        let Coded { code, text } = errors().min_by_key(|error| error.code == Code::SEED_CHANGED)?;
        let more = match errors().count() - 1 {
            0 => String::new(),
            more => format!(". {more} more tables were not copied"),
        };
        Some(Coded::new(*code, format!("{text}{more}")))
    }
}
