//! The few changes to a statement's text that make an ordinary session run it as a native applier does. Pure.

use std::ops::Range;

use plimsoll_mysql::server::{Flavor, quote_name};

use crate::apply::sql::statement::{Granted, Statement};

const CURRENT: [&str; 2] = ["CURRENT_USER", "CURRENT_ROLE"];
/// What a DROP may remove one by one, or fail to find after a crash.
const DROPPED: [&str; 13] = [
    "TABLE",
    "TABLES",
    "VIEW",
    "DATABASE",
    "SCHEMA",
    "USER",
    "ROLE",
    "PROCEDURE",
    "FUNCTION",
    "SEQUENCE",
    "TRIGGER",
    "EVENT",
    "SERVER",
];

/// What to put into the text. Names are quoted, and in the statement's character set.
#[derive(Debug, Default)]
pub(crate) struct Rewrite {
    /// The account that ran the statement; see [`account`].
    pub invoker: Option<Vec<u8>>,
    /// The default database, if it does not exist and so cannot be selected.
    pub missing_database: Option<Vec<u8>>,
    /// Whether a DROP gets IF EXISTS.
    pub if_exists: bool,
}

/// Replaces these bytes of the text.
type Edit = (Range<usize>, Vec<u8>);

/// An event's invoker as SQL. On MariaDB one without a host is a role.
pub(crate) fn account((user, host): (&[u8], &[u8]), flavor: Flavor) -> Vec<u8> {
    match host.is_empty() && flavor == Flavor::Mariadb {
        true => quote_name(user),
        false => [quote_name(user), quote_name(host)].join(&b'@'),
    }
}

/// Whether it is a DROP that accepts IF EXISTS.
pub(crate) fn is_drop(statement: &Statement<'_>) -> bool {
    statement.does(&["DROP"], &DROPPED)
}

/// Tells the applier's statements from local writes in a replica's binlog.
pub const APPLIER_COMMENT: &str = "/* plimsoll applier */ ";

