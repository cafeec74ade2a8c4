//! Turns a replica into a standalone database, for `plimsoll detach NAME` and `mirror --finish`. All of it is one transaction.
//!
//! `steps` and `foreign_keys` have the statements that let applications write to the tables. What they do not carry over
//! are `omissions`, and the source's `objects`. A `script` lists both for a person.

mod clock;
mod foreign_keys;
mod objects;
mod omissions;
mod script;
mod steps;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_mysql_backend::feed::Ask;
use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::seed::message::Question;
use plimsoll_node::explain::{Code, Coded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use wal::Lsn;

use self::objects::Objects;
use self::omissions::Omission;
use self::steps::{Original, Step};
use crate::apply::definitions::schema_of;
use crate::connect::Session;
use crate::layout::{Layout, Selection};
use crate::member::{Member, applied, copying, settled};
use crate::schema::{Table, TableName};
use crate::store::{self, Catalog, detached, findings};
use crate::{Error, advice};

const POLL: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Readers that queue up behind an ALTER TABLE wait no longer than this for each table.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout='10s'; SET LOCAL synchronous_commit=on";
const UNINSTALL: &str = "DROP PROCEDURE IF EXISTS plimsoll.wait_if_listed, plimsoll.wait_for, plimsoll.wait_for_tables; DROP FUNCTION plimsoll.crc32, plimsoll.obstacle; \
                         DROP FUNCTION IF EXISTS plimsoll.latest_timestamp; DROP TABLE IF EXISTS plimsoll.latest_commit; \
                         DROP TABLE plimsoll.differences, plimsoll.checkpoint, plimsoll.source, plimsoll.tables; \
                         DO $$ BEGIN IF NOT EXISTS (TABLE plimsoll.replacements) THEN DROP TABLE plimsoll.replacements; END IF; END $$";

const UNKNOWN_ZONE: &str = "the source's time zone is not known here, so DATETIME columns that are set to \
    CURRENT_TIMESTAMP get the time in that of each PostgreSQL session";

/// Why a copy with masked columns does not become an application's database.
pub const MASKED: &str = "the copy lacks the values of its excluded or hashed columns. Run mirror with \
    --change-filters and without --exclude-columns and --hash-columns, which copies their tables again";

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
    /// Why that list may be incomplete.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The text of an SQL file with the definitions of what was not carried over.
    #[serde(default)]
    pub sql: String,
}

impl Report {
    /// That of an earlier request, if the database is detached.
    pub async fn stored(session: &Session) -> Result<Option<Report>, Error> {
        let Some(report) = detached::report(session).await? else { return Ok(None) };
        let report = serde_json::from_str(&report)
            .map_err(|error| refused(format!("plimsoll.detached is corrupt: {error}")))?;
        Ok(Some(Report { repeated: true, ..report }))
    }
}

fn refused(why: impl std::fmt::Display) -> Error {
    Coded::new(Code::POSTGRES_NOT_DETACHED, format!("nothing was changed: {why}")).into()
}

/// Dropping it leaves either the replica or the standalone database. It can be repeated.
///
/// # Errors
/// Tables wait for a copy, the replica has not caught up, or a statement has failed.
pub async fn detach(member: &Member, request: &Request, ask: Ask) -> Result<Report, Error> {
    let session = Box::pin(Session::connect(&member.config)).await?;
    if let Some(report) = Report::stored(&session).await? {
        return Ok(report);
    }
    member.check_owner(&session).await?;
    if !Selection::new(&member.config).masks.is_empty() {
        return Err(refused(MASKED));
    }
    if let Some((schema, table)) =
        findings::different(&session).await?.first().filter(|_| !request.force)
    {
        return Err(refused(format!(
            "verify has found a difference in {schema}.{table}; copy it again with {}, or pass --force to `plimsoll detach`",
            advice::command(&format!("member rebuild {} --table DATABASE.TABLE", member.name))
        )));
    }
    let export = Box::pin(catch_up(member, &session, request)).await?;
    // Both locks end with the session, and the applier then finds the marker, or else goes on.
    detached::announce(&session).await?;
    store::lock(&session).await?;
    session.batch_execute(BEGIN).await?;
    let report = Box::pin(convert(member, &session, export.as_deref(), request.force, ask))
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
            "the source has taken writes meanwhile; stop them, and repeat the command. `plimsoll detach --force` \
             detaches it with the transactions that it has",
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
    ask: Ask,
) -> Result<Report, Error> {
    let (lsn, catalog) =
        (complete_position(member, session, force).await?, Catalog::read(session).await?);
    let selection = Selection::new(&member.config);
    let databases = databases(&catalog, &selection);
    let mut objects = Objects::read(export.map(|_| ask), &databases).await;
    let zone = match export {
        Some(_) => {
            let question = Question { default_zone: true, ..Question::default() };
            clock::zone(session, member.ask(question).await?).await?
        }
        None => None,
    };
    objects.warnings.extend(zone.is_none().then(|| UNKNOWN_ZONE.to_owned()));
    let mut work = Work {
        session,
        created: [("tables".to_owned(), catalog.layouts.len() as u64)].into(),
        omitted: omissions::of_schema(&catalog, &databases),
    };
    let stopped: Vec<&TableName> = catalog.stale(&selection).map(|table| &table.name).collect();
    let late = stopped.iter().map(|name| Omission::new("later changes of stopped tables", name));
    work.omitted.extend(late);
    work.omitted.extend(objects.omissions(&catalog, export));
    let limits = Box::pin(work.tables(&catalog, &selection, (export, zone.as_deref()))).await?;
    let mut coverage = Coverage::Unknown;
    if let Some(export) = export {
        let has_all = stopped.is_empty()
            && member.compare(lsn, export).await? != Ordering::Less
            && !member.has_later_writes(lsn, &catalog).await?;
        coverage = if has_all { Coverage::Complete } else { Coverage::Behind };
    }
    let mut not_carried_over = BTreeMap::<String, Vec<String>>::new();
    for one in &work.omitted {
        not_carried_over.entry(one.kind.to_owned()).or_default().push(one.title());
    }
    let database = member.config.database.clone();
    let report = Report {
        sql: script::text(&database, &objects.warnings, &work.omitted, &limits),
        database,
        lsn,
        coverage,
        repeated: false,
        created: work.created,
        not_carried_over,
        warnings: objects.warnings,
    };
    session.batch_execute(&session.own(UNINSTALL)).await?;
    detached::mark(session, &member.name, &serde_json::to_string(&report).map_err(refused)?)
        .await?;
    Ok(report)
}

