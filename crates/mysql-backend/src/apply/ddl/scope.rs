//! Which definitions show whether a statement has run. Pure.
//!
//! A statement has a scope only if repeating it is harmless whenever it leaves those definitions as they were. So
//! TRUNCATE has one, and a RENAME that swaps two equal tables has none. For [`may_leave_no_trace`], nothing helps.
//!
//! An intent outlives an upgrade: a change to a statement's scope needs a new prefix in `fingerprint`.

use std::collections::BTreeSet;

use crate::apply::statement::{DATABASE, DEFINING, Name, Statement};

const PROGRAMS: [&str; 5] = ["PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "TRIGGER"];
/// With any of these, the statement changes what SHOW CREATE does not show.
const UNSHOWN: [[&str; 2]; 3] =
    [["EXCHANGE", "PARTITION"], ["IMPORT", "TABLESPACE"], ["DISCARD", "TABLESPACE"]];

#[derive(Debug, PartialEq, Eq)]
pub(in crate::apply) enum Scope {
    /// The grant tables.
    Accounts,
    /// Objects of one kind, as SHOW CREATE calls it.
    Objects(&'static str, Vec<Name>),
    /// The event's database, which is the statement's object.
    Database,
}

impl Scope {
    /// `database` is the default one. `None`: only the whole catalog can tell.
    pub fn of(statement: &Statement<'_>, database: &[u8]) -> Option<Scope> {
        if statement.changes_rows() {
            return None;
        }
        if statement.is_about_accounts() || statement.does(&DEFINING, &["SERVER"]) {
            return Some(Scope::Accounts);
        }
        if statement.does(&DEFINING, &DATABASE) {
            return Some(Scope::Database);
        }
        if let Some(kind) = PROGRAMS.into_iter().find(|kind| statement.does(&DEFINING, &[kind])) {
            let kind = if statement.are(statement.object, &["PACKAGE", "BODY"]) {
                "PACKAGE BODY"
            } else {
                kind
            };
            let mut name = statement.object_name();
            // A trigger is in its table's database.
            name.database = name.database.or_else(|| statement.subjects()?.pop()?.database);
            return Some(Scope::Objects(kind, vec![name]));
        }
        let tables = statement.subjects()?;
        let alters = statement.does(&["ALTER"], &["TABLE"]);
        let is_unshown = |at| {
            let partition =
                statement.is(at, &["IMPORT", "DISCARD"]) && statement.is(at + 1, &["PARTITION"]);
            partition || UNSHOWN.iter().any(|words| statement.are(at, words))
        };
        let is_hidden = alters && (statement.object..statement.len()).any(is_unshown)
            || statement.is(statement.verb, &["RENAME"]) && keeps_all_names(&tables, database);
        (!is_hidden).then_some(Scope::Objects("TABLE", tables))
    }
}

/// Equal for any two names that a server may take for the same, in any character set.
fn folded(name: &[u8]) -> Vec<u8> {
    name.iter().take_while(|byte| byte.is_ascii()).map(u8::to_ascii_lowercase).collect()
}

/// A name that occurs an odd number of times appears or disappears.
fn keeps_all_names(tables: &[Name], database: &[u8]) -> bool {
    let mut odd = BTreeSet::new();
    for table in tables {
        let key = (folded(table.database.as_deref().unwrap_or(database)), folded(&table.name));
        if !odd.remove(&key) {
            odd.insert(key);
        }
    }
    odd.is_empty()
}

/// Whether it may move values between columns and keep the definition, as in `DROP a, CHANGE b a INT, ADD b INT`. That
/// is instant, so InnoDB's table id stays too.
pub(in crate::apply) fn may_leave_no_trace(statement: &Statement<'_>) -> bool {
    statement.does(&["ALTER"], &["TABLE"])
        && (statement.object..statement.len()).any(|at| reuses_names(statement, at))
}

/// Whether the clause at `at` renames a column to another's name, while its own name occurs again.
fn reuses_names(statement: &Statement<'_>, at: usize) -> bool {
    let changes = statement.is_reserved(at, &["CHANGE"]);
    if !changes && !statement.are(at, &["RENAME", "COLUMN"]) {
        return false;
    }
    let old = (at + 1..statement.len())
        .find(|&at| !statement.is(at, &["COLUMN", "IF", "EXISTS"]))
        .unwrap_or(at);
    // MariaDB allows `table.column` here.
    if statement.is_symbol(old, b'.') || statement.is_symbol(old + 1, b'.') {
        return true;
    }
    let new = old + if changes { 1 } else { 2 };
    let repeats = |token: usize| {
        let name = folded(&statement.value(token));
        let others = (statement.object_name().at.end..statement.len())
            .filter(move |at| ![old, new].contains(at));
        others.filter(move |&at| folded(&statement.value(at)) == name)
    };
    statement.value(old) != statement.value(new)
        && repeats(old).next().is_some()
        && repeats(new).any(|at| statement.is(at - 1, &["DROP", "CHANGE", "COLUMN", "EXISTS"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::statement::tests::read;

    fn scope(sql: &str) -> String {
        match Scope::of(&read(sql), b"d") {
            Some(Scope::Objects(kind, names)) => names.iter().fold(kind.to_owned(), |text, one| {
                let database = one.database.as_deref().unwrap_or(b"d");
                format!("{text} {}.{}", database.escape_ascii(), one.name.escape_ascii())
            }),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn ordinary_statements_concern_only_their_objects() {
        for (sql, expected) in [
            ("ALTER TABLE s.t ADD exchange INT, CHANGE a a BIGINT, ADD KEY (a)", "TABLE s.t"),
            ("ALTER TABLE a RENAME COLUMN a TO b", "TABLE d.a"),
            ("CREATE UNIQUE INDEX i ON t (a)", "TABLE d.t"),
            ("TRUNCATE t", "TABLE d.t"),
            ("DROP TABLE IF EXISTS a, s.b", "TABLE s.b d.a"),
            ("RENAME TABLE t TO old, new TO t", "TABLE d.old d.new d.t d.t"),
            ("CREATE DEFINER=a@b TRIGGER g BEFORE INSERT ON s.t FOR EACH ROW DO 1", "TRIGGER s.g"),
            ("DROP TRIGGER IF EXISTS g", "TRIGGER d.g"),
            ("DROP PACKAGE BODY s.p", "PACKAGE BODY s.p"),
            ("DROP SCHEMA s", "Some(Database)"),
            ("RENAME USER a TO b", "Some(Accounts)"),
        ] {
            assert_eq!(scope(sql), expected, "{sql}");
        }
    }

    #[test]
    fn only_a_rotation_of_column_names_leaves_no_trace() {
        for (clauses, expected) in [
            ("DROP a, CHANGE COLUMN b a INT, ADD `B` INT", true),
            ("RENAME COLUMN a TO b, CHANGE b a INT FIRST", true),
            ("DROP a, RENAME COLUMN b TO a", false),
            ("CHANGE a b INT, ADD a INT AFTER b", false),
            ("CHANGE a a INT, ALTER COLUMN a DROP DEFAULT", false),
        ] {
            assert_eq!(
                may_leave_no_trace(&read(&format!("ALTER TABLE t {clauses}"))),
                expected,
                "{clauses}"
            );
        }
    }

    #[test]
    fn what_can_change_rows_and_keep_the_definitions_has_no_scope() {
        for sql in [
            "RENAME TABLE a TO tmp, d.b TO A, tmp TO b",
            "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u",
            "ALTER TABLE t IMPORT PARTITION p TABLESPACE",
            "CREATE OR REPLACE TABLE t SELECT f()",
            "CREATE TABLESPACE s",
        ] {
            assert_eq!(scope(sql), "None", "{sql}");
        }
    }
}
