//! Which tables a consumer wants.

use std::str::FromStr;

use plimsoll_mysql::changes::statement::unicode_session;
use plimsoll_mysql::changes::{Change, Table};

use super::pattern::Pattern;
use crate::apply::sql::statement::Statement;

/// A longer filter belongs in the consumer.
pub(super) const ENTRIES_MAX: usize = 1000;
/// The endings of the tables that gh-ost and pt-online-schema-change put beside the one that they alter.
const SHADOW_ENDINGS: [&str; 5] = ["_gho", "_ghc", "_del", "_new", "_old"];
/// Digits of the time that gh-ost can put into the old table's name.
const TIME_DIGITS: usize = 14;

/// `db.table`, with `,` between. In both names, `*` stands for any characters. Empty: all. The second list has the
/// tables that are left out all the same.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tables(pub(super) Vec<Entry>, pub(super) Vec<Entry>);

/// The table's name, and for a shadow table also those that its original can have.
pub fn original_names(table: &str) -> impl Iterator<Item = &str> {
    let inner =
        SHADOW_ENDINGS.iter().find_map(|ending| table.strip_prefix('_')?.strip_suffix(ending));
    let is_time =
        |text: &str| text.len() == TIME_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    let inner = inner.map(|inner| {
        inner.rsplit_once('_').filter(|(_, end)| is_time(end)).map_or(inner, |(name, _)| name)
    });
    // If a name is taken, pt-online-schema-change adds underscores.
    std::iter::once(table).chain(std::iter::successors(inner, |inner| inner.strip_prefix('_')))
}

/// One `db.table`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub database: Pattern,
    pub table: Pattern,
}

impl Entry {
    pub fn parse(text: &str) -> Option<Entry> {
        let (database, table) = text.split_once('.')?;
        Some(Entry { database: Pattern::new(database)?, table: Pattern::new(table)? })
    }

    pub fn matches(&self, database: &str, table: &str) -> bool {
        self.database.matches(database) && self.table.matches(table)
    }

    pub(crate) fn matches_in_any_case(&self, database: &str, table: &str) -> bool {
        self.database.matches_in_any_case(database) && self.table.matches_in_any_case(table)
    }

    /// Whether the table has the name of a matching one with a prefix or suffix, such as `_orders_new`.
    pub fn is_within(&self, database: &str, table: &str) -> bool {
        let name = self.table.as_str();
        let forms = [format!("*_{name}"), format!("{name}_*"), format!("*_{name}_*")];
        self.database.matches_in_any_case(database)
            && forms
                .iter()
                .filter_map(|form| Pattern::new(form))
                .any(|form| form.matches_in_any_case(table))
    }

    pub fn text(&self) -> String {
        format!("{}.{}", self.database.as_str(), self.table.as_str())
    }
}

/// An invalid table filter.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid table filter: use DATABASE.TABLE, where * stands for any characters, up to \
     1000 entries separated by commas"
)]
pub struct BadTables(String);

impl FromStr for Tables {
    type Err = BadTables;

    fn from_str(text: &str) -> Result<Tables, BadTables> {
        let one = |part: &str| Entry::parse(part).ok_or_else(|| BadTables(part.to_owned()));
        let all: Vec<_> =
            text.split(',').take(ENTRIES_MAX + 1).map(one).collect::<Result<_, _>>()?;
        if all.len() > ENTRIES_MAX {
            return Err(BadTables(format!("{} …", text.chars().take(80).collect::<String>())));
        }
        Ok(Tables(all, Vec::new()))
    }
}

impl Tables {
    /// Without these tables, and the shadow tables that have their rows.
    #[must_use]
    pub fn without(self, excluded: Tables) -> Tables {
        Tables(self.0, excluded.0)
    }

    pub(super) fn is_all(&self) -> bool {
        self.0.is_empty() && self.1.is_empty()
    }

    fn excludes(&self, database: &str, table: &str) -> bool {
        self.1.iter().any(|entry| original_names(table).any(|name| entry.matches(database, name)))
    }