/// The source's databases that are being moved, even if they have only views or routines.
fn databases(catalog: &Catalog, selection: &Selection) -> BTreeSet<String> {
    let is_selected = |database: &&String| {
        selection.wants(&TableName { database: (*database).clone(), name: String::new() })
    };
    let whole = catalog.schema.context.databases.keys().filter(is_selected);
    whole.chain(catalog.layouts.keys().map(|name| &name.database)).cloned().collect()
}

/// What the steps have done so far.
struct Work<'a> {
    session: &'a Session,
    created: BTreeMap<String, u64>,
    omitted: Vec<Omission>,
}

impl Work<'_> {
    /// Returns the statements that would limit new values as the source's types do.
    async fn tables(
        &mut self,
        catalog: &Catalog,
        selection: &Selection,
        (export, zone): (Option<&Export>, Option<&str>),
    ) -> Result<Vec<String>, Error> {
        let shown = export.and_then(|export| schema_of(export, selection).ok()).unwrap_or_default();
        let exported = export.iter().flat_map(|export| &export.tables);
        let definitions: BTreeMap<_, _> = exported
            .map(|one| {
                let name = catalog.schema.context.table_name(&one.database, &one.name);
                (name, String::from_utf8_lossy(&one.definition.0))
            })
            .collect();
        let mut originals = BTreeMap::new();
        for (name, layout) in &catalog.layouts {
            // A stopped table may have had DDL since.
            let fits = |table: &&Table| {
                table.why_stale().is_none()
                    || Layout::of(table, selection).is_ok_and(|own| own.has_same_rows(layout))
            };
            let Some(table) = catalog.schema.tables.get(name).filter(fits) else { continue };
            let original = Original {
                table,
                layout,
                shown: shown.tables.get(name),
                sql: definitions.get(name).map(|sql| &**sql),
                is_djangos: catalog.is_djangos(&name.database),
                zone,
            };
            self.omitted.extend(omissions::of_table(original));
            for step in steps::of(self.session, original).await? {
                self.run(original.lines(&step.part), step).await?;
            }
            originals.insert(name, original);
        }
        // They need the unique keys of all tables.
        for child in originals.values() {
            for key in &child.table.foreign_keys {
                let (add, validate) = foreign_keys::steps(*child, key, originals.get(&key.parent));
                if self.run(child.lines(&key.name), add).await? {
                    self.validate(validate).await?;
                }
            }
        }
        let schemas: BTreeSet<&str> = catalog.layouts.values().map(|it| &*it.schema).collect();
        if let Some(step) = steps::search_path(self.session, &schemas).await? {
            self.run(String::new(), step).await?;
        }
        Ok(originals.into_values().filter_map(omissions::limits).collect())
    }

    /// Returns whether the object was created. Otherwise `definition` is left for a person.
    async fn run(&mut self, definition: String, step: Step) -> Result<bool, Error> {
        let Some(why) = attempt(self.session, &step).await? else {
            *self.created.entry(step.kind.to_owned()).or_default() += 1;
            return Ok(true);
        };
        self.omitted.push(Omission::new(step.kind, step.name).because(why).defined(definition));
        Ok(false)
    }

    /// The source may have rows without a parent, or ones that match it only under its collation.
    async fn validate(&mut self, step: Step) -> Result<(), Error> {
        if let Some(why) = attempt(self.session, &step).await? {
            let omission = Omission::new(step.kind, step.name).because(why);
            self.omitted.push(Omission { statement: step.sql.ok(), ..omission });
        }
        Ok(())
    }
}

/// Returns why PostgreSQL cannot have this object, if it cannot.
async fn attempt(session: &Session, step: &Step) -> Result<Option<String>, Error> {
    let sql = match &step.sql {
        Ok(sql) => sql,
        Err(why) => return Ok(Some(why.clone())),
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
            Ok(Some(text))
        }
        done => {
            done.map(|()| None).map_err(|error| error.during(format_args!("change {}", step.name)))
        }
    }
}
