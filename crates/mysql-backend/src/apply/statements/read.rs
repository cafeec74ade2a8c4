//! From statement-format events to the parts that are sent. Pure.

use std::mem::take;

use bytes::Bytes;
use plimsoll_mysql::binlog::context_events::{ContextEvent, Duplicates, ExecuteLoad, file_block};
use plimsoll_mysql::binlog::{Checksum, Event, EventKind, QueryEvent};
use plimsoll_mysql::changes::THREAD_SPECIFIC;
use plimsoll_mysql::provider;
use plimsoll_mysql::server::Flavor;

use super::failed_load::FailedLoad;
use super::text::Text;
use super::{Connection, DUPLICATE_KEY, Logged, Query, Summary, TemporaryChange};
use crate::apply::Error;
use crate::apply::ddl::own_schema::is_local;
use crate::apply::ddl::rewrite::Rewrite;
use crate::apply::ddl::single_statement;
use crate::apply::sql::statement::Statement;
use crate::apply::table_name::same_name;

/// Network errors, shutdown, KILL, timeouts and deadlocks. A statement that ended with one of them stopped at a
/// row that the binlog does not name.
const INTERRUPTED: [u16; 11] = [1053, 1158, 1160, 1184, 1205, 1213, 1317, 1614, 1927, 1969, 3024];

/// Reads the statements of one transaction.
#[derive(Debug, Default)]
pub struct StatementReader {
    /// The source is MariaDB.
    pub mariadb: bool,
    /// Context events that wait for their statement.
    variables: Vec<ContextEvent>,
    /// The LOAD DATA file whose blocks have come.
    file_id: Option<u32>,
    summary: Option<Summary>,
    /// A statement other than CREATE or DROP TEMPORARY TABLE has come.
    changes_rows: bool,
}

impl StatementReader {
    /// Takes a context event or an event of LOAD DATA.
    pub fn event(&mut self, event: &Event, checksum: Checksum) -> Result<Option<Logged>, Error> {
        let (kind, body) = (event.header.kind, event.body(checksum)?);
        match kind {
            EventKind::INTVAR | EventKind::RAND | EventKind::USER_VAR => {
                self.variables.push(ContextEvent::decode(kind, body)?);
            }
            EventKind::BEGIN_LOAD_QUERY | EventKind::APPEND_BLOCK => {
                let (file_id, data) = file_block(body)?;
                let first = kind == EventKind::BEGIN_LOAD_QUERY;
                if self.file_id.replace(file_id) != Some(file_id) && !first {
                    return Err(Error::Malformed {
                        what: "a LOAD DATA file without a first block",
                    });
                }
                self.summary.get_or_insert_default();
                return Ok(Some(Logged::FileBlock { first, data: event.raw.slice_ref(data) }));
            }
            // The statement failed and changed nothing.
            EventKind::DELETE_FILE => self.file_id = None,
            EventKind::EXECUTE_LOAD_QUERY => return self.load(event, &ExecuteLoad::decode(body)?),
            _ => return Err(Error::NotApplicable { what: kind.to_string() }),
        }
        Ok(None)
    }

    /// Takes a statement that runs inside the applier's transaction. `None` if it changes Plimsoll's own tables
    /// or a provider's, whose rows belong to the source's server.
    pub fn query(
        &mut self,
        event: &Event,
        query: &QueryEvent<'_>,
    ) -> Result<Option<Logged>, Error> {
        let text = self.text(query)?;
        if text.clone().target().is_some_and(|table| is_local(&table.database, &table.table))
            || provider::is_statement(query.text, query.database)
        {
            self.variables.clear();
            return Ok(None);
        }
        let sql = match text.clone().temporary_changes().first() {
            Some(TemporaryChange::Drop(_)) => text.drop_if_exists().into(),
            _ if text.has_prefix() => {
                let statement = Statement::new(query.text, &query.session()?, self.flavor());
                Rewrite::default().apply(&statement).into()
            }
            _ => event.raw.slice_ref(query.text),
        };
        self.statement(event, query, sql, None).map(Some)
    }

    /// Takes the statement of a DDL transaction, which the barrier executes.
    pub fn ddl(&mut self, event: &Event, query: &QueryEvent<'_>) -> Result<(), Error> {
        let variables = take(&mut self.variables);
        self.note(event, query)?.ddl_variables = variables;
        Ok(())
    }

    /// Whether the statement creates or drops a temporary table, which commits nothing and so needs no barrier.
    pub fn is_temporary_ddl(&self, query: &QueryEvent<'_>) -> Result<bool, Error> {
        Ok(creates_or_drops(&self.text(query)?.temporary_changes()))
    }

