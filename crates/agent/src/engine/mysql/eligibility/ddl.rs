//! Which objects some DDL statements may create, rename or drop.
//!
//! Statements are split into words, not parsed: naming too many objects only delays a finding.

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::{Checksum, EventKind, QueryEvent, events};
use plimsoll_mysql::sql::{has_words, words};
use wal::{Body, LogReader, Lsn, Transaction, TransactionClass};

use super::inventory::Object;

#[derive(Default)]
pub(super) struct Ddl {
    words: BTreeSet<String>,
    /// A statement could not be read.
    unknown: bool,
}

impl Ddl {
    /// The DDL in the records after `from`, up to `through`.
    pub fn in_log(log: &LogReader, from: Lsn, through: Lsn) -> Result<Ddl, wal::Error> {
        let mut ddl = Ddl::default();
        let mut cursor = log.cursor(from)?;
        while let Some(frame) = cursor.next_frame(through)? {
            for record in frame.records_without_chunks()?.iter().filter(|record| record.lsn > from)
            {
                if let Body::Transaction(transaction) | Body::ChunkEnd(transaction) = &record.body {
                    ddl.add_transaction(transaction);
                }
            }
        }
        Ok(ddl)
    }

    fn add_transaction(&mut self, transaction: &Transaction) {
        if !matches!(transaction.class, TransactionClass::Ddl | TransactionClass::CreateSelect) {
            return;
        }
        let checksum = if transaction.end_crc == 0 { Checksum::None } else { Checksum::Crc32 };
        let mut read = false;
        let events = events(&transaction.events).map_while(Result::ok);
        for event in events.filter(|event| event.header.kind == EventKind::QUERY) {
            if let Ok(query) = event.body(checksum).and_then(QueryEvent::decode) {
                read |= self.add(query.text);
            }
        }
        // Compressed, or in an earlier chunk.
        self.unknown |= !read;
    }

    /// Adds a statement if it may be DDL, and says whether it did.
    pub fn add(&mut self, statement: &[u8]) -> bool {
        const DDL: [&str; 9] = [
            "create", "alter", "rename", "drop", "grant", "truncate", "optimize", "analyze",
            "flush",
        ];
        let is_ddl = words(statement).any(|word| DDL.contains(&word.as_str()));
        if is_ddl {
            self.words.extend(words(statement));
        }
        is_ddl
    }

    pub fn may_change(&self, object: &Object) -> bool {
        let named = |name: &str| !self.words.is_empty() && has_words(&self.words, name);
        let whole = |schema: &str| named(schema) && (named("database") || named("schema"));
        self.unknown
            || match object {
                Object::Schema(name) => whole(name),
                Object::Table(schema, name) => named(name) || named("drop") && whole(schema),
                Object::Account(user, _) => named(user) || named("current_user"),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ddl_that_names_an_object_explains_its_absence() {
        let table = Object::Table("shop".into(), "Order lines".into());
        let account = Object::Account("app".into(), "%".into());
        for (statement, object, changes) in [
            ("CREATE TABLE `order lines` (id INT)", &table, true),
            ("/* tool */ RENAME TABLE a TO shop.`Order lines`", &table, true),
            ("drop schema shop", &table, true),
            ("CREATE DATABASE IF NOT EXISTS shop", &table, false),
            ("DROP TABLE shop.other", &table, false),
            ("SELECT * FROM `Order lines`", &table, false),
            ("GRANT ALL ON *.* TO app", &account, true),
            ("CREATE USER app2", &account, false),
        ] {
            let mut ddl = Ddl::default();
            ddl.add(statement.as_bytes());
            assert_eq!(ddl.may_change(object), changes, "{statement}");
        }
    }
}
