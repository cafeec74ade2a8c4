//! The tables that managed services keep in the schema `mysql`, such as for a heartbeat. Pure.
//!
//! They describe the provider's server, and no copy has them. So feeds and appliers leave their changes out (I9).

use bytes::Bytes;

use crate::binlog::{
    self, Checksum, Event, EventKind, QueryEvent, QueryRole, TableMap, events, expand_payload,
};
use crate::lexer::Lexer;
use crate::sql::Cursor;

/// A provider's transactions are smaller.
const TRANSACTION_MAX: u64 = 64 << 10;

/// Amazon RDS and Aurora, Cloud SQL, and Azure.
const PREFIXES: [&str; 4] = ["rds_", "aurora_", "cloudsql_", "__"];
/// Cloud SQL, Alibaba Cloud, and Aurora.
const NAMES: [&str; 3] = ["heartbeat", "ha_health_check", "ro_replica_status"];

/// Whether it is such a table.
pub fn is_table(database: &[u8], table: &[u8]) -> bool {
    database == b"mysql"
        && (PREFIXES.iter().any(|prefix| table.starts_with(prefix.as_bytes()))
            || NAMES.iter().any(|name| table == name.as_bytes()))
}

/// Whether a logged statement is a provider's housekeeping: it changes the rows of one such table and of no other, or
/// rotates the relay log.
pub fn is_statement(sql: &[u8], default_database: &[u8]) -> bool {
    let mut sql = Cursor::new(Lexer::logged(sql));
    sql.skip_prefix();
    if sql.eat("FLUSH RELAY LOGS") {
        return sql.at_end();
    }
    let may_join = sql.is("UPDATE|DELETE");
    if !sql.eat("INSERT|REPLACE|UPDATE|DELETE|TRUNCATE") {
        return false;
    }
    while sql.eat("LOW_PRIORITY|HIGH_PRIORITY|DELAYED|QUICK|IGNORE|INTO|FROM|TABLE") {}
    let Some((database, table)) = sql.qualified_identifier() else { return false };
    is_table(database.as_deref().unwrap_or(default_database), &table)
        && (!may_join || is_last_table(sql))
}

/// `sql` is after a table's name in an UPDATE or DELETE, where an alias may follow.
fn is_last_table(mut sql: Cursor<'_>) -> bool {
    let ends = |sql: &Cursor<'_>| sql.at_end() || sql.is("SET|WHERE|ORDER|LIMIT");
    sql.eat("AS");
    ends(&sql) || sql.identifier().is_some() && ends(&sql)
}

/// Whether a transaction's events change such tables and nothing else. In doubt, they do not.
pub fn is_transaction(all: &Bytes) -> bool {
    let checksum = || Some(events(all).next()?.ok()?.apparent_checksum());
    all.len() as u64 <= TRANSACTION_MAX && checksum().is_some_and(|it| are_events(all, it))
}

fn are_events(all: &Bytes, checksum: Checksum) -> bool {
    let is_provider = |event: Event| -> Result<bool, binlog::Error> {
        Ok(match event.header.kind {
            EventKind::TABLE_MAP => {
                let map = TableMap::decode(event.body(checksum)?)?;
                is_table(&map.database, &map.table)
            }
            EventKind::QUERY => {
                let query = QueryEvent::decode(event.body(checksum)?)?;
                matches!(query.role(), QueryRole::Begin | QueryRole::Commit)
                    || is_statement(query.text, query.database)
            }
            EventKind::TRANSACTION_PAYLOAD => {
                are_events(&expand_payload(&event, checksum, TRANSACTION_MAX)?, checksum)
            }
            EventKind::QUERY_COMPRESSED | EventKind::EXECUTE_LOAD_QUERY => false,
            _ => true,
        })
    };
    events(all).all(|event| event.and_then(is_provider).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_to_a_single_provider_table_count() {
        for (sql, database, expected) in [
            (
                "INSERT INTO mysql.rds_heartbeat2(id, value) values (1,2) ON DUPLICATE KEY UPDATE value = 2",
                "",
                true,
            ),
            ("/* ha */ replace `mysql`.`heartbeat` set id=1", "shop", true),
            ("UPDATE heartbeat SET ts=1", "mysql", true),
            ("DELETE FROM mysql.rds_sysinfo where name = 'innodb_txn_key'", "", true),
            ("DELETE FROM mysql.rds_history", "", true),
            (
                "/* a */ SET STATEMENT max_statement_time=60 FOR /* b */ DELETE FROM rds_monitor",
                "mysql",
                true,
            ),
            (
                "# a\nSET STATEMENT a=1, b='FOR' FOR INSERT INTO mysql.rds_sysinfo(a) values (1)",
                "",
                true,
            ),
            ("UPDATE mysql.rds_replication_status AS s SET s.action='x'", "", true),
            ("SET STATEMENT a=1 FOR TRUNCATE TABLE mysql.rds_history", "", true),
            ("flush relay logs", "", true),
            ("FLUSH RELAY LOGS, PRIVILEGES", "", false),
            ("SET STATEMENT a=1 FOR TRUNCATE rds_history", "shop", false),
            ("UPDATE mysql.heartbeat h JOIN shop.t SET t.a=1", "", false),
            ("UPDATE heartbeat SET ts=1", "shop", false),
            ("UPDATE mysql.user SET x=1", "", false),
            ("UPDATE mysql.heartbeat, shop.t SET t.a=1", "", false),
            ("DELETE FROM mysql.heartbeat, shop.t USING mysql.heartbeat JOIN shop.t", "", false),
            ("INSERT INTO shop.t SELECT * FROM mysql.heartbeat", "", false),
            ("DROP TABLE mysql.heartbeat", "", false),
        ] {
            assert_eq!(is_statement(sql.as_bytes(), database.as_bytes()), expected, "{sql}");
        }
    }
}
