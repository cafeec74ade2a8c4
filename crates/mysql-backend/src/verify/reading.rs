//! Reads the catalog, digests and rows from a session's open snapshot.

use std::collections::HashMap;

use plimsoll_mysql::server::version::is_mysql_5_7;
use plimsoll_mysql::server::{Flavor, Row, Session};
use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use super::error;
use super::message::{Catalog, Chunk, RowPrint, Table, TableName};
use super::{Range, catalog, select};
use crate::snapshot::kept_locks::KeptLocks;
use crate::table_sql::column::quoted;

/// A table's metadata lock is released after each statement: a DDL waits for one chunk, not for all.
const RELEASE_LOCKS: &str = "ROLLBACK TO SAVEPOINT plimsoll_verify";

/// An open snapshot.
#[derive(Debug)]
pub struct Reading {
    session: Session,
    tables: HashMap<TableName, Table>,
    kept_locks: Option<KeptLocks>,
    /// The source, which may be this server, is MySQL 5.7.
    has_old_source: bool,
}

/// Sets the session's variables so that every server prints values alike and long reads do not time out.
pub async fn settle(session: &mut Session) -> Result<(), Error> {
    let unlimited = match session.flavor() {
        Flavor::Mariadb => "max_statement_time=0",
        Flavor::Mysql => "max_execution_time=0",
    };
    session
        .execute(format!(
            "SET NAMES utf8mb4; SET SESSION time_zone='+00:00', sql_mode='', {unlimited}, \
             wait_timeout=86400, net_write_timeout=600, lock_wait_timeout=10, \
             sql_quote_show_create=1; \
             SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ"
        ))
        .await?;
    Ok(())
}

impl Reading {
    /// The session must be [configured](settle) and have a snapshot open.
    pub async fn begin(mut session: Session) -> Result<Reading, Error> {
        session.execute("SAVEPOINT plimsoll_verify").await?;
        let has_old_source = is_mysql_5_7(session.flavor(), session.version());
        Ok(Reading { session, tables: HashMap::new(), kept_locks: None, has_old_source })
    }

    /// The same at a replica of a server with this version.
    pub async fn begin_at_replica(
        session: Session,
        source_version: &str,
    ) -> Result<Reading, Error> {
        let has_old_source = is_mysql_5_7(session.flavor(), source_version);
        Ok(Reading { has_old_source, ..Reading::begin(session).await? })
    }

    /// The same at a source, which may be external.
    pub async fn begin_at(mut session: Session, server: &ServerConfig) -> Result<Reading, Error> {
        let kept_locks = KeptLocks::watch(&mut session, server).await?;
        Ok(Reading { kept_locks, ..Reading::begin(session).await? })
    }

    /// Reads the catalog. Later requests refer to its tables.
    pub async fn catalog(&mut self) -> Result<Catalog, Error> {
        self.catalog_of(&[]).await
    }

    /// As [`Reading::catalog`], of `only` these tables if there are any.
    pub async fn catalog_of(&mut self, only: &[TableName]) -> Result<Catalog, Error> {
        let found = catalog::read(&mut self.session, only).await;
        self.release_locks().await?;
        let found = found?;
        let named = |table: &Table| (table.name.clone(), table.clone());
        self.tables = found.tables.iter().map(named).collect();
        let columns = self.tables.values_mut().flat_map(|table| &mut table.columns);
        for column in columns.filter(|column| self.has_old_source && column.data_type == "json") {
            crate::table_sql::column::OLD_JSON.clone_into(&mut column.data_type);
        }
        Ok(found)
    }

    /// The digest of a range, or of its first `rows` rows.
    pub async fn chunk(
        &mut self,
        table: &TableName,
        range: &Range,
        rows: Option<u64>,
    ) -> Result<Chunk, Error> {
        let table = self.table(table)?;
        let mut range = range.clone();
        let mut cut = None;
        if let Some(rows) = rows.filter(|_| !table.key.is_empty()) {
            let sql = select::boundary(&table, &range, rows)?;
            if let Some(row) = self.rows_of(&table, sql).await?.into_iter().next() {
                let key: Vec<String> = row.iter().map(text).collect();
                cut = Some(key.clone());
                range.through = Some(key);
            }
        }
        let sql = select::digest(&table, &range)?;
        let answer = self.rows_of(&table, sql).await?.into_iter().next().unwrap_or_default();
        let sum = answer.get(1).filter(|sum| sum.is_some()).map(text);
        let count = answer.first().map(text).unwrap_or_default();
        select::chunk(&table, (&count, sum.as_deref()), cut)
    }

    /// The keys and column digests of a range's first rows.
    pub async fn rows(&mut self, table: &TableName, range: &Range) -> Result<Vec<RowPrint>, Error> {
        let table = self.table(table)?;
        if table.key.is_empty() {
            return Err(crate::table_sql::key::bad_key());
        }
        let sql = select::rows(&table, range)?;
        let found = self.rows_of(&table, sql).await?;
        let print = |row: Row| {
            let mut values: Vec<String> = row.iter().map(text).collect();
            let columns = values.split_off(table.key.len().min(values.len()));
            RowPrint { key: values, columns }
        };
        Ok(found.into_iter().map(print).collect())
    }

    fn table(&self, name: &TableName) -> Result<Table, Error> {
        self.tables.get(name).cloned().ok_or_else(|| {
            Error::fatal(
                Code::HTTP_REQUEST,
                format!("there is no table {name} in the snapshot's catalog"),
            )
        })
    }

    async fn rows_of(&mut self, table: &Table, sql: String) -> Result<Vec<Row>, Error> {
        let name = format!("{}.{}", quoted(&table.name.schema), quoted(&table.name.name));
        if let Some(locks) = &mut self.kept_locks {
            locks.add(&mut self.session, &name).await?;
        }
        let found = self.session.rows(sql).await;
        self.release_locks().await?;
        found.map_err(|error| error::about(format!("table {}", table.name), error))
    }

    async fn release_locks(&mut self) -> Result<(), Error> {
        self.session.execute(RELEASE_LOCKS).await?;
        Ok(())
    }
}

fn text(value: &Option<Vec<u8>>) -> String {
    let bytes = value.as_deref().unwrap_or_default();
    String::from_utf8_lossy(bytes).into_owned()
}
