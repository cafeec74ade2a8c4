//! The verdicts, as text and as JSON. [pure]

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde::Serialize;
use wal::Lsn;

use super::verdict::Verdict;
use crate::explain::Code;
use crate::terminal::escape;
use crate::verify::{ObjectDifference, ObjectKind, Presence};

/// The overall result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// Everything is proven equal.
    Equal,
    /// Something differs.
    Different,
    /// Nothing is known to differ, and not everything is known to be equal.
    Unproven,
}

/// A table at a replica.
#[derive(Debug, Clone, Serialize)]
pub(super) struct TableReport {
    pub table: String,
    pub replica: String,
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// A definition that differs.
#[derive(Debug, Clone, Serialize)]
pub(super) struct DefinitionReport {
    pub replica: String,
    #[serde(flatten)]
    pub difference: ObjectDifference,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Report {
    pub outcome: Outcome,
    pub source: String,
    pub replicas: Vec<String>,
    /// For each round, the LSN of the snapshots.
    pub records: Vec<Lsn>,
    pub definitions: Vec<DefinitionReport>,
    pub tables: Vec<TableReport>,
    pub unproven: Vec<String>,
    /// Those of `replicas` that are PostgreSQL.
    #[serde(skip)]
    pub postgres: Vec<String>,
    /// The kinds of objects that the source's account may not see.
    #[serde(skip)]
    pub unseen: Vec<ObjectKind>,
}

const NOT_COMPARED: &str = "not compared: accounts and grants, the servers' own schemas and plimsoll, \
     AUTO_INCREMENT counters, whether events run, MariaDB's VIRTUAL columns\n";

impl Report {
    /// Fills in the outcome.
    pub fn settle(&mut self) {
        let different = |one: &TableReport| matches!(one.verdict, Verdict::Different(_));
        let unproven = |one: &TableReport| matches!(one.verdict, Verdict::Unproven { .. });
        self.outcome = if !self.definitions.is_empty() || self.tables.iter().any(different) {
            Outcome::Different
        } else if !self.unproven.is_empty() || self.tables.iter().any(unproven) {
            Outcome::Unproven
        } else {
            Outcome::Equal
        };
    }

    /// The human-readable report. Its last line begins with the outcome.
    pub fn text(&self) -> String {
        let mut out = String::new();
        // Writing to a String cannot fail.
        for DefinitionReport { replica, difference } in &self.definitions {
            let ObjectDifference { kind, name, presence } = difference;
            let name = escape::line(name);
            let _ = match presence {
                Presence::Missing => writeln!(out, "DIFFERENT {replica}: {kind} {name} is missing"),
                Presence::Extra => {
                    writeln!(out, "DIFFERENT {replica}: {kind} {name} is at the replica only")
                }
                Presence::Defined { source, replica: there } => {
                    let (here, there) = (cut(source), cut(there));
                    writeln!(
                        out,
                        "DIFFERENT {replica}: {kind} {name} has a different definition:\n    \
                                   source  {here}\n    replica {there}"
                    )
                }
            };
        }
        for one in &self.tables {
            self.table(&mut out, one);
        }
        for text in &self.unproven {
            let _ = writeln!(out, "NOT PROVEN {}", escape::line(text));
        }
        if self.postgres.len() < self.replicas.len() {
            out.push_str(NOT_COMPARED);
        }
        for kind in &self.unseen {
            let _ = writeln!(out, "not compared: {kind}s, which the source's account may not see");
        }
        if !self.postgres.is_empty() {
            let names = self.postgres.join(", ");
            let _ = writeln!(
                out,
                "compared at {names}: only the columns and rows of the replicated tables"
            );
        }
        self.summary(&mut out);
        out
    }

    fn table(&self, out: &mut String, one: &TableReport) {
        let TableReport { table, replica, verdict } = one;
        let table = escape::line(table);
        let _ = match verdict {
            Verdict::Equal { .. } => Ok(()),
            Verdict::EqualLoosely { .. } => writeln!(
                out,
                "warning {replica}: table {table} is equal, but was not read at one LSN: its \
                 engine has no snapshots"
            ),
            Verdict::Unproven { why, .. } => {
                writeln!(out, "NOT PROVEN {replica}: table {table}: {}", escape::line(why))
            }
            Verdict::Different(found) => {
                let (here, there) = (found.source_rows, found.replica_rows);
                let rows = found.rows.iter().map(|row| format!("    {}\n", escape::line(row)));
                let mut rows: String = rows.collect();
                if found.more_rows > 0 {
                    let _ = writeln!(rows, "    and {} more rows", found.more_rows);
                }
                if found.stopped_early {
                    rows.push_str("    the list is cut short: rows after this key range were not compared, and more may differ\n");
                } else if found.rows.is_empty() && !self.postgres.contains(replica) {
                    rows.push_str("    rows are not listed: the table has no unique key that verify can use\n");
                } else if found.truncated {
                    rows.push_str("    the list is cut short\n");
                }
                write!(
                    out,
                    "DIFFERENT {replica}: table {table}, {}: {here} rows at the source, {there} at \
                     the replica\n{rows}",
                    escape::line(&found.range)
                )
            }
        };
    }

    fn summary(&self, out: &mut String) {
        let tables: BTreeSet<&str> = self.tables.iter().map(|one| one.table.as_str()).collect();
        let rows: u64 = self.tables.iter().filter_map(|one| rows(&one.verdict)).sum();
        let (count, replicas, source) = (tables.len(), self.replicas.join(", "), &self.source);
        let records: BTreeSet<String> = self.records.iter().map(Lsn::to_string).collect();
        let records: Vec<String> = records.into_iter().collect();
        let at = records.join(", ");
        let _ = match self.outcome {
            Outcome::Equal => writeln!(
                out,
                "EQUAL: {replicas} and source {source}, {count} tables, {rows} rows compared, at LSN {at}"
            ),
            Outcome::Different => {
                let tables =
                    self.tables.iter().filter(|one| matches!(one.verdict, Verdict::Different(_)));
                let definitions = self.definitions.iter().map(|one| one.replica.as_str());
                let differing: BTreeSet<&str> =
                    tables.map(|one| one.replica.as_str()).chain(definitions).collect();
                let replicas = Vec::from_iter(differing).join(", ");
                writeln!(
                    out,
                    "DIFFERENT ({}): {replicas} and source {source}, {count} tables, at LSN {at}",
                    Code::VERIFY_DIFFERENT
                )
            }
            Outcome::Unproven => writeln!(
                out,
                "NOT PROVEN ({}): {replicas} and source {source}, {count} tables: nothing was found to \
                 differ, but not everything could be verified",
                Code::VERIFY_NOT_PROVEN
            ),
        };
    }
}

fn rows(verdict: &Verdict) -> Option<u64> {
    match verdict {
        Verdict::Equal { rows, .. } | Verdict::EqualLoosely { rows, .. } => Some(*rows),
        _ => None,
    }
}

fn cut(text: &str) -> String {
    const SHOWN: usize = 120;
    escape::line(text.chars().take(SHOWN).collect::<String>())
}
