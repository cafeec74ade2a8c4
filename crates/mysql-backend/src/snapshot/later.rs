//! What the log shows to have happened since a snapshot, as far as it can invalidate what is read.
//!
//! DDL is split into words, not parsed: taking it for a change of too many tables only repeats the copy.

use std::collections::BTreeSet;

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    self, Checksum, EventKind, MariadbGtidEvent, MysqlGtidSet, QueryEvent, QueryRole, TableMap,
    events, expand_compressed, expand_payload,
};
use plimsoll_mysql::changes::Dialect;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::provider;
use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::sql::{Cursor, has_words, words};
use wal::{Body, Gtid, LogReader, Lsn, Record, Transaction, TransactionClass};

use super::table::{Storage, Table};
use super::{Error, grant_tables};
use crate::time_zones;

/// The largest event that a server sends.
const EXPANDED_MAX: u64 = 1 << 30;

/// A range of the log's records.
#[derive(Debug, Default)]
pub struct Later {
    ddl: Vec<Ddl>,
    /// Database and name of the tables with row events.
    written: BTreeSet<(Vec<u8>, Vec<u8>)>,
    /// A change in statement format to some non-transactional table.
    statement: Option<String>,
    /// Some change is in statement format, or ends an XA transaction whose rows came earlier.
    has_unnamed_writes: bool,
    /// A change in statement format may be to a time zone table.
    names_time_zones: bool,
    /// The ids of the prepared XA transactions whose rows were read.
    prepared: BTreeSet<Vec<u8>>,
    /// While a transaction is read: whether it is known to be transactional, and its first statement.
    current: (bool, Option<String>),
    /// The GTIDs, on MySQL.
    pub gtids: MysqlGtidSet,
    /// The domains of the GTIDs, on MariaDB.
    pub domains: BTreeSet<u32>,
}

#[derive(Debug)]
struct Ddl {
    /// The first words in capitals, which hold no password.
    head: String,
    /// Its words, and those of its default database.
    words: BTreeSet<String>,
}

fn head(sql: &[u8]) -> String {
    let word = |token| match token {
        Token::Word(word) => Some(String::from_utf8_lossy(word).to_uppercase()),
        _ => None,
    };
    let tokens = Cursor::new(Lexer::logged(sql)).upcoming();
    // The server logs a view's definition with its options first.
    tokens.map_while(word).take(2).collect::<Vec<_>>().join(" ").replace(" ALGORITHM", " VIEW")
}

fn names_time_zones(query: &QueryEvent<'_>) -> bool {
    words(query.text).any(|word| time_zones::tables().any(|table| table == word))
        && words(query.database).chain(words(query.text)).any(|word| word == "mysql")
}

/// The id in an XA statement, which the server logs in one form.
fn xid(sql: &[u8]) -> Vec<u8> {
    sql.split(|byte| *byte == b' ').nth(2).unwrap_or_default().to_vec()
}

impl Ddl {
    fn new(sql: &[u8], database: &[u8]) -> Ddl {
        Ddl { head: head(sql), words: words(sql).chain(words(database)).collect() }
    }

    fn starts(&self, heads: &[&str]) -> bool {
        heads.iter().any(|head| self.head.starts_with(head))
    }

    fn changes_nothing(&self) -> bool {
        self.starts(&["ANALYZE", "FLUSH", "OPTIMIZE", "CREATE TEMPORARY", "DROP TEMPORARY"])
    }

