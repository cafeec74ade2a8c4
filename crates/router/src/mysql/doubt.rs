//! What a CALL or a stored function has left in the connection at home, of which its text says nothing.
//!
//! The servers tell of changes (`session_track_state_change`), but not with an error, and neither family of a table
//! made by `CREATE TEMPORARY TABLE … SELECT`; a procedure of another database always counts as a change. What they
//! count for each session leaves nothing out. So a session in doubt reads at home, and the first plain read asks.

use plimsoll_mysql::protocol;

use super::command::Command;
use super::error::Error;
use super::exchange::{Outcome, PACKET_TOO_LARGE};
use super::places::Errand;
use super::session::Session;
use crate::fleet::Target;
use crate::level::Wish;
use crate::statement::{Place, Trace, Verdict, Why, calls_nothing};

/// Errors before a statement has begun: its syntax, its length, an unknown procedure.
const EARLY: [u16; 3] = [1064, 1153, 1305];

impl Session {
    /// A statement of which nobody knows what it leaves has run at home.
    pub(super) async fn doubt(
        &mut self,
        target: &Target,
        command: &Command,
        errand: &Errand,
        outcome: &mut Outcome,
    ) {
        if outcome.failed == Some(PACKET_TOO_LARGE) && command.may_be_too_large() {
            // The server has not run it.
            return;
        }
        // A CALL may do anything, and may have come far before its error.
        let calls = self.sql(command, errand, calls_nothing) != Some(true);
        if let Some(error) = outcome.failed {
            outcome.leaves_state |= calls && !EARLY.contains(&error);
            self.ask_what_changed(target, outcome).await;
        }
        self.in_doubt |= calls || outcome.leaves_state || outcome.failed.is_some();
    }

    /// An error does not say whether a transaction is open now.
    pub(super) async fn ask_what_changed(&mut self, target: &Target, outcome: &mut Outcome) {
        if let Some(backend) = self.backend(target)
            && backend.ask_what_changed(outcome).await.is_err()
        {
            // The next command finds it gone.
            self.forget(target);
        }
    }

    /// What becomes of some SQL, once it is known whether the session is bound to its connection at home.
    pub(super) async fn judge_free(&mut self, sql: &[u8], said: Wish) -> Result<Verdict, Error> {
        let verdict = self.judge(sql, said.clone())?;
        let pinned = matches!(verdict.place, Place::Source { why: Why::Pinned, .. });
        if !pinned || !self.in_doubt || self.left == Trace::Session {
            return Ok(verdict);
        }
        let attributes = self.client.has_attributes();
        let Some((home, _)) = self.home.clone() else { return Ok(verdict) };
        let Some(backend) = self.backend(&home) else { return Ok(verdict) };
        match backend.has_hidden_state(attributes).await {
            Ok(hidden) => self.left = if hidden { Trace::Session } else { self.left },
            // Perhaps a KILL QUERY that came late: it is asked again.
            Err(protocol::Error::Server { .. }) => return Ok(verdict),
            Err(_) => {
                self.forget(&home);
                return Ok(verdict);
            }
        }
        self.in_doubt = false;
        self.facts.pinned = self.left == Trace::Session;
        self.judge(sql, said)
    }

    /// The connection where the last statement ran has run a SET, which is known here.
    pub(super) fn count_set(&mut self) {
        if let Some(backend) = self.last_backend() {
            backend.sets += 1;
        }
    }
}
