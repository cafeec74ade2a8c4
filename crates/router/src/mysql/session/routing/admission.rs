//! Decides which of a session's commands wait for a switchover, and which can be sent again after a failover.

use plimsoll_mysql::protocol::server::command::{
    Command, QUERY, REFRESH, STMT_BULK_EXECUTE, STMT_EXECUTE,
};
use tokio::time::Instant;

use crate::fleet::{Admission, Target};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::session::context::CommandContext;
use crate::statement::{Impact, Transaction, stays_in_transaction};

impl Session {
    pub fn impact(&mut self, command: &Command, context: &CommandContext) -> Impact {
        match command.payload().first().copied() {
            Some(QUERY) if !command.held => Impact::WRITES,
            Some(QUERY | STMT_EXECUTE) => {
                self.sql(command, context, Impact::of).unwrap_or(Impact::WRITES)
            }
            Some(REFRESH | STMT_BULK_EXECUTE) => Impact::WRITES,
            _ => Impact::default(),
        }
    }

    /// Waits until the command may be sent to `target`. `false` if it may not, because the source has changed.
    pub async fn admit(
        &mut self,
        target: &Target,
        command: &Command,
        context: &CommandContext,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let mut impact = self.impact(command, context);
        if impact.writes && self.client.guard.unreported {
            Box::pin(self.check_log_bin()).await?;
        }
        let in_transaction = self.facts.transaction != Transaction::None;
        let server_refuses = self.facts.transaction == Transaction::ReadOnly
            && self.sql(command, context, stays_in_transaction) == Some(true);
        impact.writes &= !server_refuses;
        let Some(mut intent) = self.admission.intent(impact, in_transaction) else {
            return Ok(true);
        };
        intent.continues |= self.held.certainly_pins_reads();
        let killable = self.interruptible();
        let waiting = self.admission.wait(&self.shared.fleet, target, intent, deadline);
        Ok(killable.wait(waiting).await??)
    }

    /// After a command, or an attempt at one.
    pub fn release_permit(&mut self) {
        if self.facts.transaction == Transaction::None {
            self.admission = Admission::default();
        } else {
            self.admission.statement_ended();
        }
    }

    /// Whether the command has left nothing behind if its connection is lost.
    pub fn is_repeatable(&mut self, command: &Command, context: &CommandContext) -> bool {
        if self.facts.transaction != Transaction::None || !command.held {
            return false;
        }
        let impact = self.impact(command, context);
        // Without autocommit, whatever a view has written is rolled back.
        impact.is_repeatable() || !self.facts.autocommit && !impact.writes && !impact.boundary
    }
}