    /// Whether it may change rows of a table that it does not name, as a function in a CREATE TABLE ... SELECT can.
    fn may_write_elsewhere(&self) -> bool {
        let is_known = self.changes_nothing()
            || self.starts(&["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "GRANT", "REVOKE"]);
        !is_known
            || self.words.contains("table")
                && ["select", "values"].iter().any(|word| self.words.contains(*word))
                && self.starts(&["CREATE"])
    }

    fn changes_catalog(&self) -> bool {
        !self.changes_nothing() && !self.starts(&["TRUNCATE"])
    }

    /// Whether it may change the table's rows or columns, or put another table in its place.
    fn changes_table(&self, database: &str, table: &str) -> bool {
        let creates = self.starts(&["CREATE"]) && !self.starts(&["CREATE OR"]);
        !creates && self.names(database, table)
    }

    /// Whether it may create the table, or change anything about it.
    fn names(&self, database: &str, table: &str) -> bool {
        let named = |name: &str| has_words(&self.words, name);
        let drops_database =
            (named("database") || named("schema")) && (named("drop") || named("replace"));
        !(self.changes_nothing() || self.starts(&["GRANT", "REVOKE"]))
            && named(database)
            && (named(table) || drops_database)
    }
}

impl Later {
    /// Reads the records after `after`. Only with `writes` does it look into ordinary transactions.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn read(log: &LogReader, after: Lsn, writes: bool) -> Result<Later, Error> {
        let mut later = Later::default();
        let Some(last) = log.written().map(|written| written.lsn).filter(|last| *last > after)
        else {
            return Ok(later);
        };
        let unreadable = |lsn, error: &dyn std::error::Error| {
            Error::Failed(format!("cannot read LSN {lsn}: {error}"))
        };
        let checksum_at = |lsn| match Dialect::of(&log.format_at(lsn)?.1) {
            Ok(dialect) => Ok(dialect.checksum),
            Err(error) => Err(unreadable(lsn, &error)),
        };
        let (mut checksum, mut cursor) = (checksum_at(after.next())?, log.cursor(after.next())?);
        while let Some(frame) = cursor.next_frame(last)? {
            for record in frame.records()?.iter().filter(|record| record.lsn > after) {
                if matches!(record.body, Body::EpochStart(_) | Body::FormatDescription { .. }) {
                    checksum = checksum_at(record.lsn)?;
                }
                later
                    .record(record, checksum, writes)
                    .map_err(|error| unreadable(record.lsn, &error))?;
            }
        }
        later.end_transaction();
        Ok(later)
    }

    fn record(
        &mut self,
        record: &Record,
        checksum: Checksum,
        writes: bool,
    ) -> Result<(), binlog::Error> {
        match &record.body {
            Body::Transaction(transaction) | Body::ChunkEnd(transaction) => {
                self.transaction(transaction, checksum, writes)?;
            }
            // It may begin with the CREATE TABLE of a CREATE TABLE ... SELECT.
            Body::Chunk(events) => self.events(events, checksum, false)?,
            _ => {}
        }
        Ok(())
    }

    fn transaction(
        &mut self,
        transaction: &Transaction,
        checksum: Checksum,
        writes: bool,
    ) -> Result<(), binlog::Error> {
        match &transaction.gtid {
            Some(Gtid::Mariadb { domain, .. }) => drop(self.domains.insert(*domain)),
            Some(gtid) => drop(self.gtids.add(gtid)),
            None => {}
        }
        let is_ddl =
            matches!(transaction.class, TransactionClass::Ddl | TransactionClass::CreateSelect);
        if is_ddl || writes {
            self.events(&transaction.events, checksum, is_ddl)?;
        }
        self.end_transaction();
        Ok(())
    }

    /// Adds transactions from a binlog with this format description. `None` if they cannot be read.
    pub fn with_tail(mut self, format: &Bytes, tail: &[Transaction]) -> Option<Later> {
        let checksum = Dialect::of(format).ok()?.checksum;
        // The log may use an id again that the tail ends.
        self.prepared.clear();
        tail.iter().try_for_each(|one| self.transaction(one, checksum, true)).ok()?;
        Some(self)
    }

    /// The quoted names of the tables whose rows none of this can have changed. The writes must have been read.
    pub fn unchanged(&self, tables: &[Table]) -> BTreeSet<String> {
        if self.has_unnamed_writes || self.ddl.iter().any(Ddl::may_write_elsewhere) {
            return BTreeSet::new();
        }
        let folded = |database: &[u8], name: &[u8]| {
            [database, name].map(|part| String::from_utf8_lossy(part).to_lowercase())
        };
        let written: BTreeSet<_> =
            self.written.iter().map(|(database, name)| folded(database, name)).collect();
        let is_unchanged = |table: &&Table| {
            // The binlog lacks what a foreign key's action changes.
            let definition = String::from_utf8_lossy(&table.definition.0);
            ![" CASCADE", " SET NULL", " SET DEFAULT"]
                .iter()
                .any(|action| definition.contains(action))
                && !written.contains(&folded(table.database.as_bytes(), table.name.as_bytes()))
                && !self.ddl.iter().any(|ddl| ddl.names(&table.database, &table.name))
        };
        tables.iter().filter(is_unchanged).map(Table::quoted).collect()
    }

    fn end_transaction(&mut self) {
        self.has_unnamed_writes |= self.current.1.is_some();
        if let (false, Some(statement)) = std::mem::take(&mut self.current) {
            self.statement = Some(statement);
        }
    }

    fn events(
        &mut self,
        raw: &Bytes,
        checksum: Checksum,
        is_ddl: bool,
    ) -> Result<(), binlog::Error> {
        for event in events(raw) {
            let event = event?;
            match event.header.kind {
                EventKind::TRANSACTION_PAYLOAD => {
                    self.events(
                        &expand_payload(&event, checksum, EXPANDED_MAX)?,
                        checksum,
                        is_ddl,
                    )?;
                }
                EventKind::TABLE_MAP => {
                    let map = TableMap::decode(event.body(checksum)?)?;
                    self.written.insert((map.database, map.table));
                }
                EventKind::MARIADB_GTID => {
                    let gtid = MariadbGtidEvent::decode(&event.header, event.body(checksum)?)?;
                    self.current.0 = gtid.has(MariadbGtidEvent::TRANSACTIONAL);
                }
                EventKind::ANONYMOUS_GTID => self.current.0 = false,
                // With GTIDs, MySQL logs non-transactional changes apart from those that an engine commits.
                kind if kind.begins_transaction() => {
                    self.current.0 = events(raw).flatten().last().is_some_and(|last| {
                        matches!(last.header.kind, EventKind::XID | EventKind::XA_PREPARE)
                    });
                }
                EventKind::EXECUTE_LOAD_QUERY => self.current.1 = Some("LOAD DATA".to_owned()),
                EventKind::QUERY | EventKind::QUERY_COMPRESSED => {
                    let event = expand_compressed(&event, checksum, EXPANDED_MAX)?;
                    let query = QueryEvent::decode(event.body(checksum)?)?;
                    match query.role() {
                        QueryRole::Other if provider::is_statement(query.text, query.database) => {}
                        QueryRole::Other if !is_ddl => {
                            self.current.1 = Some(head(query.text));
                            self.names_time_zones |= names_time_zones(&query);
                        }
                        QueryRole::Other | QueryRole::CreateTable | QueryRole::CreateTableStart => {
                            self.ddl.push(Ddl::new(query.text, query.database));
                        }
                        QueryRole::XaEnd => drop(self.prepared.insert(xid(query.text))),
                        QueryRole::XaCommit => {
                            self.has_unnamed_writes |= !self.prepared.remove(&xid(query.text))
                        }
                        QueryRole::XaRollback => drop(self.prepared.remove(&xid(query.text))),
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// # Errors
    /// [`Error::Changed`]: a definition or an account may have changed.
    pub fn check_catalog(&self, flavor: Flavor) -> Result<(), Error> {
        let is_written =
            |name: &&str| self.written.contains(&(b"mysql".to_vec(), name.as_bytes().to_vec()));
        let ddl = self.ddl.iter().find(|ddl| ddl.changes_catalog()).map(|ddl| ddl.head.clone());
        let grants = || grant_tables(flavor).into_iter().find(is_written);
        match ddl.or_else(|| Some(format!("a write to mysql.{}", grants()?))) {
            Some(what) => {
                Err(Error::Changed(format!("{what} ran while the definitions were read")))
            }
            None => Ok(()),
        }
    }

    /// Whether these records may change the time zone tables. The writes must have been read.
    pub fn changes_time_zones(&self) -> bool {
        self.names_time_zones
            || time_zones::tables().any(|table| {
                self.written.contains(&(b"mysql".to_vec(), table.as_bytes().to_vec()))
                    || self.ddl.iter().any(|ddl| ddl.names("mysql", table))
            })
    }

    /// Whether the table may have had another definition, or none, before these records.
    pub fn may_redefine(&self, database: &str, table: &str) -> bool {
        self.ddl.iter().any(|ddl| ddl.changes_catalog() && ddl.names(database, table))
    }

    /// Whether these records may have created, renamed or dropped an account or role with this name.
    pub(crate) fn may_name_account(&self, user: &str) -> bool {
        let names = |ddl: &Ddl| {
            ["user", "role", "grant"].iter().any(|word| ddl.words.contains(*word))
                && has_words(&ddl.words, user)
        };
        self.ddl.iter().any(names) || self.written.iter().any(|(database, _)| database == b"mysql")
    }

    /// # Errors
    /// [`Error::Changed`]: DDL may have changed this table's rows or columns.
    pub fn check_definition(&self, table: &Table) -> Result<(), Error> {
        let ddl = self.ddl.iter().find(|ddl| ddl.changes_table(&table.database, &table.name));
        let Some(Ddl { head, .. }) = ddl else { return Ok(()) };
        Err(Error::Changed(format!("{head} ran on table {} before it was copied", table.quoted())))
    }

    /// # Errors
    /// [`Error::Changed`], [`Error::Written`]: the rows that are read from this table may not be the snapshot's.
    pub fn check_table(&self, table: &Table) -> Result<(), Error> {
        let Table { database, name, storage, .. } = table;
        self.check_definition(table)?;
        if *storage != Storage::NonTransactional {
            return Ok(());
        }
        let is_it = |(one, other): &(Vec<u8>, Vec<u8>)| {
            one.eq_ignore_ascii_case(database.as_bytes())
                && other.eq_ignore_ascii_case(name.as_bytes())
        };
        if self.written.iter().any(is_it) {
            return Err(written(table, "was written"));
        }
        self.check_statements(table)
    }

    /// # Errors
    /// [`Error::Written`]: a statement may have written to this non-transactional table.
    pub fn check_statements(&self, table: &Table) -> Result<(), Error> {
        let Some(statement) = &self.statement else { return Ok(()) };
        Err(written(table, &format!("may have been written by {statement} in statement format")))
    }
}

fn written(table: &Table, how: &str) -> Error {
    Error::Written(format!(
        "the non-transactional table {} {how} before it was copied: stop writing to it, or convert it to InnoDB",
        table.quoted()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ddl_that_may_change_a_table_counts() {
        for (sql, default, catalog, table) in [
            ("ALTER TABLE orders ADD c INT", "shop", true, true),
            ("/* job */ truncate `shop`.`Orders`", "", false, true),
            ("RENAME TABLE new TO shop.orders", "other", true, true),
            ("CREATE OR REPLACE TABLE orders (a INT)", "shop", true, true),
            ("DROP DATABASE shop", "shop", true, true),
            ("SET STATEMENT lock_wait_timeout=1 FOR DROP TABLE orders", "shop", true, true),
            ("ALTER TABLE orders ADD c INT", "other", true, false),
            ("ALTER TABLE items ADD c INT", "shop", true, false),
            ("CREATE TABLE copy LIKE orders", "shop", true, false),
            ("GRANT SELECT ON shop.orders TO app", "", true, false),
            ("ANALYZE TABLE orders", "shop", false, false),
        ] {
            let ddl = Ddl::new(sql.as_bytes(), default.as_bytes());
            assert_eq!(
                (ddl.changes_catalog(), ddl.changes_table("shop", "orders")),
                (catalog, table),
                "{sql}"
            );
        }
    }

    #[test]
    fn only_a_query_or_an_unknown_statement_can_write_to_a_table_that_it_does_not_name() {
        for (sql, may) in [
            ("CREATE TABLE t SELECT f()", true),
            ("CREATE OR REPLACE TEMPORARY TABLE t AS VALUES (f())", true),
            ("SET STATEMENT lock_wait_timeout=1 FOR DELETE FROM t", true),
            ("CREATE VIEW v AS SELECT f()", false),
            ("ALTER TABLE t ADD PARTITION (PARTITION p VALUES LESS THAN (9))", false),
            ("DROP TABLE t", false),
        ] {
            assert_eq!(Ddl::new(sql.as_bytes(), b"d").may_write_elsewhere(), may, "{sql}");
        }
    }

    #[test]
    fn a_statement_on_a_view_is_named_as_its_user_wrote_it() {
        assert_eq!(head(b"ALTER ALGORITHM=UNDEFINED DEFINER=a@b VIEW v AS SELECT 1"), "ALTER VIEW");
    }

    #[test]
    fn a_message_shows_no_password() {
        assert_eq!(head(b"SET PASSWORD='secret'"), "SET PASSWORD");
        assert_eq!(head(b"CREATE USER a IDENTIFIED BY 'secret'"), "CREATE USER");
    }
}
