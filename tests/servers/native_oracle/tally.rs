//! Counts the statements that the source accepted, so that a run cannot pass by checking nothing.

use std::collections::BTreeMap;
use std::fmt;

use crate::support::{Result, ensure};

const FORMATS: [&str; 3] = ["ROW", "MIXED", "STATEMENT"];

/// Statements sent and accepted, by kind and by binlog format.
#[derive(Default)]
pub struct Tally(BTreeMap<String, (usize, usize)>);

impl Tally {
    pub fn count(&mut self, kind: &str, format: &str, accepted: bool) {
        for key in [kind, format] {
            let counts = self.0.entry(key.to_owned()).or_default();
            *counts = (counts.0 + 1, counts.1 + usize::from(accepted));
        }
    }

    pub fn add(&mut self, other: Tally) {
        for (key, (sent, accepted)) in other.0 {
            let counts = self.0.entry(key).or_default();
            *counts = (counts.0 + sent, counts.1 + accepted);
        }
    }

    fn of(&self, key: &str) -> (usize, usize) {
        self.0.get(key).copied().unwrap_or_default()
    }

    pub fn sent(&self) -> usize {
        FORMATS.iter().map(|format| self.of(format).0).sum()
    }

    pub fn accepted(&self) -> usize {
        FORMATS.iter().map(|format| self.of(format).1).sum()
    }

    /// Every kind and every binlog format must have been sent, and a third of each accepted.
    pub fn check(&self, kinds: &[&str]) -> Result<()> {
        for key in kinds.iter().chain(&FORMATS) {
            let (sent, accepted) = self.of(key);
            ensure!(
                accepted > 0 && accepted * 3 >= sent,
                "{key}: the source accepted only {accepted} of {sent} statements; \
                 run more statements, or correct the grammar"
            );
        }
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, (sent, accepted)) in &self.0 {
            writeln!(f, "  {key:<16} {accepted:>6} of {sent:>6}")?;
        }
        write!(f, "  {:<16} {:>6} of {:>6} accepted", "total", self.accepted(), self.sent())
    }
}

#[test]
fn a_kind_that_is_missing_or_mostly_rejected_fails_the_run() {
    let mut tally = Tally::default();
    for format in FORMATS {
        tally.count("rows", format, true);
        tally.count("views", format, false);
    }
    tally.count("views", "ROW", true);
    assert!(tally.check(&["rows"]).is_ok());
    assert!(tally.check(&["rows", "views"]).is_err());
    assert!(tally.check(&["rows", "events"]).is_err());
}
