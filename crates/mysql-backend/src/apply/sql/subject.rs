//! Which tables or database a logged statement is about. Pure.

use super::statement::{DATABASE, DEFINING, Name, Statement};
use crate::catalog::TableName;

const TABLE: [&str; 4] = ["TABLE", "TABLES", "VIEW", "SEQUENCE"];
const PROGRAM: [&str; 6] = ["PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "LIBRARY", "TRIGGER"];
const INDEX: [&str; 5] = ["INDEX", "UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"];
/// Verbs with a list of tables.
const LISTING: [&str; 6] = ["DROP", "RENAME", "ANALYZE", "OPTIMIZE", "REPAIR", "FLUSH"];

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Name {
    pub(crate) fn qualified(&self, default_database: &str) -> TableName {
        let database = self.database.as_deref();
        (text(database.unwrap_or(default_database.as_bytes())), text(&self.name))
    }
}

impl Statement<'_> {
    /// Those that are known, in the statement's order.
    pub(crate) fn tables(&self, default_database: &str) -> Vec<TableName> {
        let mut names = self.subjects().unwrap_or_default();
        names.retain(|name| !name.name.is_empty());
        names.sort_by_key(|name| name.at.start);
        names.iter().map(|name| name.qualified(default_database)).collect()
    }

    /// For DDL of a database.
    pub(crate) fn database(&self, default_database: &str) -> Option<String> {
        let at = self.object + 1;
        let is_unnamed = self.is(at, &["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"])
            || self.are(at, &["READ", "ONLY"])
            || self.is(at, &["COMMENT", "ENCRYPTION"]) && (at + 2..=at + 3).contains(&self.len());
        let name =
            if is_unnamed { default_database.to_owned() } else { text(&self.object_name().name) };
        self.does(&DEFINING, &DATABASE).then_some(name)
    }

    pub(crate) fn drops_database(&self) -> bool {
        self.does(&["DROP"], &DATABASE)
            || self.does(&["CREATE"], &DATABASE) && self.has_modifier("REPLACE")
    }

    /// The table after LIKE in a CREATE TABLE that is not temporary.
    pub(crate) fn model(&self) -> Option<Name> {
        let body = self.object_name().at.end;
        let at = body + usize::from(self.is_symbol(body, b'('));
        let creates = self.does(&["CREATE"], &["TABLE"]) && !self.has_modifier("TEMPORARY");
        (creates && self.is(at, &["LIKE"])).then(|| self.name(at + 1))
    }

    /// Whether it may concern a table that `wanted` accepts. That gets the database, if the statement names it, and the
    /// table, which is empty for a stored program. True for databases, tablespaces, DML and unknown statements.
    pub(crate) fn concerns(&self, wanted: impl Fn(Option<&[u8]>, &[u8]) -> bool) -> bool {
        let is_wanted = |name: &Name| wanted(name.database.as_deref(), &name.name);
        self.changes_rows() || self.subjects().is_none_or(|names| names.iter().any(is_wanted))
    }

    /// `None` if they are not known.
    pub(crate) fn subjects(&self) -> Option<Vec<Name>> {
        let after = |at: usize| self.name(at + 1);
        if self.is_about_accounts() || self.does(&DEFINING, &["SERVER"]) {
            return Some(Vec::new());
        }
        if self.does(&["CREATE"], &["TRIGGER"]) || self.does(&DEFINING, &INDEX) {
            let mut table = after(self.find(self.object, &["ON"])?);
            table.database = table.database.or(self.object_name().database);
            return Some(vec![table]);
        }
        // DROP TRIGGER does not name its table.
        if self.does(&DEFINING, &PROGRAM) && !self.is(self.object, &["TRIGGER"]) {
            return Some(vec![Name { name: Vec::new(), ..self.object_name() }]);
        }
        if !self.is(self.object, &TABLE) {
            return match self.is(self.verb, &["TRUNCATE"]) {
                true => Some(vec![after(self.verb)]),
                false => self.is(self.verb, &["FLUSH"]).then(Vec::new),
            };
        }
        let precedes_table = |&at: &usize| match self.is(self.verb, &LISTING) {
            true => self.is_symbol(at, b',') || self.is_reserved(at, &["TO"]),
            false => self.is(self.verb, &["ALTER"]) && self.precedes_second_table(at),
        };
        let others = (self.object + 1..self.len()).filter(precedes_table).map(after);
        Some(others.chain([self.object_name()]).collect())
    }

    /// In ALTER TABLE: the new name, or the table that is exchanged with a partition.
    fn precedes_second_table(&self, at: usize) -> bool {
        let renames = |at| self.is_reserved(at, &["RENAME"]);
        self.is_reserved(at, &["TABLE"])
            || renames(at) && !self.is(at + 1, &["TO", "AS", "COLUMN", "INDEX", "KEY"])
            || renames(at - 1) && (self.is(at, &["TO", "AS"]) || self.is_symbol(at, b'='))
    }
}
