//! Cursors that a read-only transaction has opened on a replica. They outlive the transaction.

use plimsoll_mysql::protocol::server::command::Command;

use crate::mysql::backend::ConnectionNumber;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::Failure;
use crate::mysql::session::{Session, Stopped};

/// `SERVER_STATUS_LAST_ROW_SENT`
const LAST_ROW_SENT: u16 = 0x0080;

impl Session {
    /// After a statement has run on a replica.
    pub fn note_cursor(&mut self, context: &CommandContext, outcome: &Outcome) {
        let (Some(id), Some(execution)) = (context.statement, context.execution) else { return };
        let (id, statements) = (self.statements.meant(id), &mut self.statements);
        self.read_only.cursors.retain(|known| *known != id && statements.get(*known, "").is_ok());
        if execution.has_cursor && outcome.failed.is_none() {
            self.read_only.cursors.push(id);
        }
    }

    /// Whether rows may still be fetched from this replica connection.
    pub fn has_cursor_at(&mut self, connection: ConnectionNumber) -> bool {
        let statements = &mut self.statements;
        let is_there = |id: &u32| statements.get(*id, "").is_ok_and(|s| s.at == Some(connection));
        self.read_only.cursors.iter().any(is_there)
    }

    /// Runs `COM_STMT_FETCH` or `COM_STMT_RESET` if the statement last ran on a replica. `false`: it did not.
    pub async fn at_cursor(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        closes: bool,
    ) -> Result<bool, Stopped> {
        let source = self.source_connection.as_ref().map(|(_, number)| *number);
        let there = self.backends.iter().find(|backend| Some(backend.number) == context.only_at);
        let Some(there) = there.filter(|there| Some(there.number) != source) else {
            return Ok(false);
        };
        let replica = there.target.clone();
        let server = replica.name.to_string();
        let outcome = match self.send_command(&replica, command, context).await {
            Ok(outcome) => outcome,
            Err(Failure::Refused(stop)) => self.pass_refusal(&stop),
            Err(Failure::NotRun(source) | Failure::Unprepared(source)) => {
                return Err(Error::Server { server, source }.into());
            }
            Err(Failure::Lost { next: Some(next), .. }) => {
                self.forget(&replica);
                return Err(Stopped::WithError(Error::Uncertain { server }, Some(next)));
            }
            Err(Failure::Client | Failure::Lost { .. }) => return Err(Stopped::Gone),
        };
        if closes || outcome.status.is_some_and(|status| status.0 & LAST_ROW_SENT != 0) {
            self.read_only.cursors.retain(|id| Some(*id) != context.statement);
        }
        Ok(true)
    }
}
