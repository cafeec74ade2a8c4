//! Executes an undo at the server exactly once, across any crash.
//!
//! The rows are restored in one server transaction, which also records the undo and the server's earlier GTIDs in
//! `plimsoll.undone`. From then on the binlog is obsolete, and is RESET to those GTIDs. Writing a new checkpoint
//! position deletes the record.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, quote, text};
use plimsoll_node::config::ServerConfig;
use wal::BinlogPosition;

use super::{Obstacle, Undo};
use crate::apply::Error;
use crate::apply::plan::packet::{self, PacketLimit, Part};
use crate::apply::sql::context;
use crate::apply::table_name::TableName;

/// For each statement but those that change rows.
const DEADLINE: Duration = Duration::from_secs(30);
/// For the applier's lock: a lost session goes on with its last statement.
const LOCK_SECONDS: u32 = 5;
const UNLOCK: &str = "SELECT RELEASE_LOCK('plimsoll.applier')";

/// The positions, from 0, of the parent's columns that a foreign key refers to. `None` for one that is not found.
async fn referenced_columns(
    session: &mut Session,
    key: &server::Row,
) -> Result<Vec<Option<usize>>, Error> {
    let [parent_schema, parent, schema, table, name] =
        std::array::from_fn(|at| quote(&text(key, at)));
    let columns = format!(
        "SELECT REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE WHERE TABLE_SCHEMA={schema} \
         AND TABLE_NAME={table} AND CONSTRAINT_NAME={name} AND REFERENCED_COLUMN_NAME IS NOT NULL"
    );
    let mut positions = Vec::new();
    for column in session.rows(columns).await? {
        let position = format!(
            "SELECT ORDINAL_POSITION-1 FROM information_schema.COLUMNS WHERE TABLE_SCHEMA={parent_schema} \
             AND TABLE_NAME={parent} AND COLUMN_NAME={}",
            quote(&text(&column, 0))
        );
        positions.push(session.value(position).await?.and_then(|at| at.parse().ok()));
    }
    Ok(positions)
}

impl Undo {
    /// Checks the tables for obstacles that the binlog does not show.
    pub async fn check(&self, session: &mut Session) -> Result<(), Error> {
        if self.touched.is_empty() {
            return Ok(());
        }
        let list = |name: fn(&TableName) -> &Vec<u8>| {
            let names = self.tables().map(|table| quote(&String::from_utf8_lossy(name(table))));
            names.collect::<Vec<_>>().join(",")
        };
        let (schemas, names) = (list(|table| &table.database), list(|table| &table.table));
        let kinds = format!(
            "SELECT t.TABLE_SCHEMA,t.TABLE_NAME,IF(t.TABLE_TYPE='BASE TABLE',t.ENGINE,t.TABLE_TYPE) \
             FROM information_schema.TABLES t LEFT JOIN information_schema.ENGINES e \
             ON e.ENGINE=t.ENGINE WHERE (t.TABLE_TYPE<>'BASE TABLE' OR COALESCE(e.TRANSACTIONS,'')<>'YES') \
             AND t.TABLE_SCHEMA IN ({schemas}) AND t.TABLE_NAME IN ({names})"
        );
        for row in session.rows(kinds).await? {
            if let Some((table, _)) = self.named(&text(&row, 0), &text(&row, 1)) {
                return Err(Obstacle::Table { table: table.display(), kind: text(&row, 2) }.into());
            }
        }
        if self.touched.values().all(|touched| !touched.deleted && touched.changed.is_empty()) {
            return Ok(());
        }
        // No join: MariaDB would open every table once for each view, and compare every pair of rows.
        let keys = format!(
            "SELECT UNIQUE_CONSTRAINT_SCHEMA,REFERENCED_TABLE_NAME,CONSTRAINT_SCHEMA,TABLE_NAME,CONSTRAINT_NAME,\
             DELETE_RULE IN ('RESTRICT','NO ACTION'),UPDATE_RULE IN ('RESTRICT','NO ACTION') \
             FROM information_schema.REFERENTIAL_CONSTRAINTS \
             WHERE UNIQUE_CONSTRAINT_SCHEMA IN ({schemas}) AND REFERENCED_TABLE_NAME IN ({names})"
        );
        for row in session.catalog_rows(keys).await? {
            let Some((table, touched)) = self.named(&text(&row, 0), &text(&row, 1)) else {
                continue;
            };
            let keeps = |column| text(&row, column) == "1";
            let deletes = touched.deleted && !keeps(5);
            let is_changed = |at: &Option<usize>| at.is_none_or(|at| touched.changed.contains(&at));
            if deletes
                || !keeps(6) && referenced_columns(session, &row).await?.iter().any(is_changed)
            {
                let key = format!("{} of {}.{}", text(&row, 4), text(&row, 2), text(&row, 3));
                return Err(Obstacle::Cascade { table: table.display(), key }.into());
            }
        }
        Ok(())
    }

