//! Keeps a session at an external source from changing it (I31), and reads that server's identity.

use crate::lexer::{Lexer, Token};
use crate::server::{Error, Flavor, Session, Variables, native, text};
use crate::sql::Cursor;

/// Marks the [`Error::Answer`] that refuses a statement.
pub(in crate::server) const REFUSED: &str = "a change of an external source";
/// Marks the one for a session that has reached another server.
pub(in crate::server) const MOVED: &str = "the identity of an external source";

/// KILL is only ever sent for our own sessions.
const READING: [&str; 9] =
    ["SELECT", "SHOW", "SET", "START", "SAVEPOINT", "ROLLBACK", "COMMIT", "DO", "KILL"];
/// What a SET or START must not contain.
const LASTING: [&str; 6] = ["GLOBAL", "PERSIST", "PERSIST_ONLY", "PASSWORD", "WRITE", "FOR"];

/// Refuses SQL that may change the server. The session is read-only too, but that would allow SET GLOBAL. [pure]
pub(in crate::server) fn admit(sql: &[u8]) -> Result<(), Error> {
    let mut sql = Cursor::new(Lexer::logged(sql));
    while sql.begin_statement() {
        sql.skip_prefix();
        let statement: Vec<Token<'_>> = sql.statement().collect();
        let only_reads = match &statement[..] {
            [] | [Token::Symbol(b'('), ..] => true,
            [first, second] if first.is("XA") => second.is("RECOVER"),
            [first, second, ..] if first.is("START") && !second.is("TRANSACTION") => false,
            [first, rest @ ..] if first.is_any(&["SET", "START"]) => {
                !rest.iter().any(|it| it.is_any(&LASTING))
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

/// MariaDB has no `server_uuid`, and we cannot store one.
pub(in crate::server) fn mariadb_uuid(server_id: u32) -> String {
    uuid::Uuid::from_u128(server_id.into()).to_string()
}

/// Fails if `session` is at an external source that is not the server `uuid`. Its address can move at any time.
pub async fn expect_server(session: &mut Session, uuid: &str) -> Result<(), Error> {
    if !session.is_external() {
        return Ok(());
    }
    match crate::server::identity(session).await?.uuid {
        found if found == uuid => Ok(()),
        found => Err(Error::Answer { what: MOVED, found }),
    }
}

/// Whether a server takes its clients' writes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writes {
    /// The variable that makes it read-only.
    pub read_only: Option<&'static str>,
    /// It applies another server's transactions.
    pub is_replica: bool,
    /// Those would be in its binlog.
    pub logs_replicated: bool,
    /// Its event scheduler is on.
    pub runs_events: bool,
}

impl Writes {
    /// Needs only REPLICATION CLIENT.
    pub async fn read(session: &mut Session) -> Result<Writes, Error> {
        let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
                   ('read_only','innodb_read_only','event_scheduler','log_slave_updates','log_replica_updates')";
        let variables: Variables =
            session.rows(sql).await?.iter().map(|row| (text(row, 0), text(row, 1))).collect();
        let is_replica = match session.flavor() {
            Flavor::Mariadb => {
                text(&session.row("SHOW GLOBAL STATUS LIKE 'Slaves_running'").await?, 1) != "0"
            }
            Flavor::Mysql => native(session).await?.iter().any(|channel| channel.applies),
        };
        Ok(Writes {
            read_only: ["read_only", "innodb_read_only"].into_iter().find(|it| variables.is_on(it)),
            is_replica,
            runs_events: variables.is_on("event_scheduler"),
            logs_replicated: variables.is_on("log_slave_updates")
                || variables.is_on("log_replica_updates"),
        })
    }

    /// Why its binlog does not have the changes of its tables.
    pub fn unlogged(self) -> Option<&'static str> {
        (self.is_replica && !self.logs_replicated).then_some(
            "the server is a replica without log_slave_updates, so its binlog lacks the changes: \
             switch that on, or use the address of its source",
        )
    }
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
            "SET STATEMENT lock_wait_timeout=0 FOR SELECT 1 FROM t",
        ] {
            assert!(admit(sql.as_bytes()).is_ok(), "{sql}");
        }
        for sql in [
            "SELECT 1; set global read_only=0",
            "SET @@global.read_only=0",
            "SET PERSIST x=1",
            "SET SESSION TRANSACTION READ WRITE",
            "/* x */ FLUSH BINARY LOGS",
            "START REPLICA",
            "START TRANSACTION READ WRITE",
            "SET STATEMENT lock_wait_timeout=1 FOR FLUSH TABLES",
            "SET STATEMENT sql_mode=SUBSTRING('' FROM 1 FOR (1)) FOR FLUSH TABLES",
            "XA ROLLBACK 'a'",
            "LOCK TABLES t READ",
            "ALTER USER u IDENTIFIED BY 'hunter2'",
        ] {
            let error = admit(sql.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("external") && !error.contains("hunter2"), "{sql}: {error}");
        }
    }
}
