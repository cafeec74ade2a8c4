//! Checks an external source: which server is at its address, and whether that server takes writes.

use super::error::MOVED;
use super::{Error, Flavor, Session, Variables, native, text};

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
