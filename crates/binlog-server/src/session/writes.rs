//! A write runs only at the source, and gets its OK only when the quorum has it.
//!
//! A replica's `read_only` does not stop a privileged account. So the port refuses what may write, and keeps the
//! session read-only, which stops the writes that a statement's text does not show.

use std::io;

use plimsoll_mysql::server::text;

use super::Session;
use super::effect::Effect;
use crate::error::Error;
use crate::member::Role;

#[derive(Debug, Default)]
pub struct Writes {
    /// The port has made the session read-only, and the client cannot have undone that.
    is_read_only: bool,
    /// The current command, or the open transaction, may have written.
    is_unconfirmed: bool,
    /// `Write` once the session has prepared anything but a read.
    pub prepared: Effect,
}

impl Session<'_> {
    /// Before each command that prepares or runs SQL.
    pub(super) async fn admit(&mut self, effect: Effect) -> Result<(), Error> {
        let (is_source, status) = (self.is_source(), self.backend.status);
        if !is_source && status.in_transaction() && !status.in_read_only_transaction() {
            // It began at a former source, and must not commit.
            return Err(disconnect());
        }
        self.set_read_only(!is_source && effect != Effect::LocksTables).await?;
        match effect {
            Effect::Read | Effect::LocksTables => {}
            Effect::SetsAccessMode => self.writes.is_read_only = false,
            Effect::Write if !is_source => return Err(Error::ReadOnly),
            Effect::Write => {
                let rows =
                    self.backend.rows("SELECT CAST(@@sql_log_bin + 0 AS BINARY) LIMIT 1").await?;
                if rows.first().is_none_or(|row| text(row, 0) != "1") {
                    return Err(Error::Unsupported("writes while sql_log_bin is off"));
                }
                self.writes.is_unconfirmed = true;
            }
        }
        Ok(())
    }

    /// After each command, before the end of its answer is sent. An error closes the connection, which tells the
    /// client that the outcome is unknown.
    pub(super) async fn confirm(&mut self) -> Result<(), Error> {
        if self.writes.is_unconfirmed
            && !(self.server.member.logged().await.is_ok() && self.is_source())
        {
            return Err(disconnect());
        }
        self.writes.is_unconfirmed &= self.backend.status.in_transaction();
        Ok(())
    }

    /// Applies from the next transaction on.
    pub(super) async fn set_read_only(&mut self, is_read_only: bool) -> Result<(), Error> {
        if self.writes.is_read_only != is_read_only {
            let mode = if is_read_only { "ONLY" } else { "WRITE" };
            self.backend.rows(&format!("SET SESSION TRANSACTION READ {mode}")).await?;
            self.writes.is_read_only = is_read_only;
        }
        Ok(())
    }

    fn is_source(&self) -> bool {
        self.server.member.role() == Ok(Role::Source)
    }
}

fn disconnect() -> Error {
    Error::Closed(io::ErrorKind::ConnectionAborted.into())
}