/// What to put before the text. When MariaDB's crash recovery completes one of these statements, it logs the text under
/// the server's own GTID, whatever `sql_log_bin` was.
pub(crate) fn comment(statement: &Statement<'_>) -> &'static str {
    let recovered = statement.does(&["ALTER"], &["TABLE"])
        || statement.does(&["CREATE", "DROP"], &["INDEX"])
        || statement.does(&["DROP"], &["TRIGGER"]);
    if recovered && statement.flavor == Flavor::Mariadb { APPLIER_COMMENT } else { "" }
}

impl Rewrite {
    /// The text to run.
    pub fn apply(&self, statement: &Statement<'_>) -> Vec<u8> {
        // Native appliers ignore SET STATEMENT: it may hold a time limit, and the event has the settings that matter.
        let mut edits: Vec<Edit> = erase(statement, 0..statement.verb).collect();
        if let Some(invoker) = &self.invoker {
            edits.extend(name_invoker(statement, invoker));
        }
        if let Some(database) = &self.missing_database
            && let Some(Granted::Privileges(object)) = statement.granted()
            && object.database.is_none()
        {
            let start = statement.span(object.at).start;
            edits.push((start..start, [b" ", &database[..], b"."].concat()));
        }
        if self.if_exists && is_drop(statement) && !statement.is(statement.object + 1, &["IF"]) {
            edits.push(after(statement, statement.object, b" IF EXISTS".to_vec()));
        }
        edits.sort_by_key(|(span, _)| (span.start, span.end));
        let (mut text, mut copied) = (Vec::new(), 0);
        for (span, new) in edits {
            text.extend_from_slice(statement.sql.get(copied..span.start).unwrap_or_default());
            text.extend(new);
            copied = span.end;
        }
        text.extend_from_slice(statement.sql.get(copied..).unwrap_or_default());
        text
    }
}

/// Token by token, because an executable comment may begin or end between them.
fn erase(statement: &Statement<'_>, tokens: Range<usize>) -> impl Iterator<Item = Edit> {
    tokens.map(|at| (statement.span(at..at + 1), Vec::new()))
}

fn after(statement: &Statement<'_>, token: usize, text: Vec<u8>) -> Edit {
    let end = statement.span(token..token + 1).end;
    (end..end, text)
}

/// MariaDB accepts and ignores IDENTIFIED in ALTER USER CURRENT_USER, but not for a named account. Returns the end of
/// such a clause at `start`, or `start`.
fn ignored_authentication_end(statement: &Statement<'_>, start: usize) -> usize {
    let alters = statement.flavor == Flavor::Mariadb && statement.does(&["ALTER"], &["USER"]);
    if !alters || !statement.is(start, &["IDENTIFIED"]) {
        return start;
    }
    let ends = |&at: &usize| {
        statement.is_symbol(at, b',')
            || statement.is(at, &["REQUIRE", "WITH", "ACCOUNT"])
            || statement.are(at, &["PASSWORD", "EXPIRE"])
    };
    (start + 2..statement.len()).find(ends).unwrap_or(statement.len())
}

/// Names the invoker wherever the statement means the current account, in words or by omission.
fn name_invoker(statement: &Statement<'_>, invoker: &[u8]) -> Vec<Edit> {
    // Elsewhere CURRENT_USER is an expression, which is evaluated when the object is used.
    let accounts = match statement.is_about_accounts() {
        true => statement.verb..statement.len(),
        false => statement.definer.clone().unwrap_or_default(),
    };
    let mut edits = Vec::new();
    let is_current =
        |&at: &usize| statement.is_reserved(at, &CURRENT) && !statement.is_symbol(at + 1, b'.');
    for at in accounts.filter(is_current) {
        edits.push((statement.span(at..at + 1), [b" ", invoker].concat()));
        let end = ignored_authentication_end(statement, statement.account_end(at));
        edits.extend(erase(statement, at + 1..end));
    }
    if statement.does(&["ALTER"], &["EVENT"]) && statement.definer.is_none() {
        edits.push(after(statement, statement.verb, [b" DEFINER=", invoker].concat()));
    }
    if statement.flavor == Flavor::Mariadb
        && statement.does(&["CREATE"], &["ROLE"])
        && statement.find(statement.object, &["WITH"]).is_none()
    {
        let last = statement.len().saturating_sub(1);
        edits.push(after(statement, last, [b" WITH ADMIN ", invoker].concat()));
    }
    edits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::sql::statement::tests::read;

    fn check(rewrite: &Rewrite, changed: &[(&str, &str)], unchanged: &[&str]) {
        let unchanged = unchanged.iter().map(|&sql| (sql, sql));
        for (sql, expected) in changed.iter().copied().chain(unchanged) {
            let text = String::from_utf8(rewrite.apply(&read(sql))).unwrap();
            assert_eq!(text.split_whitespace().collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn the_invoker_is_named() {
        let invoker = Some(account((b"u", b"h"), Flavor::Mariadb));
        check(
            &Rewrite { invoker, ..Rewrite::default() },
            &[
                ("alter event e disable", "alter DEFINER=`u`@`h` event e disable"),
                ("alter definer=current_user() event e", "alter definer= `u`@`h` event e"),
                ("create role admin -- x", "create role admin WITH ADMIN `u`@`h` -- x"),
                ("create role r with admin current_role", "create role r with admin `u`@`h`"),
                (
                    "grant all on d.current_user to current_user",
                    "grant all on d.current_user to `u`@`h`",
                ),
                ("rename user current_user ( ) to v", "rename user `u`@`h` to v"),
            ],
            &[
                "create view v as select current_user()",
                "alter definer=a@b event e do set @a = current_user",
                "create function f(role int) returns int return 1",
                "create table role (a int)",
                "drop user 'current_user', `current_user`, a@current_user",
            ],
        );
        assert_eq!(account((b"r", b""), Flavor::Mariadb), b"`r`");
    }

    #[test]
    fn a_drop_can_be_repeated() {
        check(
            &Rewrite { if_exists: true, ..Rewrite::default() },
            &[
                ("DROP TABLE `a`,`b` /* x */", "DROP TABLE IF EXISTS `a`,`b` /* x */"),
                ("drop database d", "drop database IF EXISTS d"),
                (
                    "DROP /*!40005 TEMPORARY */ TABLE a",
                    "DROP /*!40005 TEMPORARY */ TABLE IF EXISTS a",
                ),
            ],
            &[
                "DROP TABLE IF EXISTS a",
                "alter table a drop user",
                "DROP INDEX user ON t",
                "RENAME TABLE a TO b",
            ],
        );
    }

    #[test]
    fn set_statement_is_dropped_and_a_missing_database_is_named() {
        check(
            &Rewrite { missing_database: Some(b"`d`".to_vec()), ..Rewrite::default() },
            &[
                ("SET STATEMENT a='FOR' FOR TRUNCATE t", "TRUNCATE t"),
                ("/*M!100102 SET STATEMENT a=1 FOR */ TRUNCATE t", "/*M!100102 */ TRUNCATE t"),
                ("GRANT SELECT ON * TO u", "GRANT SELECT ON `d`.* TO u"),
            ],
            &["GRANT SELECT ON *.* TO u", "GRANT r TO u"],
        );
    }

    #[test]
    fn broken_texts_do_not_panic() {
        for sql in
            ["'", "`", "/*", "\"\\", "--", "DROP", "ALTER EVENT", "GRANT ON TO", "CREATE DEFINER"]
        {
            crate::apply::fuzz_statement(0, sql.as_bytes());
        }
    }
}
