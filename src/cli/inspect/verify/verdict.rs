//! The verdict on a table. [pure]

use serde::Serialize;

use super::member::Failure;
use crate::verify::Table;

/// The result for one table on one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub(super) enum Verdict {
    /// Equal, at one record.
    Equal { rows: u64, chunks: u64 },
    /// Equal when it was read; the engine has no snapshots.
    EqualLoosely { rows: u64, chunks: u64 },
    /// Different, at one record.
    Different(Found),
    /// Not known.
    Unproven {
        why: String,
        /// Another snapshot may settle it.
        #[serde(skip)]
        again: bool,
    },
}

/// The first difference, for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Found {
    pub range: String,
    pub source_rows: u64,
    pub replica_rows: u64,
    pub rows: Vec<String>,
    pub more_rows: usize,
    /// More rows may differ than `rows` names.
    pub truncated: bool,
    /// The comparison stopped at the end of `range`, before the end of the table.
    pub stopped_early: bool,
}

impl Verdict {
    pub fn of(failure: Failure) -> Verdict {
        Verdict::Unproven { why: failure.error, again: failure.again }
    }

    /// Adjusts the verdict for a table whose engine may have no snapshots.
    pub fn anchored(self, table: &Table) -> Verdict {
        match self {
            Verdict::Equal { rows, chunks } if !table.transactional => {
                Verdict::EqualLoosely { rows, chunks }
            }
            Verdict::Different(_) if !table.transactional => Verdict::Unproven {
                why:
                    "its engine has no snapshots, and it differed each time it was read; stop the \
                      writes to it and verify again"
                        .to_owned(),
                again: true,
            },
            other => other,
        }
    }
}