    /// What the statements so far amount to. `transactional`: the source changed only transactional tables.
    pub fn summary(&self, transactional: bool) -> Option<Summary> {
        let transactional = transactional || !self.changes_rows;
        self.summary.clone().map(|summary| Summary { transactional, ..summary })
    }

    /// The statement reads the file from the applier instead of the source's disk.
    fn load(&mut self, event: &Event, load: &ExecuteLoad<'_>) -> Result<Option<Logged>, Error> {
        if self.file_id.take() != Some(load.file_id) {
            return Err(Error::Malformed { what: "a LOAD DATA statement without its file" });
        }
        let (query, file) = (&load.query, &load.file_clause);
        let mut duplicates = load.duplicates;
        if duplicates == Duplicates::Error && query.error_code != 0 {
            // LOCAL alone would turn the error into a warning.
            duplicates = Duplicates::Replace;
            if DUPLICATE_KEY.contains(&query.error_code) {
                let table = self.text(query)?.target();
                let table = table.ok_or(Error::Malformed { what: "LOAD DATA without a table" })?;
                self.summary.get_or_insert_default().failed_loads.push(FailedLoad {
                    in_default_database: table.database == query.database,
                    table,
                    status_vars: Bytes::copy_from_slice(query.status_vars),
                });
            }
        }
        let clause: &[u8] = match duplicates {
            Duplicates::Error => b" LOCAL INFILE 'binlog' INTO",
            Duplicates::Ignore => b" LOCAL INFILE 'binlog' IGNORE INTO",
            Duplicates::Replace => b" LOCAL INFILE 'binlog' REPLACE INTO",
        };
        let sql = [&query.text[..file.start], clause, &query.text[file.end..]].concat();
        self.statement(event, query, sql.into(), Some(load.duplicates)).map(Some)
    }

    fn statement(
        &mut self,
        event: &Event,
        query: &QueryEvent<'_>,
        text: Bytes,
        load: Option<Duplicates>,
    ) -> Result<Logged, Error> {
        self.note(event, query)?;
        single_statement::check_dml(&text, &query.session()?, self.flavor())?;
        let code = query.error_code;
        let query = Query {
            thread_id: query.thread_id,
            seconds: event.header.timestamp,
            error_code: code,
            status_vars: event.raw.slice_ref(query.status_vars),
            database: event.raw.slice_ref(query.database),
            text,
            variables: take(&mut self.variables),
            load,
        };
        if INTERRUPTED.contains(&code) {
            let what = format!(
                "{:?} ended with error {code} at the source after it had changed part of a \
                 non-transactional table, and cannot be stopped at the same row here. Copy the \
                 table from the source, then skip the transaction",
                query.brief()
            );
            return Err(Error::StatementEvent { what });
        }
        Ok(Logged::Query(Box::new(query)))
    }

    fn text<'a>(&self, query: &QueryEvent<'a>) -> Result<Text<'a>, Error> {
        Ok(Text::new(query.text, query.database, &query.session()?, self.flavor()))
    }

    fn flavor(&self) -> Flavor {
        if self.mariadb { Flavor::Mariadb } else { Flavor::Mysql }
    }

    fn note(&mut self, event: &Event, query: &QueryEvent<'_>) -> Result<&mut Summary, Error> {
        let text = self.text(query)?;
        let changes = text.clone().temporary_changes();
        self.changes_rows |= !creates_or_drops(&changes);
        let summary = self.summary.get_or_insert_default();
        summary.connection =
            Connection { server_id: event.header.server_id, thread_id: query.thread_id };
        summary.asks_for_no_database |=
            query.database.is_empty() && text.clone().asks_for_database();
        summary.seconds = event.header.timestamp;
        if let Some(TemporaryChange::Create { table, if_not_exists: false }) = changes.first()
            && !summary.names.iter().any(|named| same_name(named, table))
        {
            summary.created_before_use.push(table.clone());
        }
        if !matches!(changes.first(), Some(TemporaryChange::Drop(_))) {
            summary.thread_specific |= event.header.flags.has(THREAD_SPECIFIC);
            text.clone().add_changed(&mut summary.changed);
            text.add_names(&mut summary.names);
        }
        summary.temporary.extend(changes);
        Ok(summary)
    }
}

fn creates_or_drops(changes: &[TemporaryChange]) -> bool {
    matches!(changes.first(), Some(TemporaryChange::Create { .. } | TemporaryChange::Drop(_)))
}
