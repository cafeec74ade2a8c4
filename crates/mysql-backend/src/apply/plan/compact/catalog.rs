//! Reads the keys of this server's busy tables.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_mysql::server::{self, Family, Row, Session, quote, text};
use plimsoll_node::cluster::ErrorClass;
use tokio::time::Instant;

use super::{Keys, Tables};
use crate::apply::table_name::TableName;

/// A table that fewer transactions of a batch change is not worth its queries.
const TRANSACTIONS_MIN: usize = 16;
/// Everything is then read again, because DDL with `sql_log_bin=0` is not in the log. This also bounds memory (I14).
const AGE_MAX: Duration = Duration::from_secs(2);
/// The queries take at most one part in so many of the applier's time, after a first `BURST`.
const TIME_PARTS: u32 = 20;
const BURST: Duration = Duration::from_millis(200);
/// MySQL lists so many foreign keys in about 30 ms. A longer wait would show as lag, and delay a promotion.
const FOREIGN_KEY_COLUMNS_MAX: usize = 2000;
/// A server that allows no compaction is asked again after this.
const RETRY: Duration = Duration::from_secs(60);

/// Bits of InnoDB's foreign key type: ON DELETE SET NULL, ON UPDATE CASCADE and ON UPDATE SET NULL.
const UPDATES_CHILD: u32 = 2 | 4 | 8;
/// Gives a row if the server runs triggers for row events, or passes over errors. An ignored error skips the rest of its event.
const UNUSUAL_SETTINGS: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('slave_exec_mode', \
    'slave_run_triggers_for_rbr', 'slave_skip_errors', 'replica_skip_errors') AND Value NOT IN ('STRICT', 'NO', 'OFF', '')";
/// MariaDB's list of foreign keys cuts a name at this length.
const NAME_BYTES_MAX: usize = 193;

/// For each table in a foreign key, by [`innodb_name`]: whether a cascade can update its rows.
type ForeignKeys = BTreeMap<String, bool>;

#[derive(Default)]
pub struct Catalog {
    tables: Tables,
    asked: BTreeSet<TableName>,
    /// When they were read. `None` in it means that nothing may be compacted.
    foreign_keys: Option<(Instant, Option<ForeignKeys>)>,
    /// When the queries so far have been paid for.
    paid_at: Option<Instant>,
}

impl Catalog {
    /// After DDL.
    pub fn forget(&mut self) {
        *self = Catalog { paid_at: self.paid_at, ..Catalog::default() };
    }

    /// The tables to compact in a batch. `changed` has each transaction's tables.
    pub async fn for_batch(
        &mut self,
        session: &mut Session,
        changed: &[&TableName],
    ) -> Result<&Tables, server::Error> {
        if let Some((since, found)) = &self.foreign_keys
            && since.elapsed() > if found.is_some() { AGE_MAX } else { RETRY }
        {
            self.forget();
        }
        let mut counts = BTreeMap::<&TableName, usize>::new();
        changed.iter().for_each(|table| *counts.entry(table).or_default() += 1);
        let mut busy: Vec<_> = counts.into_iter().filter(|it| it.1 >= TRANSACTIONS_MIN).collect();
        busy.sort_by_key(|&(_, count)| Reverse(count));
        for (table, _) in busy {
            let began = Instant::now();
            let paid_at = self.paid_at.map_or(began, |at| at.max(began));
            if paid_at > began + BURST * TIME_PARTS || !self.asked.insert(table.clone()) {
                continue;
            }
            match self.read(session, table).await {
                Err(error)
                    if error.number().is_some() && error.class() != ErrorClass::Reconnect =>
                {
                    tracing::debug!(%error, table = table.display(), "rows are not compacted");
                }
                keys => self.tables.extend(keys?.map(|keys| (table.clone(), keys))),
            }
            self.paid_at = Some(paid_at + began.elapsed() * TIME_PARTS);
        }
        Ok(&self.tables)
    }

