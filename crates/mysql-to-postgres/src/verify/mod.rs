//! Compares a PostgreSQL replica with the source, for `plimsoll verify`.
//!
//! `snapshots` opens both sides at one LSN. `plan` compares a table's columns, and `scan` reads its rows, whose
//! `canonical` values a `tally` adds up. A table that DDL has changed meanwhile is read again in new snapshots.

mod canonical;
pub mod json;
mod message;
mod plan;
mod scan;
mod snapshots;
mod tally;

use std::collections::BTreeMap;
use std::time::Duration;

pub use message::{Definition, Difference, Outcome, Report, Request};
use plimsoll_mysql_backend::feed::snapshot::export::{Choice, Export};
use plimsoll_mysql_backend::snapshot::Storage;
use plimsoll_node::explain::{Code, Coded};
pub use snapshots::{Hold, Limit};

use self::plan::Plan;
use self::snapshots::Snapshots;
use self::tally::Focus;
use crate::Error;
use crate::apply::definitions::schema_of;
use crate::connect::Session;
use crate::layout::{Layout, Selection};
use crate::member::Member;
use crate::schema::{Schema, TableName};
use crate::store::{Catalog, findings};

/// Snapshots for one table, and for all.
const TRIES: u32 = 4;
const ROUNDS: u32 = 3 * TRIES;
const BETWEEN: Duration = Duration::from_millis(200);
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// What is known of one table.
#[derive(Default)]
struct Known {
    differences: Vec<Difference>,
    outcome: Option<Outcome>,
    focus: Option<Focus>,
    tries: u32,
    is_settled: bool,
    /// Of the table in PostgreSQL that was compared.
    oid: Option<u32>,
}

impl Known {
    fn is_open(&self) -> bool {
        !self.is_settled && self.tries < TRIES
    }

    /// A difference that was found stays, whatever a later comparison of the table shows.
    fn learn(&mut self, outcome: Outcome, focus: Option<Focus>) {
        let was_different = matches!(self.outcome, Some(Outcome::Different { .. }));
        if !matches!(outcome, Outcome::Unproven { .. }) {
            self.is_settled = was_different || focus.is_none();
            self.focus = focus;
        }
        if !was_different || matches!(outcome, Outcome::Different { .. }) {
            self.outcome = Some(outcome);
        }
    }
}

struct Run<'a> {
    request: &'a Request,
    selection: Selection,
    tables: BTreeMap<TableName, Known>,
    report: Report,
}

/// Compares the replicated tables. Dropping it at any point is safe.
///
/// # Errors
/// Nothing could be compared.
pub async fn verify(member: &Member, request: &Request, hold: Hold<'_>) -> Result<Report, Error> {
    let selection = Selection::new(&member.config);
    let mut run = Run { request, selection, tables: BTreeMap::new(), report: Report::default() };
    let wait = Duration::from_secs(request.wait_seconds).min(WAIT_MAX);
    let mut why = "tables kept being created during verification".to_owned();
    for round in 0..ROUNDS {
        let done = async {
            Box::pin(run.round(Box::pin(Snapshots::open(member, hold, wait)).await?)).await
        };
        match done.await {
            Err(error) if round == 0 => return Err(error),
            Err(error) => {
                why = error.to_string();
                break;
            }
            Ok(()) if run.tables.values().any(Known::is_open) => tokio::time::sleep(BETWEEN).await,
            Ok(()) => break,
        }
    }
    Box::pin(record(member, &run.tables)).await?;
    let mut report = run.report;
    for (name, Known { differences, outcome, is_settled, .. }) in run.tables {
        let definition = |difference| Definition { table: name.to_string(), difference };
        report.definitions.extend(differences.into_iter().map(definition));
        let outcome =
            outcome.or_else(|| (!is_settled).then(|| Outcome::Unproven { why: why.clone() }));
        // `a.b`.`c` must not replace `a`.`b.c`.
        let key = match name.database.contains('.') {
            true => format!("{:?}.{}", name.database, name.name),
            false => name.to_string(),
        };
        report.tables.extend(outcome.map(|outcome| (key, outcome)));
    }
    Ok(report)
}

/// No token is honored for a table that differs, until it is copied again or found equal.
async fn record(member: &Member, tables: &BTreeMap<TableName, Known>) -> Result<(), Error> {
    let session = Box::pin(Session::connect(&member.config)).await?;
    let any_differed = !findings::different(&session).await?.is_empty();
    for Known { differences, outcome, oid, .. } in tables.values() {
        let differs = !differences.is_empty() || matches!(outcome, Some(Outcome::Different { .. }));
        if let Some(oid) = oid
            .filter(|_| differs || any_differed && matches!(outcome, Some(Outcome::Equal { .. })))
        {
            findings::set_different(&session, oid, differs).await?;
        }
    }
    Ok(())
}

