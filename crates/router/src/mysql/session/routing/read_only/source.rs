//! Brings the source into a read-only transaction that runs on a replica.

use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, timeout};

use crate::fleet::Need;
use crate::level::ReadOptions;
use crate::mysql::backend::{ConnectionNumber, query};
use crate::mysql::error::Error;
use crate::mysql::session::{Session, Stopped};
use crate::statement::Transaction;
use crate::statement::read_only::{Isolation, Usage};

/// Whatever `completion_type` says.
pub(super) const ROLLBACK: &str = "ROLLBACK AND NO CHAIN NO RELEASE";
const START: &str = "START TRANSACTION READ ONLY";
const START_WITH_SNAPSHOT: &str = "START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT";
/// For the proof that the source has the replica's snapshot.
const PROOF_WITHIN: Duration = Duration::from_secs(1);
/// The transaction may have left the replica because that hangs. Then its connection is closed instead.
const ROLLBACK_WITHIN: Duration = Duration::from_millis(100);

pub(super) fn set_isolation(level: Isolation) -> Vec<u8> {
    format!("SET TRANSACTION ISOLATION LEVEL {}", level.sql()).into_bytes()
}

impl Session {
    /// Before a command runs on the source: opens a transaction there if the session has one on a replica.
    pub async fn join_source(&mut self) -> Result<(), Stopped> {
        if !self.read_only.is_only_at_replica() {
            return Ok(());
        }
        if self.facts.transaction == Transaction::None {
            Box::pin(self.end_read_only(true)).await;
            return Ok(());
        }
        Box::pin(self.start_at_source(START, &[])).await
    }

    /// Starts the transaction at the source, or starts it again.
    async fn start_at_source(&mut self, start: &str, then: &[Vec<u8>]) -> Result<(), Stopped> {
        let Some(open) = &self.read_only.open else { return Ok(()) };
        let (again, isolation, replica) = (open.at_source_too, open.isolation, open.connection);
        let transaction = self.facts.transaction;
        if !again {
            // Nothing is lost yet with an old source connection.
            self.facts.transaction = Transaction::None;
        }
        let found = self.connect_source(self.deadline(&ReadOptions::default())).await;
        if !again {
            self.facts.transaction = transaction;
        }
        let server = found?.name.to_string();
        let Some((_, source)) = self.source_connection else { return Ok(()) };
        if source == replica {
            // The replica has been promoted, and its transaction is the source's now.
            self.read_only.open = None;
            return Ok(());
        }
        let mut statements: Vec<Vec<u8>> = again.then(|| ROLLBACK.into()).into_iter().collect();
        statements.extend(isolation.map(set_isolation));
        statements.push(start.into());
        statements.extend_from_slice(then);
        let started = self.run_quietly(source, &statements).await;
        if let Some(open) = &mut self.read_only.open {
            open.at_source_too = true;
        }
        if !started {
            self.end_transaction();
            return Err(Error::RolledBack { server }.into());
        }
        Ok(())
    }

    /// Moves a transaction that has no snapshot to keep.
    pub(super) async fn move_to_source(&mut self, options: &ReadOptions) -> Result<(), Stopped> {
        let fleet = self.shared.fleet.clone();
        let need = self.reads.need_at_source(options, &fleet)?;
        if need != Need::Any {
            fleet.wait_at_source(need, self.deadline(options)).await?;
        }
        let savepoints = self.read_only.open.as_ref().and_then(|open| open.savepoints.clone());
        self.start_at_source(START, &savepoints.unwrap_or_default()).await?;
        self.end_read_only(false).await;
        Ok(())
    }

    /// Moves the transaction if nothing has been committed since its snapshot, which the source can then take again.
    async fn move_with_snapshot(&mut self) -> Result<bool, Stopped> {
        let Some(open) = &mut self.read_only.open else { return Ok(true) };
        // A failed attempt is not repeated.
        let (Some(from), Some(savepoints)) = (open.snapshot_from.take(), open.savepoints.clone())
        else {
            return Ok(false);
        };
        let (fleet, deadline) = (self.shared.fleet.clone(), Instant::now() + PROOF_WITHIN);
        if fleet.shown_by_source(Need::After(from), deadline).await.is_err() {
            return Ok(false);
        }
        self.start_at_source(START_WITH_SNAPSHOT, &savepoints).await?;
        let same = self.read_only.open.is_none() || fleet.is_latest(from, deadline).await;
        if same {
            self.end_read_only(false).await;
        }
        Ok(same)
    }

