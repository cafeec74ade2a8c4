//! Decides after a crash how far a change to non-transactional tables got, without having scanned them before.
//!
//! MyISAM, Aria and MEMORY store their row counts. The intent records those, which settles a transaction that only
//! inserts or only deletes. An UPDATE leaves no such trace.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::binlog::{Checksum, Event, EventKind, RowsEvent, TableMap};
use plimsoll_mysql::server::{self, Session, quote_name};
use ring::digest::{SHA256, digest};

use super::engines::Engines;
use crate::apply::Error;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::packet::Part;
use crate::apply::position::fingerprint::{self, Fingerprint};
use crate::apply::row_event::{self, Group};
use crate::apply::table_name::TableName;

/// Starts a fingerprint of row counts. The first release wrote hexadecimal digests of CHECKSUM TABLE.
const COUNTS: char = 'n';

/// How far an interrupted transaction got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    NotStarted,
    Complete,
    Unknown,
}

/// The fingerprint for the intent of a change to `tables`.
pub async fn row_counts(
    session: &mut Session,
    engines: &Engines,
    tables: &[TableName],
) -> Result<Fingerprint, Error> {
    Ok(count(session, engines, tables).await?.map_or(COUNTS.to_string(), |it| of_counts(&it)))
}

/// `None` if a table's engine would have to scan it.
async fn count(
    session: &mut Session,
    engines: &Engines,
    tables: &[TableName],
) -> Result<Option<Vec<i64>>, Error> {
    let mut counts = Vec::new();
    for table in tables {
        if !engines.stores_row_count(table) {
            return Ok(None);
        }
        let name = [quote_name(&table.database), quote_name(&table.table)].join(&b'.');
        let count = session.value([b"SELECT COUNT(*) FROM ", &name[..]].concat()).await?;
        counts.push(count.and_then(|text| text.parse().ok()));
    }
    Ok(counts.into_iter().collect())
}

fn of_counts(counts: &[i64]) -> Fingerprint {
    let bytes: Vec<u8> = counts.iter().flat_map(|count| count.to_le_bytes()).collect();
    format!("{COUNTS}{}", &hex::encode(digest(&SHA256, &bytes))[1..])
}

/// The row events of a transaction.
pub struct Rows<'a> {
    pub changes: &'a Changes,
    /// Those of its tables that are non-transactional.
    pub tables: &'a [TableName],
    pub checksum: Checksum,
}

impl Rows<'_> {
    /// How far they got since the intent with the fingerprint `before` was written.
    pub async fn since(
        &self,
        before: &str,
        session: &mut Session,
        engines: &Engines,
    ) -> Result<Progress, Error> {
        if !before.starts_with(COUNTS) {
            let same = fingerprint::of_contents(session, self.tables).await? == before;
            return Ok(if same { Progress::NotStarted } else { Progress::Unknown });
        }
        let (Some(growth), Some(now)) =
            (self.growth(), count(session, engines, self.tables).await?)
        else {
            return Ok(Progress::Unknown);
        };
        let without: Vec<i64> = now.iter().zip(growth).map(|(now, growth)| now - growth).collect();
        // Changes to transactional tables would have been rolled back.
        let only_these = self.tables.len() == self.changes.tables.len();
        Ok(if of_counts(&now) == before {
            Progress::NotStarted
        } else if of_counts(&without) == before && only_these {
            Progress::Complete
        } else {
            Progress::Unknown
        })
    }

    /// How many rows they change, if that is known.
    pub fn count(&self) -> Option<i64> {
        Some(self.events()?.iter().map(|(_, _, rows)| rows).sum())
    }

    /// Whether they come from one statement.
    pub(crate) fn is_one_statement(&self) -> bool {
        self.groups().count() == 1
    }

    /// By how much each table's row count changes. `None` unless every row moves it in the same direction.
    fn growth(&self) -> Option<Vec<i64>> {
        let events = self.events()?;
        let of_table = |table: &TableName| {
            let (mut inserted, mut deleted) = (0, 0);
            for (_, kind, rows) in events.iter().filter(|(name, ..)| name == table) {
                if kind.is_update_rows() {
                    return None;
                }
                *(if kind.is_delete_rows() { &mut deleted } else { &mut inserted }) += rows;
            }
            (inserted == 0 || deleted == 0).then_some(inserted - deleted)
        };
        self.tables.iter().map(of_table).collect()
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.changes.parts.iter().flat_map(|part| match part {
            Part::Rows(groups) => groups.as_slice(),
            Part::Statement(_) | Part::Logged(_) => &[],
        })
    }

    /// Table, type and number of rows of each event. `None` if they are not in memory or cannot be decoded.
    fn events(&self) -> Option<Vec<(TableName, EventKind, i64)>> {
        if self.changes.first_chunk.is_some() {
            return None;
        }
        let (mut maps, mut found) = (BTreeMap::new(), Vec::new());
        for raw in self.groups().flatten() {
            let event = Event::new(raw.clone()).ok()?;
            let body = event.body(self.checksum).ok()?;
            if row_event::is_map(raw) {
                let map = TableMap::decode(body).ok()?;
                maps.insert(map.table_id, map);
                continue;
            }
            let rows = RowsEvent::decode(event.header.kind, body).ok()?;
            let map = maps.get(&rows.table_id)?;
            let name = TableName { database: map.database.clone(), table: map.table.clone() };
            found.push((name, rows.kind, i64::try_from(rows.walk(map, |_| {}).ok()?).ok()?));
        }
        Some(found)
    }
}

/// Whether statements with these `names` can have changed a non-transactional table: they name one, or a trigger,
/// routine or view does. It reads the whole catalog, and is only for recovery.
pub async fn may_reach_nontransactional(
    session: &mut Session,
    names: &BTreeSet<TableName>,
) -> Result<bool, Error> {
    const TABLES: &str = "SELECT t.TABLE_SCHEMA, t.TABLE_NAME FROM information_schema.TABLES t \
        JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE WHERE e.TRANSACTIONS = 'NO' \
        AND t.TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema', 'sys')";
    let mut bodies = Vec::new();
    for (schema, body, table) in [
        ("TRIGGER_SCHEMA", "ACTION_STATEMENT", "TRIGGERS"),
        ("ROUTINE_SCHEMA", "ROUTINE_DEFINITION", "ROUTINES"),
        ("TABLE_SCHEMA", "VIEW_DEFINITION", "VIEWS"),
    ] {
        let sql = format!(
            "SELECT {body} FROM information_schema.{table} WHERE {schema} NOT IN ('sys', 'mysql')"
        );
        bodies
            .extend(session.rows(sql).await?.iter().map(|row| server::text(row, 0).to_lowercase()));
    }
    Ok(session.rows(TABLES).await?.iter().any(|row| {
        let (database, table) = (server::text(row, 0), server::text(row, 1).to_lowercase());
        let named = |name: &TableName| {
            name.database.eq_ignore_ascii_case(database.as_bytes())
                && name.table.eq_ignore_ascii_case(table.as_bytes())
        };
        // The system tables have names like `db` and `event`.
        let in_body = |body: &String| {
            has_word(body, &table) && (database != "mysql" || has_word(body, "mysql"))
        };
        // A statement may spell other names in another character set, or with escapes.
        let plain = |text: &str| text.is_ascii() && !text.contains(['`', '"']);
        !plain(&table) || !plain(&database) || names.iter().any(named) || bodies.iter().any(in_body)
    }))
}

fn has_word(text: &str, word: &str) -> bool {
    let letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(letter) && !text[at + word.len()..].starts_with(letter)
    })
}
