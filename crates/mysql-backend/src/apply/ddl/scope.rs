//! Which definitions show whether a statement has run. Pure.
//!
//! A statement has a scope only if repeating it is harmless whenever it leaves those definitions as they were. So
//! TRUNCATE has one, and a RENAME that swaps two equal tables has none. For [`may_leave_no_trace`], nothing helps.
//!
//! An intent outlives an upgrade: a change to a statement's scope needs a new prefix in `fingerprint`.

use std::collections::BTreeSet;

use crate::apply::sql::statement::{DATABASE, DEFINING, Name, Statement};

const PROGRAMS: [&str; 5] = ["PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "TRIGGER"];
/// With any of these, the statement changes what SHOW CREATE does not show.
const UNSHOWN: [[&str; 2]; 3] =
    [["EXCHANGE", "PARTITION"], ["IMPORT", "TABLESPACE"], ["DISCARD", "TABLESPACE"]];

#[derive(Debug, PartialEq, Eq)]
pub(in crate::apply) enum Scope {
    /// The whole grant tables.
    GrantTables,
    /// The rows of these accounts. Only a REVOKE needs their `privileges`: a repeated GRANT changes nothing.
    Accounts { names: Vec<AccountName>, privileges: bool },
    /// Objects of one kind, as SHOW CREATE calls it.
    Objects(&'static str, Vec<Name>),
    /// The event's database, which is the statement's object.
    Database,
}

/// An account or a role.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::apply) struct AccountName {
    pub user: String,
    pub host: Option<String>,
}

impl Scope {
    /// `database` is the default one. `None`: only the whole catalog can tell.
    pub fn of(statement: &Statement<'_>, database: &[u8]) -> Option<Scope> {
        if statement.changes_rows() {
            return None;
        }
        if statement.is_about_accounts() || statement.does(&DEFINING, &["SERVER"]) {
            let privileges = statement.is(statement.verb, &["REVOKE"]);
            let named = accounts(statement).map(|names| Scope::Accounts { names, privileges });
            return Some(named.unwrap_or(Scope::GrantTables));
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

/// The accounts that a statement changes, and perhaps some roles that it only mentions. `None` if the text does not
/// tell, and for RENAME USER, which can swap two accounts.
fn accounts(statement: &Statement<'_>) -> Option<Vec<AccountName>> {
    let first = if statement.does(&DEFINING, &["USER", "ROLE"]) {
        statement.object_name().at.start
    } else if statement.is(statement.verb, &["GRANT", "REVOKE", "SET"]) {
        let before = ["TO", "FROM", "FOR"];
        let before =
            if statement.is(statement.verb, &["SET"]) { &before[..] } else { &before[..2] };
        statement.find(statement.verb, before)? + 1
    } else {
        return None;
    };
    let others =
        (first..statement.len()).filter(|&at| statement.is_symbol(at, b',')).map(|at| at + 1);
    std::iter::once(first).chain(others).map(|at| account(statement, at)).collect()
}

fn account(statement: &Statement<'_>, at: usize) -> Option<AccountName> {
    if statement.is(at, &["CURRENT_USER", "CURRENT_ROLE", "SESSION_USER", "USER", "PUBLIC"]) {
        return None;
    }
    // MySQL's grant tables do not all store other characters in the same way.
    let ascii = |name: Vec<u8>| String::from_utf8(name).ok().filter(|name| name.is_ascii());
    let user = ascii(statement.value(at))?;
    if !statement.is_symbol(at + 1, b'@') {
        return Some(AccountName { user, host: None });
    }
    // Without quotes, a host such as 10.0.0.1 is several tokens.
    let rest = statement.sql.get(statement.span(at + 1..at + 2).end..)?;
    let bare = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"._$".contains(byte));
    let (bare, after) = rest.split_at(bare.count());
    let host = match after.first() {
        Some(b'\'' | b'"' | b'`') if bare.is_empty() => statement.value(at + 2),
        Some(byte) if !byte.is_ascii() => return None,
        _ => bare.to_vec(),
    };
    Some(AccountName { user, host: Some(ascii(host)?) })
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
    use crate::apply::sql::statement::tests::read;

    fn scope(sql: &str) -> String {
        match Scope::of(&read(sql), b"d") {
            Some(Scope::Objects(kind, names)) => names.iter().fold(kind.to_owned(), |text, one| {
                let database = one.database.as_deref().unwrap_or(b"d");
                format!("{text} {}.{}", database.escape_ascii(), one.name.escape_ascii())
            }),
            Some(Scope::Accounts { names, privileges }) => {
                let kind = if privileges { "privileges" } else { "accounts" };
                names.iter().fold(kind.to_owned(), |text, one| {
                    format!("{text} {}@{}", one.user, one.host.as_deref().unwrap_or("?"))
                })
            }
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
            ("CREATE USER IF NOT EXISTS a IDENTIFIED BY 'x,y', 'b c'@'%'", "accounts a@? b c@%"),
            ("DROP USER a@10.0.0.1,`b`@db.example", "accounts a@10.0.0.1 b@db.example"),
            ("GRANT SELECT (a, b), INSERT ON d.to TO u@h WITH GRANT OPTION", "accounts u@h"),
            ("REVOKE ADMIN OPTION FOR r FROM u, v", "privileges u@? v@?"),
            ("SET PASSWORD FOR 'u'@'h'='*00'", "accounts u@h"),
            ("SET DEFAULT ROLE r, s TO u", "accounts u@?"),
            ("REVOKE SELECT ON d.* FROM u, CURRENT_USER", "Some(GrantTables)"),
            ("DROP USER 'né'", "Some(GrantTables)"),
            ("SET PASSWORD = 'x'", "Some(GrantTables)"),
            ("RENAME USER a TO b", "Some(GrantTables)"),
            ("DROP SERVER s", "Some(GrantTables)"),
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
