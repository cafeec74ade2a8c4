//! A PostgreSQL replica. Its agent reads both sides and compares them, in one request.

use plimsoll_mysql_to_postgres::verify::{
    Definition, Difference, Outcome, Report as Compared, Request,
};

use super::Args;
use super::member::Member;
use super::report::{DefinitionReport, Report, TableReport};
use super::session::{Keeper, RENEW};
use super::verdict::{Found, Verdict};
use crate::explain::{Code, Coded};
use crate::terminal::escape::clean;
use crate::terminal::output::note;
use crate::verify::{ObjectDifference, ObjectKind, Presence};

/// Adds the results for `replica` to `report`. Fails if the source lacks a table of `--table`.
pub(super) fn verify(args: &Args, replica: &Member, report: &mut Report) -> Result<(), Coded> {
    let name = &replica.name;
    if !args.json {
        note(format!("comparing {name} with the source"));
    }
    report.replicas.push(name.clone());
    report.postgres.push(name.clone());
    let request = Request {
        id: replica.id.clone(),
        tables: args.tables.clone(),
        chunk: args.chunk,
        pause_ms: args.pause,
        wait_seconds: args.wait,
    };
    let _kept = Keeper::start(vec![replica.clone()], RENEW);
    let Compared { records, definitions, tables, excluded } =
        match replica.compare_postgres(&request) {
            Ok(compared) => compared,
            Err(why) if why.code == Code::VERIFY_NO_TABLE => {
                return Err(Coded::new(why.code, why.error));
            }
            Err(why) => {
                report.unproven.push(format!("{name}: nothing was verified: {}", why.error));
                return Ok(());
            }
        };
    if !excluded.is_empty() {
        let text = format!("{name} does not replicate {}", clean(&excluded.join(", ")));
        let is_all = (args.tables.is_empty() || report.tables.is_empty())
            && tables.is_empty()
            && definitions.is_empty();
        if is_all { report.unproven.push(text) } else { note(text) }
    }
    report.records.extend(records);
    for definition in definitions {
        report
            .definitions
            .push(DefinitionReport { replica: name.clone(), difference: difference(definition) });
    }
    for (table, outcome) in tables {
        report.tables.push(TableReport {
            table,
            replica: name.clone(),
            verdict: verdict(outcome, args.chunk),
        });
    }
    Ok(())
}

fn difference(Definition { table, difference }: Definition) -> ObjectDifference {
    let presence = match difference {
        Difference::Missing => Presence::Missing,
        Difference::Extra => Presence::Extra,
        Difference::Column { expected, found } => {
            Presence::Defined { source: expected, replica: found }
        }
    };
    ObjectDifference { kind: ObjectKind::Table, name: table, presence }
}

fn verdict(outcome: Outcome, chunk: u64) -> Verdict {
    match outcome {
        Outcome::Equal { rows } => Verdict::Equal { rows, chunks: rows.div_ceil(chunk).max(1) },
        Outcome::Unproven { why } => Verdict::Unproven { why, again: false },
        Outcome::Different { source_rows, replica_rows, rows, more_rows, incomplete } => {
            Verdict::Different(Found {
                range: "all rows".to_owned(),
                source_rows,
                replica_rows,
                rows,
                more_rows,
                truncated: incomplete || more_rows > 0,
                stopped_early: false,
            })
        }
    }
}
