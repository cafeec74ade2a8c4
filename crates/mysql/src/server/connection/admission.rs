//! What a session refuses: an unsupported server version, and SQL that may change an external source (I31). Pure.

use crate::lexer::{Lexer, Token};
use crate::server::error::{REFUSED, UNSUPPORTED};
use crate::server::version::{Support, numbers, support};
use crate::server::{Error, Flavor};
use crate::sql::Cursor;

/// KILL is only ever sent for our own sessions.
const READING: [&str; 9] =
    ["SELECT", "SHOW", "SET", "START", "SAVEPOINT", "ROLLBACK", "COMMIT", "DO", "KILL"];
/// What a SET or START must not contain.
const LASTING: [&str; 6] = ["GLOBAL", "PERSIST", "PERSIST_ONLY", "PASSWORD", "WRITE", "FOR"];
/// After this, GLOBAL names a variable that is only read.
const BEFORE_VALUE: [Token<'_>; 3] =
    [Token::Symbol(b'='), Token::Symbol(b'@'), Token::Symbol(b'@')];

/// Every session calls this before it is handed out, so a refused server is never changed.
pub(super) fn admit_version(flavor: Flavor, version: &str, external: bool) -> Result<(), Error> {
    match support(flavor, version) {
        Support::Refused
            if external && flavor == Flavor::Mysql && is_mysql_5_7_or_later(version) =>
        {
            Ok(())
        }
        Support::Refused => Err(Error::Answer {
            what: UNSUPPORTED,
            found: format!("{flavor} {}", version.escape_debug()),
        }),
        Support::Supported | Support::Untested => Ok(()),
    }
}

fn is_mysql_5_7_or_later(version: &str) -> bool {
    numbers(version) >= Some((5, 7, 0))
}

/// Refuses SQL that may change the server. The session is read-only too, but that would allow SET GLOBAL.
pub(super) fn admit_statement(sql: &[u8]) -> Result<(), Error> {
    let mut sql = Cursor::new(Lexer::logged(sql));
    while sql.begin_statement() {
        sql.skip_prefix();
        // MariaDB's anonymous block. Each statement in it is checked like any other.
        sql.eat("BEGIN NOT ATOMIC");
        let statement: Vec<Token<'_>> = sql.statement().collect();
        let only_reads = match &statement[..] {
            [] | [Token::Symbol(b'('), ..] => true,
            [only] if only.is("END") => true,
            [first, _, third, fourth, ..] if first.is("DECLARE") => {
                third.is("TYPE") && fourth.is("OF")
            }
            [first, second] if first.is("XA") => second.is("RECOVER"),
            [first, second, ..] if first.is("START") && !second.is("TRANSACTION") => false,
            [first, ..] if first.is_any(&["SET", "START"]) => {
                let is_read = |at: usize| statement[..at].ends_with(&BEFORE_VALUE);
                !statement.iter().enumerate().any(|(at, it)| it.is_any(&LASTING) && !is_read(at))
            }
            [first, ..] => first.is_any(&READING),
        };
        if !only_reads {
            // The rest may hold a password.
            let words = statement.iter().take(2).filter_map(|token| match token {
                Token::Word(word) => Some(String::from_utf8_lossy(word)),
                _ => None,
            });
            return Err(Error::Answer {
                what: REFUSED,
                found: words.collect::<Vec<_>>().join(" "),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::connection::session_state;

    #[test]
    fn only_statements_that_change_nothing_are_sent() {
        for sql in [
            &session_state::variables(),
            "ROLLBACK;START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
            "SELECT @@GLOBAL.read_only, 'a;DROP TABLE t' FROM `;SET GLOBAL`;XA RECOVER",
            "SET SESSION lock_wait_timeout=1;",
            "SET time_zone=@@GLOBAL.time_zone",
            "SET STATEMENT lock_wait_timeout=0 FOR SELECT 1 FROM t",
            "BEGIN NOT ATOMIC DECLARE v TYPE OF d.t.c DEFAULT 1;SELECT v;END",
        ] {
            assert!(admit_statement(sql.as_bytes()).is_ok(), "{sql}");
        }
        for sql in [
            "SELECT 1; set global read_only=0",
            "SET @@global.read_only=0",
            "SET PERSIST x=1",
            "SET time_zone=@@GLOBAL.time_zone, @@GLOBAL.read_only=0",
            "SET SESSION TRANSACTION READ WRITE",
            "/* x */ FLUSH BINARY LOGS",
            "START REPLICA",
            "START TRANSACTION READ WRITE",
            "SET STATEMENT lock_wait_timeout=1 FOR FLUSH TABLES",
            "SET STATEMENT sql_mode=SUBSTRING('' FROM 1 FOR (1)) FOR FLUSH TABLES",
            "XA ROLLBACK 'a'",
            "LOCK TABLES t READ",
            "BEGIN NOT ATOMIC SET GLOBAL read_only=0;END",
            "BEGIN NOT ATOMIC DECLARE v TYPE OF d.t.c;FLUSH TABLES;END",
            "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR SQLEXCEPTION FLUSH TABLES;SELECT 1;END",
            "ALTER USER u IDENTIFIED BY 'hunter2'",
        ] {
            let error = admit_statement(sql.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("external") && !error.contains("hunter2"), "{sql}: {error}");
        }
    }
}