    /// Finds a table by its name in the catalog, whose case may differ.
    fn named(&self, database: &str, table: &str) -> Option<(&TableName, &super::Touched)> {
        let found = |same: fn(&[u8], &[u8]) -> bool| {
            let is = |name: &TableName| {
                same(&name.database, database.as_bytes()) && same(&name.table, table.as_bytes())
            };
            self.touched.iter().find(|(name, _)| is(name))
        };
        found(|one, other| one == other).or_else(|| found(<[u8]>::eq_ignore_ascii_case))
    }

    /// Undoes the rows in one server transaction, unless that is already done. `up_to` is the end of the last
    /// transaction in the binlog. `gtids` is the executed set before the first, or `None` without GTIDs.
    ///
    /// After [`Error::Server`], either all or nothing has changed.
    pub async fn execute(
        &self,
        server: &ServerConfig,
        up_to: &BinlogPosition,
        gtids: Option<&str>,
    ) -> Result<(), Error> {
        let mut session = locked(server).await?;
        if undone_up_to(&mut session).await?.is_none() {
            // MySQL's super_read_only refuses BINLOG.
            server::make_replica(&mut session).await?;
            session.execute(context::ROWS).await?;
            session.execute(packet::binlog_statement(&self.format.event)).await?;
            let calm = match session.flavor() {
                Flavor::Mariadb => "SET max_statement_time=0",
                // Left undetermined, the next BEGIN fails (1782).
                Flavor::Mysql => "SET gtid_next='AUTOMATIC'",
            };
            session.execute(calm).await?;
            let limit = session.value("SELECT @@max_allowed_packet").await?.unwrap_or_default();
            let limit = PacketLimit::new(limit.parse().unwrap_or(usize::MAX / 2));
            self.groups.iter().try_for_each(|group| packet::check(group, limit))?;
            let gtids = gtids.map_or("NULL".to_owned(), quote);
            let (file, offset) = (quote(&up_to.file), up_to.offset);
            let note = format!("INSERT INTO plimsoll.undone VALUES (1,{file},{offset},{gtids})");
            session.execute(format!("BEGIN;{note}")).await?;
            let parts = [Part::Rows(self.groups.clone())];
            let checksum = !self.format.checksum.is_empty();
            for packet in packet::packets("", parts.iter(), "COMMIT", checksum, limit) {
                session.execute_unbounded(packet).await?;
            }
        }
        session.execute(UNLOCK).await?;
        session.close().await;
        Ok(())
    }
}

/// The binlog position at the end of the last undone transaction. `None` if there has been no undo since the server's
/// position was last set.
pub async fn undone_up_to(session: &mut Session) -> Result<Option<BinlogPosition>, Error> {
    let row = session.row("SELECT end_file,end_offset FROM plimsoll.undone").await?;
    if row.is_empty() {
        return Ok(None);
    }
    let offset = text(&row, 1);
    let found = || server::Error::Answer { what: "plimsoll.undone", found: offset.clone() };
    Ok(Some(BinlogPosition::new(text(&row, 0), offset.parse().map_err(|_| found())?)))
}

/// Empties the binlog, and restores the GTID set from before the undone transactions. Does nothing if there was no
/// undo.
pub async fn finish_undo(server: &ServerConfig) -> Result<(), Error> {
    let mut session = locked(server).await?;
    if let Some(gtids) = session.value("SELECT gtids FROM plimsoll.undone").await? {
        server::reset_binlog(&mut session, &gtids).await?;
    }
    session.execute(UNLOCK).await?;
    session.close().await;
    Ok(())
}

async fn locked(server: &ServerConfig) -> Result<Session, Error> {
    let mut session = Session::open(server, DEADLINE).await?;
    session.without_binlog().await?;
    match crate::apply::position::lock::take(&mut session, LOCK_SECONDS).await? {
        true => Ok(session),
        false => Err(Error::Busy),
    }
}
