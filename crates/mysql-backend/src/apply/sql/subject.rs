//! Which tables a logged statement is about, for the change feed's table filter and `ddl::scope`. [pure]

use super::statement::{DEFINING, Name, Statement};

const TABLE: [&str; 4] = ["TABLE", "TABLES", "VIEW", "SEQUENCE"];
const PROGRAM: [&str; 6] = ["PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "LIBRARY", "TRIGGER"];
const INDEX: [&str; 5] = ["INDEX", "UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"];
/// Verbs with a list of tables.
const LISTING: [&str; 6] = ["DROP", "RENAME", "ANALYZE", "OPTIMIZE", "REPAIR", "FLUSH"];

impl Statement<'_> {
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
