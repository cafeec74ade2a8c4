//! Admits a request to the source: not during a switchover, and not if it would bypass replication.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use tokio::time::Instant;

use super::request::QueryRequest;
use super::{Api, Error};
use crate::fleet::{Admission, Intent, Target};
use crate::statement::replication::procedures::CallTree;
use crate::statement::replication::{Edits, check};
use crate::statement::{Facts, Impact};

impl Api {
    /// As [`Api::at_source`], after any switchover that is in progress.
    pub(super) async fn admitted(
        &self,
        writes: bool,
        deadline: Instant,
    ) -> Result<(Target, Conn, Admission), Error> {
        loop {
            let (target, conn) = self.at_source(deadline).await?;
            let (mut admission, intent) =
                (Admission::default(), Intent { continues: false, writes });
            if admission.wait(&self.fleet, &target, intent, deadline).await? {
                return Ok((target, conn, admission));
            }
        }
    }

    /// For a statement or the commit of an open transaction. Fails only with [`Error::RolledBack`].
    pub(super) async fn admit_in_transaction(
        &self,
        admission: &mut Admission,
        target: &Target,
        impact: Impact,
    ) -> Result<(), Error> {
        let Some(intent) = admission.intent(impact, true) else { return Ok(()) };
        let deadline = Instant::now() + self.config.max_wait;
        match admission.wait(&self.fleet, target, intent, deadline).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::RolledBack(format!("{} is no longer the source", target.name))),
            Err(error) => Err(Error::RolledBack(error.to_string())),
        }
    }

    /// Checks the statement, and the procedures that it calls.
    pub(super) async fn guard_replication(
        &self,
        request: &QueryRequest,
        facts: &Facts,
        deadline: Instant,
    ) -> Result<(), Error> {
        let database = self.config.database.as_deref().map(str::as_bytes);
        let calls = check(request.sql.as_bytes(), facts, database, Edits::Impossible)
            .map_err(Error::unreplicated)?
            .calls;
        let mut tree = CallTree::new(calls);
        while let Some(procedure) = tree.next_unchecked() {
            let (_, mut conn) = self.at_source(deadline).await?;
            let row: Option<Row> = conn.query_first(procedure.query()).await.ok().flatten();
            let values = [0, 1, 2].map(|index| row.as_ref()?.get_opt(index)?.ok());
            tree.add(procedure.check(&values, facts.flavor)).map_err(Error::unreplicated)?;
        }
        Ok(())
    }
}
