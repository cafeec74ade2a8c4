//! Keeps the source's changes to the `plimsoll` schema, as in a restored dump, from a replica's own tables. Pure.
//!
//! Each server's agent creates those tables. Their rows describe that server, except in `requests`, whose rows
//! are replicated like an application's. A managed service's own tables are left out in the same way.

use plimsoll_mysql::provider;
use plimsoll_mysql::server::is_own_table;

use crate::apply::row_event::{self, Group};
use crate::apply::sql::statement::{DATABASE, DEFINING, Name, Statement};

/// The databases of which each server has its own, as a list for `NOT IN`.
pub(crate) const SYSTEM_DATABASES: &str =
    "('mysql','sys','information_schema','performance_schema')";

const SCHEMA: &[u8] = b"plimsoll";
const REQUESTS: &[u8] = b"requests";
/// The table id in a table map or a row event.
const TABLE_ID: std::ops::Range<usize> = 19..25;

/// What a replica does in place of a statement.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Substitute {
    /// Empty `requests`.
    pub clear_requests: bool,
    /// Drop the tables that somebody else has put into the schema.
    pub drop_foreign_tables: bool,
    /// A DROP TABLE, with only the other tables of its list.
    pub remainder: Option<Vec<u8>>,
}

/// Whether the table's rows describe one server, and so are not replicated.
pub fn is_local(database: &[u8], table: &[u8]) -> bool {
    database == SCHEMA && table != REQUESTS && is_own_table(table)
}

/// One statement's row events without those of the table with this map.
pub fn without_table(mut group: Group, map: &[u8], checksum: bool) -> Group {
    group.retain(|event| event.get(TABLE_ID) != map.get(TABLE_ID));
    match group.last_mut().filter(|last| !row_event::is_map(last)) {
        Some(last) => *last = row_event::with_end(last, true, checksum),
        None => group.clear(),
    }
    group
}

fn is_own(table: &Name, default_database: &[u8]) -> bool {
    let database = table.database.as_deref().unwrap_or(default_database);
    database == SCHEMA && is_own_table(&table.name) || provider::is_table(database, &table.name)
}

/// `None` if the statement runs as it is. `database` is the event's.
pub fn substitute(statement: &Statement<'_>, database: &[u8]) -> Option<Substitute> {
    let drops = statement.is(statement.verb, &["DROP"]) || statement.has_modifier("REPLACE");
    if statement.does(&DEFINING, &DATABASE) {
        // For these statements the event names the database that they are about.
        let all = Substitute { clear_requests: drops, drop_foreign_tables: drops, remainder: None };
        return (database == SCHEMA).then_some(all);
    }
    let truncates = statement.is(statement.verb, &["TRUNCATE"]);
    let first = match statement.is(statement.object, &["TABLE", "TABLES"]) {
        true if statement.has_modifier("TEMPORARY") => return None,
        true if truncates || statement.is(statement.verb, &DEFINING) => statement.object_name(),
        false if truncates => statement.name(statement.object),
        _ => return None,
    };
    if statement.is(statement.verb, &["DROP"]) {
        return drop_tables(statement, first, database);
    }
    let requests = first.name == REQUESTS;
    let replicated = requests && !statement.is(statement.verb, &["CREATE"]);
    (is_own(&first, database) && !replicated)
        .then(|| Substitute { clear_requests: requests && drops, ..Substitute::default() })
}

fn drop_tables(statement: &Statement<'_>, first: Name, database: &[u8]) -> Option<Substitute> {
    let next = |table: &Name| {
        statement.is_symbol(table.at.end, b',').then(|| statement.name(table.at.end + 1))
    };
    let head = &statement.sql[..statement.span(first.at.clone()).start];
    let tables: Vec<Name> = std::iter::successors(Some(first), next).collect();
    let tail = &statement.sql[statement.span(tables.last()?.at.clone()).end..];
    let (own, others): (Vec<_>, Vec<_>) = tables.iter().partition(|table| is_own(table, database));
    let others: Vec<&[u8]> =
        others.iter().map(|table| &statement.sql[statement.span(table.at.clone())]).collect();
    (!own.is_empty()).then(|| Substitute {
        clear_requests: own.iter().any(|table| table.name == REQUESTS),
        drop_foreign_tables: false,
        remainder: (!others.is_empty()).then(|| [head, &others.join(&b','), tail].concat()),
    })
}

/// Whether it is a RENAME TABLE that moves one of the agent's tables, or puts another in its place.
pub fn renames_own_table(statement: &Statement<'_>, database: &[u8]) -> bool {
    let next = |table: &Name| {
        let separator = (table.at.end..statement.len())
            .find(|&at| statement.is_symbol(at, b',') || statement.is(at, &["TO"]));
        separator.map(|at| statement.name(at + 1))
    };
    statement.does(&["RENAME"], &["TABLE", "TABLES"])
        && std::iter::successors(Some(statement.object_name()), next)
            .any(|table| is_own(&table, database))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::sql::statement::tests::read;

    #[test]
    fn statements_about_the_agents_tables_are_replaced() {
        let nothing = || Some(Substitute::default());
        let clear = |drop_foreign_tables| {
            Some(Substitute { clear_requests: true, drop_foreign_tables, remainder: None })
        };
        let remainder = Some(b"DROP TABLE a,d.b /* x */".to_vec());
        for (database, sql, expected) in [
            ("plimsoll", "/*!40000 DROP DATABASE IF EXISTS `plimsoll`*/", clear(true)),
            ("plimsoll", "CREATE DATABASE /*!32312 IF NOT EXISTS*/ `plimsoll`", nothing()),
            ("plimsoll", "DROP TABLE IF EXISTS `checkpoint` /* generated by server */", nothing()),
            ("plimsoll", "/*!40000 ALTER TABLE `intent` DISABLE KEYS */", nothing()),
            ("d", "truncate plimsoll.checkpoint", nothing()),
            ("plimsoll", "DROP TABLE requests", clear(false)),
            ("plimsoll", "CREATE TABLE requests (id INT)", nothing()),
            ("plimsoll", "TRUNCATE TABLE requests", None),
            ("plimsoll", "CREATE TABLE notes (id INT)", None),
            ("plimsoll", "DROP TABLE d.checkpoint", None),
            ("d", "CREATE TABLE checkpoint LIKE plimsoll.checkpoint", None),
            (
                "d",
                "DROP TABLE a, plimsoll.intent, d.b /* x */",
                Some(Substitute { remainder, ..Substitute::default() }),
            ),
        ] {
            assert_eq!(substitute(&read(sql), database.as_bytes()), expected, "{sql}");
        }
        assert!(renames_own_table(&read("RENAME TABLE a TO b, c TO plimsoll.intent"), b"d"));
        assert!(!renames_own_table(&read("RENAME TABLE a TO intent"), b"d"));
    }

    #[test]
    fn the_last_remaining_row_event_ends_the_statement() {
        let event = |kind: u8, table: u8, flags: u8| {
            let mut raw = vec![0; 27];
            (raw[4], raw[19], raw[25]) = (kind, table, flags);
            bytes::Bytes::from(raw)
        };
        let (local, other) = (event(19, 1, 0), event(19, 2, 0));
        let group = vec![local.clone(), other.clone(), event(30, 2, 0), event(30, 1, 1)];
        assert_eq!(without_table(group, &local, false), [other.clone(), event(30, 2, 1)]);
        assert!(
            without_table(vec![local.clone(), other, event(30, 1, 1)], &local, false).is_empty()
        );
    }
}