    /// For a statement that reads and belongs on the source. `false`: it runs on the replica all the same.
    ///
    /// # Errors
    /// It can run on neither, and the transaction is rolled back.
    pub(super) async fn move_or_fail(
        &mut self,
        usage: Usage,
        options: &ReadOptions,
    ) -> Result<bool, Stopped> {
        let keeps_snapshot = self.keeps_snapshot().await;
        let Some(open) = &self.read_only.open else { return Ok(true) };
        let server = open.replica.name.to_string();
        if !keeps_snapshot && open.savepoints.is_some() {
            return self.move_to_source(options).await.map(|()| true);
        }
        if keeps_snapshot && self.move_with_snapshot().await? {
            return Ok(true);
        }
        if let Usage::Portable { user_variables } = usage
            && keeps_snapshot
            && !self.is_pinned().await
            && !(user_variables && (self.held.binds() || self.held.ran_stored_code()))
            && self.bring_insert_id().await
        {
            return Ok(false);
        }
        self.read_only.avoids_replicas = true;
        self.end_transaction();
        self.end_read_only(true).await;
        let message = format!(
            "this statement needs the source, but its read-only transaction has already read from \
             replica {server}: the transaction is rolled back; try restarting transaction, which \
             then runs on the source, or begin it without READ ONLY ({})",
            Code::ROUTER_ROLLED_BACK
        );
        let (during, state) = ("moving a transaction", "40001".to_owned());
        let source = protocol::Error::Server { during, code: 1213, state, message };
        Err(Error::Server { server, source }.into())
    }

    /// Sets `LAST_INSERT_ID()` in the transaction on the replica, for a stored function that reads it. `false`: that failed.
    async fn bring_insert_id(&mut self) -> bool {
        if self.last_insert_id.is_none() {
            return true;
        }
        // An OK packet also reports an id that the INSERT gave explicitly. Without a source connection, that is all we have.
        let _ = self.read_insert_id().await;
        let (Some(id), Some(replica)) = (self.last_insert_id, self.read_only.connection()) else {
            return true;
        };
        self.run_quietly(replica, &[format!("SET last_insert_id={id}").into()]).await
    }

    /// Ends the transaction on the replica, and at the source if `both`.
    pub(super) async fn end_read_only(&mut self, both: bool) {
        if both {
            self.end_at_source().await;
        }
        let Some(open) = self.read_only.open.take() else { return };
        let rollback = [ROLLBACK.into()];
        if timeout(ROLLBACK_WITHIN, self.run_quietly(open.connection, &rollback)).await.is_err() {
            self.backends.retain(|backend| backend.number != open.connection);
        }
    }

    /// Ends the transaction that runs beside the replica's.
    pub(super) async fn end_at_source(&mut self) {
        let open = self.read_only.open.as_mut();
        if open.is_some_and(|open| std::mem::take(&mut open.at_source_too))
            && let Some((_, source)) = self.source_connection
        {
            self.run_quietly(source, &[ROLLBACK.into()]).await;
        }
    }

    /// Runs statements of the router's own. If one fails, the connection is closed, which also ends its transaction.
    pub async fn run_quietly(
        &mut self,
        connection: ConnectionNumber,
        statements: &[Vec<u8>],
    ) -> bool {
        let attributes = self.client.has_attributes();
        let Some(backend) = self.backends.iter_mut().find(|b| b.number == connection) else {
            return false;
        };
        let commands: Vec<_> = statements.iter().map(|sql| query(sql, attributes)).collect();
        // `run` counts every statement as a SET.
        let sets = statements.iter().filter(|sql| sql.starts_with(b"SET ")).count() as u64;
        let counted = backend.counts.sets + sets;
        let done = backend.run(&commands).await.is_ok();
        backend.counts.sets = counted;
        if !done {
            self.backends.retain(|backend| backend.number != connection);
        }
        done
    }
}
