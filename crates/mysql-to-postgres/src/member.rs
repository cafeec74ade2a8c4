//! A running member, as `verify` and `detach` use it.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_mysql::changes::Change;
use plimsoll_mysql_backend::feed::Committed;
use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::seed::Download;
use plimsoll_mysql_backend::seed::message::{Answer, Question};
use plimsoll_mysql_backend::snapshot_position::same_data;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::Identity;
use wal::{LogReader, Lsn};

use crate::Error;
use crate::connect::Session;
use crate::schema::{Cause, Table, TableName};
use crate::store::{self, Catalog, Checkpoint, Owner};

pub struct Member {
    pub name: MemberName,
    pub config: Arc<PostgresConfig>,
    pub identity: Identity,
    pub log: LogReader,
    /// The source's name and member address, if the coordinator has answered.
    pub source: Option<(MemberName, String)>,
}

impl Member {
    fn source(&self) -> Result<&(MemberName, String), Coded> {
        let unknown = || Coded::new(Code::SEED_INTERRUPTED, "the coordinator has not answered yet");
        self.source.as_ref().ok_or_else(unknown)
    }

    /// Opens a snapshot at the source.
    pub(crate) async fn export(&self) -> Result<(Download, Box<Export>), Error> {
        let (source, address) = self.source()?;
        Ok(Box::pin(Download::export(&self.identity, source, address)).await?)
    }

    /// Asks about the source's server.
    pub(crate) async fn ask(&self, question: Question) -> Result<Answer, Error> {
        let (source, address) = self.source()?;
        Ok(Box::pin(Download::ask(&self.identity, source, address, question)).await?)
    }

    /// Fails unless the database is this member's replica.
    pub(crate) async fn check_owner(&self, session: &Session) -> Result<(), Error> {
        let cluster = self.log.cluster().bytes().to_vec();
        let problem = match store::owner(session).await? {
            Some(owner) if owner == (Owner { member: self.name.to_string(), cluster }) => {
                return Ok(());
            }
            Some(_) => "is the replica of another member",
            None => "has not been set up by the agent yet",
        };
        Err(Error::Refused(format!("database {} {problem}", self.config.database)))
    }

    /// Whether no transaction ends between two records that the log has.
    async fn same_data(&self, one: Lsn, other: Lsn) -> Result<bool, Error> {
        let (log, first, last) = (self.log.clone(), one.min(other), one.max(other));
        let same =
            tokio::task::spawn_blocking(move || Ok(first == last || same_data(&log, first, last)?));
        let same = same.await.map_err(|error| Coded::new(Code::DEFECT, error.to_string()))?;
        same.map_err(|error: plimsoll_node::Error| error.coded().into())
    }

    /// Whether the log after `applied` may change the copied tables. A source can go on serving other databases.
    pub(crate) async fn has_later_writes(
        &self,
        applied: Lsn,
        catalog: &Catalog,
    ) -> Result<bool, Error> {
        let mut tables: BTreeSet<TableName> = catalog.layouts.keys().cloned().collect();
        let is_copied = |(child, _): &(TableName, _)| catalog.layouts.contains_key(child);
        let parents: BTreeSet<&TableName> =
            catalog.cascades().map(|(_, key)| &key.parent).collect();
        for parent in parents.into_iter().filter(|name| !catalog.layouts.contains_key(*name)) {
            if catalog.descendants([parent].into_iter()).iter().any(is_copied) {
                tables.insert(parent.clone());
            }
        }
        let (log, context) = (self.log.clone(), catalog.schema.context.clone());
        // DDL counts, and so does anything that cannot be read.
        let is_write = move |change: Result<Change, _>| match change {
            Ok(Change::Row(row)) => {
                tables.contains(&context.table_name(&row.table.database, &row.table.name))
            }
            _ => true,
        };
        let scan = move || {
            let last = log.written().map(|last| last.lsn);
            let mut reader = Committed::new(log, Some(applied), None);
            while let Some(step) = reader.next(last)? {
                if step.is_gap() || reader.changes(&step)?.into_iter().flatten().any(&is_write) {
                    return Ok(true);
                }
            }
            Ok(reader.unfinished().is_some())
        };
        let scanned = tokio::task::spawn_blocking(scan).await;
        scanned.map_err(|error| Coded::new(Code::DEFECT, error.to_string()))?
    }

    /// Whether a replica at `applied` has fewer transactions than the snapshot, the same, or more.
    pub(crate) async fn compare(&self, applied: Lsn, export: &Export) -> Result<Ordering, Error> {
        let lsn = export.lsn;
        if self.log.written().is_none_or(|last| last.lsn < lsn) {
            return Ok(Ordering::Less);
        }
        if self.log.record_at(lsn)?.map(|record| record.timestamp) != Some(export.timestamp) {
            let text =
                format!("the source has another transaction at LSN {lsn} than this member's log");
            return Err(Coded::new(Code::SEED_INTERRUPTED, text).into());
        }
        Ok(if self.same_data(applied, lsn).await? { Ordering::Equal } else { applied.cmp(&lsn) })
    }
}

/// The last record that all tables have. `None` while some wait for a copy.
pub(crate) async fn applied(session: &Session) -> Result<Option<Lsn>, Error> {
    let checkpoint = Checkpoint::read(session).await?;
    Ok(checkpoint.position.filter(|_| checkpoint.complete).map(|at| at.lsn))
}

/// As [`applied`], but of the tables that follow, if the others have stopped and no copy is to be expected.
pub(crate) async fn settled(
    session: &Session,
    config: &PostgresConfig,
) -> Result<Option<Lsn>, Error> {
    let Checkpoint { position, complete, .. } = Checkpoint::read(session).await?;
    if !complete {
        let (catalog, selection) =
            (Catalog::read(session).await?, crate::layout::Selection::new(config));
        let is_pending = catalog.incomplete.is_some() || catalog.postponed().next().is_some();
        if is_pending || !catalog.stale(&selection).all(has_stopped) {
            return Ok(None);
        }
    }
    Ok(position.map(|at| at.lsn))
}

/// Names some of the tables that wait for a copy, followed by `advice`.
pub(crate) async fn copying(
    session: &Session,
    config: &PostgresConfig,
    advice: &str,
) -> Result<String, Error> {
    const NAMED: usize = 3;
    let (catalog, selection) =
        (Catalog::read(session).await?, crate::layout::Selection::new(config));
    if let Some(name) = catalog.postponed().next() {
        return Ok(format!(
            "a lock or a dependent object keeps {name} from being dropped or renamed; end that transaction, or drop that object (PLM563)"
        ));
    }
    let is_copying =
        catalog.stale(&selection).next().is_none() || !catalog.stale(&selection).all(has_stopped);
    let named = catalog.stale(&selection).filter(|table| has_stopped(table) != is_copying);
    let mut names: Vec<String> = named.map(|table| table.name.to_string()).collect();
    if names.len() > NAMED {
        let more = names.split_off(NAMED).len();
        names.push(format!("{more} more"));
    }
    let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
    Ok(format!(
        "tables {}{names}; {advice}",
        if is_copying { "are still being copied" } else { "have stopped" }
    ))
}

fn has_stopped(table: &Table) -> bool {
    table.lost.as_ref().is_some_and(|lost| lost.cause != Cause::Unknown)
}
