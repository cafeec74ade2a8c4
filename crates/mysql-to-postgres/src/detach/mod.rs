//! Turns a replica into a standalone database, for `plimsoll detach NAME`. All of it is one transaction.
//!
//! `steps` has the statements that let applications write to a table. An `Omission` is what they do not carry over.

mod steps;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_node::explain::{Code, Coded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use wal::Lsn;

use self::steps::{Original, Step};
use crate::Error;
use crate::apply::definitions::schema_of;
use crate::connect::Session;
use crate::layout::{Layout, Selection};
use crate::member::{Member, applied, copying, settled};
use crate::schema::{IndexKind, Kind, Table};
use crate::store::{self, Catalog, detached, findings};

const POLL: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Readers that queue up behind an ALTER TABLE wait no longer than this for each table.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout='10s'; SET LOCAL synchronous_commit=on";
const UNINSTALL: &str = "DROP PROCEDURE IF EXISTS plimsoll.wait_if_listed, plimsoll.wait_for, plimsoll.wait_for_tables; DROP FUNCTION plimsoll.crc32, plimsoll.obstacle; \
                         DROP FUNCTION IF EXISTS plimsoll.latest_timestamp; DROP TABLE IF EXISTS plimsoll.latest_commit; \
                         DROP TABLE plimsoll.differences, plimsoll.checkpoint, plimsoll.source, plimsoll.tables; \
                         DO $$ BEGIN IF NOT EXISTS (TABLE plimsoll.replacements) THEN DROP TABLE plimsoll.replacements; END IF; END $$";

/// How to detach.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PostgresDetachRequest")]
pub struct Request {
    /// How long the replica may take to catch up with the source.
    pub wait_seconds: u64,
    /// Detach even if it has not caught up, or the source does not answer.
    pub force: bool,
}

/// Whether the database has all of the source's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PostgresDetachCoverage")]
pub enum Coverage {
    /// It has all that the source had committed when it was detached.
    Complete,
    /// The source has later transactions.
    Behind,
    /// The source did not answer.
    Unknown,
}

/// A detached database.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PostgresDetachReport")]
pub struct Report {
    /// Its name.
    pub database: String,
    /// The last record that it has.
    pub lsn: Lsn,
    /// Whether that is all.
    pub coverage: Coverage,
    /// An earlier request has detached it, and this is that request's report.
    pub repeated: bool,
    /// How many objects of each kind it has got.
    pub created: BTreeMap<String, u64>,
    /// The names of what was not carried over, by kind.
    pub not_carried_over: BTreeMap<String, Vec<String>>,
}

fn refused(why: impl std::fmt::Display) -> Error {
    Coded::new(Code::POSTGRES_NOT_DETACHED, format!("nothing was changed: {why}")).into()
}

/// Dropping it leaves either the replica or the standalone database. It can be repeated.
///
/// # Errors
/// Tables wait for a copy, the replica has not caught up, or a statement has failed.
pub async fn detach(member: &Member, request: &Request) -> Result<Report, Error> {
    let session = Box::pin(Session::connect(&member.config)).await?;
    if let Some(report) = detached::report(&session).await? {
        let report = serde_json::from_str(&report)
            .map_err(|error| refused(format!("plimsoll.detached is corrupt: {error}")))?;
        return Ok(Report { repeated: true, ..report });
    }
    member.check_owner(&session).await?;
    if let Some((schema, table)) =
        findings::different(&session).await?.first().filter(|_| !request.force)
    {
        return Err(refused(format!(
            "verify has found a difference in {schema}.{table}; copy it again with `plimsoll member rebuild --table`, or pass --force"
        )));
    }
    let export = Box::pin(catch_up(member, &session, request)).await?;
    // Both locks end with the session, and the applier then finds the marker, or else goes on.
    detached::announce(&session).await?;
    store::lock(&session).await?;
    session.batch_execute(BEGIN).await?;
    let report = Box::pin(convert(member, &session, export.as_deref(), request.force))
        .await
        .map_err(|error| match &error {
            Error::Server { state, .. } if state == "53200" => {
                refused(format!("{error}; raise max_locks_per_transaction"))
            }
            Error::Server { .. } => refused(error),
            _ => error,
        })?;
    if report.coverage == Coverage::Behind && !request.force {
        return Err(refused(
            "the source has taken writes meanwhile; stop them and detach again. --force detaches it with the \
             transactions that it has",
        ));
    }
    session.batch_execute("COMMIT").await?;
    tracing::info!(lsn = %report.lsn, database = report.database, "detached the PostgreSQL database");
    Ok(report)
}

/// With `force`, tables may have stopped.
async fn complete_position(member: &Member, session: &Session, force: bool) -> Result<Lsn, Error> {
    let position =
        if force { settled(session, &member.config).await? } else { applied(session).await? };
    match position {
        Some(lsn) => Ok(lsn),
        None => {
            let advice = "detach when `plimsoll status` shows no copy and no stopped table. --force detaches a stopped table with its old rows";
            Err(refused(copying(session, &member.config, advice).await?))
        }
    }
}

/// Waits until the replica has what the source has now. Returns the source's definitions, if it answers.
async fn catch_up(
    member: &Member,
    session: &Session,
    request: &Request,
) -> Result<Option<Box<Export>>, Error> {
    const FORCE: &str = "--force detaches it with the transactions that it has";
    complete_position(member, session, request.force).await?;
    let export = match member.export().await {
        Ok((_, export)) => export,
        Err(_) if request.force => return Ok(None),
        Err(error) => {
            return Err(refused(format!(
                "cannot tell whether the replica has caught up: {error}. {FORCE}"
            )));
        }
    };
    let deadline = Instant::now() + Duration::from_secs(request.wait_seconds).min(WAIT_MAX);
    loop {
        let (at, is_late) =
            (complete_position(member, session, request.force).await?, Instant::now() >= deadline);
        if member.compare(at, &export).await? != Ordering::Less || is_late && request.force {
            return Ok(Some(export));
        } else if is_late {
            return Err(refused(format!(
                "the replica is at LSN {at} and the source at LSN {}; see `plimsoll status`, or allow more time \
                 with --wait. {FORCE}",
                export.lsn
            )));
        }
        sleep(POLL).await;
    }
}

/// In the open transaction, with the applier stopped.
async fn convert(
    member: &Member,
    session: &Session,
    export: Option<&Export>,
    force: bool,
) -> Result<Report, Error> {
    let (lsn, catalog) =
        (complete_position(member, session, force).await?, Catalog::read(session).await?);
    let selection = Selection::new(&member.config);
    let shown = export.and_then(|export| schema_of(export, &selection).ok()).unwrap_or_default();
    let definitions: BTreeMap<_, _> = export
        .iter()
        .flat_map(|export| &export.tables)
        .map(|one| {
            (
                shown.context.table_name(&one.database, &one.name),
                String::from_utf8_lossy(&one.definition.0),
            )
        })
        .collect();
    let mut report = Report {
        database: member.config.database.clone(),
        lsn,
        coverage: Coverage::Unknown,
        repeated: false,
        created: [("tables".to_owned(), catalog.layouts.len() as u64)].into(),
        not_carried_over: BTreeMap::new(),
    };
    let mut omitted = schema_omissions(&catalog, export);
    let stopped: Vec<_> = catalog
        .stale(&selection)
        .map(|table| ("later changes of stopped tables", table.name.to_string()))
        .collect();
    omitted.extend(stopped.iter().cloned());
    for (name, layout) in &catalog.layouts {
        // A stopped table may have had DDL since.
        let fits = |table: &&Table| {
            Layout::of(table, &selection).is_ok_and(|own| own.has_same_rows(layout))
        };
        let table = catalog
            .schema
            .tables
            .get(name)
            .filter(|table| table.why_stale().is_none() || fits(table));
        let Some(table) = table else { continue };
        let original = Original {
            table,
            shown: shown.tables.get(name),
            sql: definitions.get(name).map(|sql| &**sql),
        };
        omitted.extend(table_omissions(original));
        for step in steps::of(session, original, layout).await? {
            match run(session, &step).await? {
                Ok(()) => *report.created.entry(step.kind.to_owned()).or_default() += 1,
                Err(why) => omitted.push((step.kind, format!("{} ({why})", step.name))),
            }
        }
    }
    for (kind, name) in omitted {
        report.not_carried_over.entry(kind.to_owned()).or_default().push(name);
    }
    if let Some(export) = export {
        let written = member.log.written().map_or(lsn, |last| last.lsn);
        let has_all = stopped.is_empty()
            && member.compare(lsn, export).await? != Ordering::Less
            && member.same_data(lsn, written).await?;
        report.coverage = if has_all { Coverage::Complete } else { Coverage::Behind };
    }
    session.batch_execute(&session.own(UNINSTALL)).await?;
    detached::mark(session, &member.name, &serde_json::to_string(&report).map_err(refused)?)
        .await?;
    Ok(report)
}

/// The inner error says why PostgreSQL cannot have this object.
async fn run(session: &Session, step: &Step) -> Result<Result<(), String>, Error> {
    let sql = match &step.sql {
        Ok(sql) => sql,
        Err(why) => return Ok(Err(why.clone())),
    };
    match session
        .batch_execute(&format!("SAVEPOINT step; {sql}; RELEASE step"))
        .await
        .map_err(Error::from)
    {
        // A value, a duplicate, a type or name, or a size limit.
        Err(Error::Server { text, state })
            if matches!(state.get(..2), Some("22" | "23" | "42" | "54")) =>
        {
            session.batch_execute("ROLLBACK TO step; RELEASE step").await?;
            Ok(Err(text))
        }
        done => done.map(Ok).map_err(|error| error.during(format_args!("change {}", step.name))),
    }
}

/// What the source has and a detached database lacks, as its kind and its name.
type Omission = (&'static str, String);

fn schema_omissions(catalog: &Catalog, export: Option<&Export>) -> Vec<Omission> {
    let context = &catalog.schema.context;
    let routines = export.map_or_else(
        || context.functions.iter().cloned().collect(),
        |export| export.routines.clone(),
    );
    let mut all: Vec<Omission> =
        routines.into_iter().map(|name| ("stored routines", name)).collect();
    all.extend(context.views.iter().map(|name| ("views", name.to_string())));
    for table in
        catalog.schema.tables.values().filter(|table| !catalog.layouts.contains_key(&table.name))
    {
        let kind = match table.without_rows.as_deref() {
            Some("SEQUENCE") => "sequences",
            Some(_) => "tables without rows of their own",
            None => "excluded tables",
        };
        all.push((kind, table.name.to_string()));
    }
    all
}

fn table_omissions(Original { table, shown, sql }: Original<'_>) -> Vec<Omission> {
    let named = |part: &str| format!("{}.{part}", table.name);
    let mut all: Vec<Omission> =
        table.foreign_keys.iter().map(|key| ("foreign keys", named(&key.name))).collect();
    for column in &table.columns {
        all.extend(
            column.generated.map(|_| ("expressions of generated columns", named(&column.name))),
        );
        all.extend(
            column.on_update_now.then(|| ("ON UPDATE CURRENT_TIMESTAMP", named(&column.name))),
        );
    }
    for index in &table.indexes {
        let kind = match index.kind {
            IndexKind::Other => "FULLTEXT, SPATIAL, VECTOR and expression indexes",
            IndexKind::Primary | IndexKind::Unique if index.details.partial => {
                "prefix lengths and order of unique keys"
            }
            _ => continue,
        };
        all.push((kind, named(&index.name)));
    }
    let has_text = table
        .columns
        .iter()
        .any(|column| matches!(column.kind, Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_)));
    // Each character set's default collation ignores case.
    let ignores_case = sql.is_none_or(|sql| sql.contains("_ci") || !sql.contains(" COLLATE="));
    for (kind, applies) in [
        (
            "CHECK constraints of tables",
            !table.checks.is_empty() || sql.is_some_and(|sql| sql.contains(" CHECK (")),
        ),
        ("case-insensitive collations of tables", has_text && ignores_case),
        ("triggers of tables", shown.unwrap_or(table).has_triggers),
        ("system versioning of tables, whose history remains as ordinary rows", table.versioned),
    ] {
        all.extend(applies.then(|| (kind, table.name.to_string())));
    }
    all
}
