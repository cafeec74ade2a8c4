//! Admits a request to the source: not during a switchover, and not if it would bypass replication.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use tokio::time::Instant;

use super::ask::Ask;
use super::{Api, Error};
use crate::fleet::{Intent, Permit, Target};
use crate::statement::Facts;
use crate::statement::replication::procedures::CallTree;
use crate::statement::replication::{Edits, check};
use crate::unreplicated;

/// The error for a statement that would bypass replication, or has.
pub(super) fn unreplicated(text: impl std::fmt::Display) -> Error {
    let message = unreplicated::message(text);
    Error::Server { number: unreplicated::NUMBER, state: unreplicated::STATE.to_owned(), message }
}

impl Api {
    /// As [`Api::at_source`], after any switchover that is in progress.
    pub(super) async fn admitted(
        &self,
        writes: bool,
        deadline: Instant,
    ) -> Result<(Target, Conn, Permit), Error> {
        loop {
            let (target, conn) = self.at_source(deadline).await?;
            let intent = Intent { continues: false, writes };
            if let Some(permit) = self.fleet.permit(&target, intent, deadline).await? {
                return Ok((target, conn, permit));
            }
        }
    }

    /// For a write or the commit of an open transaction. The error says why that must be rolled back.
    pub(super) async fn admit_transaction(&self, target: &Target) -> Result<Permit, String> {
        let (intent, deadline) =
            (Intent { continues: true, writes: true }, Instant::now() + self.config.max_wait);
        let permit =
            self.fleet.permit(target, intent, deadline).await.map_err(|error| error.to_string())?;
        permit.ok_or_else(|| format!("{} is no longer the source", target.name))
    }

    /// Checks the statement, and the procedures that it calls.
    pub(super) async fn guard_replication(
        &self,
        ask: &Ask,
        facts: &Facts,
        deadline: Instant,
    ) -> Result<(), Error> {
        let database = self.config.database.as_deref().map(str::as_bytes);
        let calls = check(ask.sql.as_bytes(), facts, database, Edits::Impossible)
            .map_err(unreplicated)?
            .calls;
        let mut tree = CallTree::new(calls);
        while let Some(procedure) = tree.next_unchecked() {
            let (_, mut conn) = self.at_source(deadline).await?;
            let row: Option<Row> = conn.query_first(procedure.query()).await.ok().flatten();
            let values = [0, 1, 2].map(|index| row.as_ref()?.get_opt(index)?.ok());
            tree.add(procedure.check(&values, facts.flavor)).map_err(unreplicated)?;
        }
        Ok(())
    }
}