    /// Names are case-sensitive.
    pub fn wants(&self, table: &Table) -> bool {
        self.wants_name(&table.database, &table.name)
    }

    pub(super) fn wants_change(&self, change: &Change) -> bool {
        match change {
            _ if self.is_all() => true,
            Change::Row(row) => self.wants(&row.table),
            Change::Statement { database, text, event } => {
                let (session, flavor) = unicode_session(event);
                self.wants_statement(&Statement::new(text.as_bytes(), &session, flavor), database)
            }
        }
    }

    /// With `lower_case_table_names`, a statement may spell a name in any case.
    fn wants_statement(&self, statement: &Statement<'_>, default_database: &str) -> bool {
        statement.concerns(|database, table| {
            let database = String::from_utf8_lossy(database.unwrap_or(default_database.as_bytes()));
            let table = String::from_utf8_lossy(table);
            let is_named = |entry: &Entry| entry.matches_in_any_case(&database, &table);
            (self.0.is_empty() || self.0.iter().any(is_named)) && !self.excludes(&database, &table)
        })
    }

    /// As [`Tables::wants`].
    pub fn wants_name(&self, database: &str, table: &str) -> bool {
        (self.0.is_empty() || self.0.iter().any(|entry| entry.matches(database, table)))
            && !self.excludes(database, table)
    }

    /// Whether any table of the database may be wanted.
    pub(super) fn wants_database(&self, database: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|entry| entry.database.matches(database))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::binlog::StatusVars;
    use plimsoll_mysql::server::Flavor;

    use super::*;

    #[test]
    fn statements_follow_their_tables() {
        let tables: Tables = "d.t,whole.*".parse().unwrap();
        let wants = |sql: &str| {
            tables.wants_statement(
                &Statement::new(sql.as_bytes(), &StatusVars::default(), Flavor::Mariadb),
                "d",
            )
        };
        for pattern in [
            "CREATE OR REPLACE TABLE ? (t INT, FOREIGN KEY (t) REFERENCES t (a))",
            "ALTER TABLE IF EXISTS ? RENAME COLUMN a TO t",
            "ALTER TABLE x ADD t INT, RENAME TO ?",
            "ALTER TABLE x RENAME ?",
            "ALTER TABLE x EXCHANGE PARTITION t WITH TABLE ?",
            "RENAME TABLE a TO b, c TO ?",
            "DROP TABLE IF EXISTS a, ? /* generated by server */",
            "SET STATEMENT lock_wait_timeout=1 FOR TRUNCATE ?",
            "TRUNCATE TABLE ?",
            "OPTIMIZE TABLE a, ?",
            "CREATE UNIQUE INDEX t ON ? (t)",
            "CREATE DEFINER=u@h TRIGGER t AFTER INSERT ON ? FOR EACH ROW DELETE FROM t",
        ] {
            for (name, wanted) in
                [("t", true), ("`D`.T", true), ("whole.x", true), ("u", false), ("e.t", false)]
            {
                assert_eq!(wants(&pattern.replace('?', name)), wanted, "{pattern} with {name}");
            }
        }
        for sql in ["DROP DATABASE d", "UPDATE u SET a = 1", "DROP FUNCTION whole.f", "SAVEPOINT a"]
        {
            assert!(wants(sql), "{sql}");
        }
        for sql in ["GRANT ALL ON d.t TO t", "DROP SERVER t", "DROP FUNCTION t", "FLUSH PRIVILEGES"]
        {
            assert!(!wants(sql), "{sql}");
        }
    }

    #[test]
    fn lists() {
        let two: Tables = "a.b.c,d*.*".parse().unwrap();
        assert!(two.wants_name("a", "b.c") && two.wants_name("d1", "t"));
        assert!(!two.wants_name("a.b", "c") && !two.wants_name("D", "t"));
        for bad in ["", "a", ".b", "a.", "a.b,", "a.b,,c.d", &["a.b"; 1001].join(",")] {
            assert!(bad.parse::<Tables>().is_err(), "{bad}");
        }
    }
}
