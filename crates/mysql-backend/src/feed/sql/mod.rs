//! Encodes changes as SQL that a client can run on another server. Pure.
//!
//! In: changes with their values as stored, and what is special about a table's columns ([`Special`]).
//! Out: for each change the statements that make it, in the order of the feed, for one session that
//! [`SESSION`] has prepared.
//!
//! Invariants: a value arrives as it is stored, byte for byte; a row is found by its primary key, or by
//! all of its columns; a change that SQL cannot express is an error, never left out (I9). The special columns are
//! only assumed here: the first statement on a table makes the target check them against its own definition, which is
//! the one as of that change.
//!
//! Does not: begin, commit or store positions. The client does (`cli/tail`).

mod columns;
mod literal;
mod row;
mod statement;
mod temporary;

use std::collections::HashMap;
use std::sync::Arc;

pub use columns::{LIST, Special};
pub use literal::{address, uuid};
pub(super) use literal::{digits, is_typed, literal, quoted};

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::statement::{excerpt, is_dml};
use plimsoll_mysql::changes::{Change, Dialect, Numbered, RowChange, Table};

/// The session settings that the statements assume. Strict, so that a table that differs from the source's refuses
/// values that do not fit. Nothing that the source has accepted is refused.
pub const SESSION: &str = "SET NAMES utf8mb4,sql_mode='STRICT_ALL_TABLES,ALLOW_INVALID_DATES,\
    NO_AUTO_VALUE_ON_ZERO',time_zone='+00:00',foreign_key_checks=1,unique_checks=1,\
    sql_auto_is_null=0,timestamp=DEFAULT,auto_increment_increment=1,auto_increment_offset=1,\
    lc_time_names='en_US'";

/// Looks up a table's special columns. Called once for each table, and again after each statement.
pub type Catalog = Arc<dyn Fn(&Table) -> Vec<(String, String)> + Send + Sync>;

/// Describes a change that cannot be expressed as SQL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} cannot be expressed as SQL")]
pub struct Inexpressible(pub String);

/// A change in SQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedChange {
    /// Statements for a `mysql` or `mariadb` client, each with its delimiter.
    pub sql: Vec<u8>,
    /// Whether the statements share a transaction with the adjacent changes. Otherwise they commit by themselves.
    pub joins: bool,
}

/// Encodes changes as SQL statements.
pub struct SqlEncoder {
    catalog: Catalog,
    /// Statements that make triggers and scheduled events are left out: the source's own come as rows.
    without_triggers: bool,
    known: HashMap<(String, String), Arc<HashMap<String, Special>>>,
    /// The rows event flags that the session's settings currently reflect.
    flags: u16,
}

impl SqlEncoder {
    /// The target's session must have run [`SESSION`].
    pub fn new(catalog: Catalog, without_triggers: bool) -> SqlEncoder {
        SqlEncoder { catalog, without_triggers, known: HashMap::new(), flags: 0 }
    }

    /// Encodes the next change.
    pub fn encode(
        &mut self,
        one: &Numbered,
        dialect: Dialect,
    ) -> Result<EncodedChange, Inexpressible> {
        match &one.change {
            Change::Row(row) => self.row(row, one.last),
            Change::Statement { event, text, .. } => self.statement(event, text, dialect),
        }
    }

    /// A comment in the place of a change. `text` has no line break.
    pub(super) fn comment(&mut self, text: &str) -> EncodedChange {
        let mut sql = String::new();
        self.checks(0, &mut sql);
        EncodedChange { sql: format!("{sql}-- {text}\n").into_bytes(), joins: true }
    }

    /// A comment in the place of DML in statement format. If that creates a temporary table, an empty one is created:
    /// a later TRUNCATE, RENAME or ALTER would otherwise reach a permanent table of the same name.
    pub(super) fn not_applied(
        &mut self,
        comment: &str,
        event: &Event,
        text: &str,
        dialect: Dialect,
    ) -> Result<EncodedChange, Inexpressible> {
        let mut encoded = self.comment(comment);
        if temporary::is_created_by(text)
            && let Some(sql) = statement::placeholder(event, dialect)?
        {
            encoded.sql.extend(temporary::in_connection(sql, event, text, dialect));
            encoded.joins = false;
        }
        Ok(encoded)
    }

    fn statement(
        &mut self,
        event: &Event,
        text: &str,
        dialect: Dialect,
    ) -> Result<EncodedChange, Inexpressible> {
        if is_dml(text, event) {
            return Err(Inexpressible(format!("a change in statement format ({})", excerpt(text))));
        }
        let EncodedChange { sql, joins } =
            statement::encode(event, dialect, self.without_triggers)?;
        // The statement may have changed any table's definition.
        self.known.clear();
        let mut before = String::new();
        self.checks(0, &mut before);
        let sql = if joins { sql } else { temporary::in_connection(sql, event, text, dialect) };
        Ok(EncodedChange { sql: [before.into_bytes(), sql].concat(), joins })
    }

    fn row(&mut self, row: &RowChange, last: bool) -> Result<EncodedChange, Inexpressible> {
        let table = &row.table;
        let mut sql = String::new();
        let key = (table.database.clone(), table.name.clone());
        let special = match self.known.get(&key) {
            Some(known) => Arc::clone(known),
            None => {
                let special = Arc::new(columns::special(table, (self.catalog)(table))?);
                sql.push_str(&columns::check(table, &special));
                self.known.insert(key, Arc::clone(&special));
                special
            }
        };
        self.checks(row.flags & row::CHECKS, &mut sql);
        row::encode(row, &special, &mut sql)?;
        if last {
            // Restore the session's settings for the next transaction.
            self.checks(0, &mut sql);
        }
        Ok(EncodedChange { sql: sql.into_bytes(), joins: true })
    }

    fn checks(&mut self, flags: u16, sql: &mut String) {
        if self.flags != flags {
            self.flags = flags;
            sql.push_str(&row::checks(flags));
        }
    }
}

#[cfg(test)]
mod tests;