    async fn read(
        &mut self,
        session: &mut Session,
        table: &TableName,
    ) -> Result<Option<Keys>, server::Error> {
        if self.foreign_keys.is_none() {
            let (_, found) = self.foreign_keys.insert((Instant::now(), None));
            *found = foreign_keys(session).await?;
        }
        let Some((_, Some(foreign_keys))) = &self.foreign_keys else { return Ok(None) };
        let Some(name) = innodb_name(session.family(), table) else { return Ok(None) };
        let updated_by_cascade = foreign_keys.get(&name);
        if updated_by_cascade == Some(&true) {
            return Ok(None);
        }
        let [database, table] =
            [&table.database, &table.table].map(|name| quote(&String::from_utf8_lossy(name)));
        let from = |view| {
            format!(
                "FROM information_schema.{view} WHERE TABLE_SCHEMA={database} AND TABLE_NAME={table}"
            )
        };
        let is_plain =
            format!("SELECT 1 {} AND ENGINE='InnoDB' AND TABLE_TYPE='BASE TABLE'", from("TABLES"));
        if session.rows(is_plain).await?.len() != 1 {
            return Ok(None);
        }
        let columns = format!(
            "SELECT COLUMN_NAME, GENERATION_EXPRESSION, EXTRA {} ORDER BY ORDINAL_POSITION",
            from("COLUMNS")
        );
        let parts = format!(
            "SELECT COLUMN_NAME, INDEX_NAME, NON_UNIQUE, INDEX_TYPE {} ORDER BY SEQ_IN_INDEX",
            from("STATISTICS")
        );
        let (columns, parts) = (session.rows(columns).await?, session.rows(parts).await?);
        Ok(keys(&columns, &parts, updated_by_cascade.is_some()))
    }
}

/// From InnoDB's dictionary, which opens no table and hides none.
async fn foreign_keys(session: &mut Session) -> Result<Option<ForeignKeys>, server::Error> {
    if !session.rows(UNUSUAL_SETTINGS).await?.is_empty() {
        return Ok(None);
    }
    let view = match session.family() {
        Family::Mysql => "INNODB_FOREIGN",
        Family::Mariadb => "INNODB_SYS_FOREIGN",
    };
    let excess =
        format!("SELECT 1 FROM information_schema.{view}_COLS LIMIT {FOREIGN_KEY_COLUMNS_MAX}, 1");
    if session.value(excess).await?.is_some() {
        return Ok(None);
    }
    let sql =
        format!("SELECT FOR_NAME, REF_NAME, TYPE & {UPDATES_CHILD} FROM information_schema.{view}");
    let mut found = ForeignKeys::new();
    for row in session.rows(sql).await? {
        // MariaDB appends this to the names of Windows devices.
        let name = |column| text(&row, column).replace("@@@", "").to_ascii_lowercase();
        *found.entry(name(0)).or_default() |= text(&row, 2) != "0";
        found.entry(name(1)).or_default();
    }
    Ok(Some(found))
}

/// In lowercase. `None` beyond ASCII, where MariaDB's encoding of file names has no simple rule.
fn innodb_name(family: Family, name: &TableName) -> Option<String> {
    let encode = |&byte: &u8| {
        let plain = family == Family::Mysql || byte.is_ascii_alphanumeric() || byte == b'_';
        byte.is_ascii().then(|| match plain {
            true => char::from(byte.to_ascii_lowercase()).to_string(),
            false => format!("@{byte:04x}"),
        })
    };
    let [database, table] =
        [&name.database, &name.table].map(|it| it.iter().map(encode).collect::<Option<String>>());
    Some(format!("{}/{}", database?, table?))
        .filter(|name| name.len() + "@@@".len() < NAME_BYTES_MAX)
}

/// `None` without a primary key, and with a generated column or an index that is not a B-tree of columns.
fn keys(columns: &[Row], parts: &[Row], related: bool) -> Option<Keys> {
    let (mut primary, mut constrained) = (Vec::new(), Vec::new());
    for part in parts {
        let at = columns.iter().position(|column| column.first() == part.first());
        let at = at.filter(|_| text(part, 3) == "BTREE")?;
        if text(part, 1) == "PRIMARY" {
            primary.push(at);
        } else if related
            || text(part, 2) == "0"
            || text(&columns[at], 2).contains("auto_increment")
        {
            // A foreign key has an index on both sides, which need not be unique.
            constrained.push(at);
        }
    }
    let plain = !primary.is_empty() && columns.iter().all(|column| text(column, 1).is_empty());
    plain.then_some(Keys { columns: columns.len(), primary, constrained, related })
}