impl Run<'_> {
    async fn round(&mut self, mut snapshots: Snapshots) -> Result<(), Error> {
        let schema = schema_of(&snapshots.export, &self.selection)?;
        if self.report.records.is_empty() {
            self.survey(&snapshots, &schema).await?;
        }
        self.report.records.push(snapshots.export.lsn);
        let (mut plans, mut chosen) = (Vec::new(), Vec::new());
        let stopped = "SELECT source_database, source_table, stale FROM plimsoll.tables WHERE stale IS NOT NULL";
        for row in snapshots.session.query(&snapshots.session.own(stopped), &[]).await? {
            let name = TableName { database: row.try_get(0)?, name: row.try_get(1)? };
            if self.selection.wants(&name) && self.is_asked(&schema, &name) {
                let known = self.tables.entry(name).or_default();
                known.outcome.get_or_insert(Outcome::Unproven {
                    why: format!("it has stopped: {}", row.try_get::<_, &str>(2)?),
                });
                known.is_settled = true;
            }
        }
        for (at, name) in self.due(&snapshots.export, &schema) {
            let (table, export) = (&schema.tables[&name], &snapshots.export);
            let layout = Layout::of(table, &self.selection).map_err(Error::Refused)?;
            let (plan, differences) = Plan::read(
                &snapshots.session,
                (table, &export.tables[at]),
                layout,
                (export.mariadb, self.selection.replaces),
            )
            .await?;
            let known = self.tables.entry(name.clone()).or_default();
            (known.differences, known.is_settled) = (differences, plan.is_none());
            known.tries += 1;
            if let Some(mut plan) = plan {
                if plan.pairs.iter().any(|pair| pair.hashed.is_some()) {
                    let reader = export.reader(&export.tables[at]);
                    let reader = reader.map_err(|error| Error::Refused(error.to_string()))?;
                    plan.hashing = Some((reader, self.selection.clone()));
                }
                known.oid = Some(plan.oid);
                plans.push((name, plan));
                chosen.push(at);
            }
        }
        let mut read = Box::pin(self.read(&mut snapshots, &plans, chosen))
            .await
            .map_err(|error| error.to_string());
        for (at, (name, _)) in plans.into_iter().enumerate() {
            let unproven = |why| (Outcome::Unproven { why }, None);
            let (outcome, focus) = match &mut read {
                Ok(read) => read
                    .remove(&at)
                    .unwrap_or_else(|| unproven("the source has not sent it".to_owned())),
                Err(why) => unproven(why.clone()),
            };
            self.tables.entry(name).or_default().learn(outcome, focus);
        }
        Ok(())
    }

    fn is_asked(&self, schema: &Schema, name: &TableName) -> bool {
        let asked = &self.request.tables;
        asked.is_empty()
            || asked.iter().any(|one| schema.context.table_name(&one.schema, &one.name) == *name)
    }

    /// Finds the tables that are excluded, and those that only the replica has.
    async fn survey(&mut self, snapshots: &Snapshots, schema: &Schema) -> Result<(), Error> {
        for one in &self.request.tables {
            if !schema.tables.contains_key(&schema.context.table_name(&one.schema, &one.name)) {
                return Err(
                    Coded::new(Code::VERIFY_NO_TABLE, format!("there is no table {one}")).into()
                );
            }
        }
        let left_out = schema.tables.values().filter(|table| !self.selection.replicates(table));
        let left_out = left_out.filter(|table| self.is_asked(schema, &table.name));
        self.report.excluded = left_out.map(|table| table.name.to_string()).collect();
        for (name, layout) in Catalog::read(&snapshots.session).await?.layouts {
            let is_gone = !schema.tables.contains_key(&name) && self.is_asked(schema, &name);
            if is_gone && plan::exists(&snapshots.session, &layout).await? {
                self.report
                    .definitions
                    .push(Definition { table: name.to_string(), difference: Difference::Extra });
            }
        }
        Ok(())
    }

    /// The tables to read in this snapshot, with their indices in the export.
    fn due(&mut self, export: &Export, schema: &Schema) -> Vec<(usize, TableName)> {
        self.tables.retain(|name, known| known.is_settled || schema.tables.contains_key(name));
        let mut due = Vec::new();
        for (at, one) in export.tables.iter().enumerate() {
            let name = schema.context.table_name(&one.database, &one.name);
            if schema.tables.get(&name).is_some_and(|table| self.selection.replicates(table))
                && self.is_asked(schema, &name)
                && self.tables.entry(name.clone()).or_default().is_open()
            {
                due.push((at, name));
            }
        }
        // A write to a table without transactions spoils the whole snapshot, so those get their own.
        let is_transactional =
            |(at, _): &(usize, TableName)| export.tables[*at].storage == Storage::Transactional;
        if due.iter().any(is_transactional) {
            due.retain(is_transactional);
        }
        due
    }

    /// The outcome for each plan. None counts until the source has confirmed its snapshot.
    async fn read(
        &self,
        Snapshots { session, download, .. }: &mut Snapshots,
        plans: &[(TableName, Plan)],
        tables: Vec<usize>,
    ) -> Result<BTreeMap<usize, (Outcome, Option<Focus>)>, Error> {
        download.choose(&Choice { tables, max_rate: None, from: None }).await?;
        let mut outcomes = BTreeMap::new();
        while let Some(rows) = download.next().await? {
            let at = rows.table;
            let (name, plan) = plans.get(at).ok_or_else(|| download.unexpected())?;
            let tally = plan.tally(self.tables.get(name).and_then(|known| known.focus.clone()));
            let outcome =
                match scan::compare(session, (plan, tally), (&mut *download, rows), self.request)
                    .await?
                {
                    Ok(tally) => tally.finish(),
                    Err(why) => (Outcome::Unproven { why }, None),
                };
            outcomes.insert(at, outcome);
        }
        Ok(outcomes)
    }
}
