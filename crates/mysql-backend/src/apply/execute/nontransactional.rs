//! Transactions that a ROLLBACK may not undo, and those that the source rolled back.
//!
//! Changes to a non-transactional table stay even if the checkpoint is not written, so an intent row comes first.
//! A session that finds the row decides from `progress` whether to apply the transaction, pass it or stop (I8).

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor};
use plimsoll_node::cluster::ErrorClass;
use tokio_util::sync::CancellationToken;

use super::progress::{self, Progress};
use super::worker::{Parts, Worker};
use crate::apply::Error;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::schedule::Mark;
use crate::apply::plan::work::Apply;
use crate::apply::position::checkpoint;
use crate::apply::position::intent::{self, Intent, Step};
use crate::apply::table_name::TableName;

/// Shows after an error whether the transaction is still open, and whether it has changed anything for good.
const SAVEPOINT: &str = "`plimsoll: start of transaction`";
/// The warning that a ROLLBACK left non-transactional changes.
const INCOMPLETE_ROLLBACK: &str = "1196";
/// Errors that a BINLOG statement gets while it opens its tables: no such table, lock wait timeout, and definitions
/// that differ.
const BEFORE_FIRST_ROW: [u16; 5] = [1146, 1205, 1535, 1677, 13146];

/// How long a stop waits for a non-transactional change to finish.
const FINISH_WITHIN: Duration = Duration::from_secs(60);

impl Parts {
    /// Returns after `cancel`, once the session can be dropped without leaving a change half done.
    pub async fn stopped(&self, cancel: &CancellationToken) {
        cancel.cancelled().await;
        let _ = tokio::time::timeout(FINISH_WITHIN, self.uninterrupted.lock()).await;
    }
}

impl Worker<'_> {
    /// Whether the transaction may change a table that a ROLLBACK does not restore.
    pub fn is_nontransactional(&self, changes: &Changes) -> bool {
        changes.statements.as_ref().is_some_and(|statements| !statements.transactional)
            || !changes.possible_tables().all(|table| self.engines.transactional(table))
    }

    /// Applies one such transaction. An agent that is stopping waits for its end.
    pub async fn nontransactional(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let changes = &apply.changes;
        let rolls_back = changes.tables.iter().all(|table| self.engines.rolls_back(table));
        if changes.rolled_back && changes.statements.is_none() && rolls_back {
            return self.checkpoint_only(mark, apply).await;
        }
        let parts = self.parts;
        let _uninterrupted = match self.overriding {
            Some(_) => None,
            None => Some(parts.uninterrupted.lock().await),
        };
        let tables = self.nontransactional_tables(changes);
        let whole = self.for_one_gtid(changes, &tables).await?;
        match self.intent.take() {
            None => {
                let before =
                    progress::row_counts(&mut self.session, &self.engines, &tables).await?;
                intent::write(
                    &mut self.session,
                    &Intent { lsn: mark.lsn, step: Step::Rows, before },
                )
                .await?;
            }
            Some(found) if found.lsn != mark.lsn || found.step != Step::Rows => {
                return Err(Error::StrayIntent { intent: found.lsn.get(), next: mark.lsn });
            }
            Some(found) => match self.progress(&found, apply, &tables).await? {
                Progress::NotStarted => {}
                Progress::Complete => return self.finish(mark, apply).await,
                Progress::Unknown => return Err(Error::Ambiguous),
            },
        }
        let (mut begin, _) = self.frame(&[apply]);
        begin.extend(changes.statements.as_ref().map(|_| format!("SAVEPOINT {SAVEPOINT}")));
        self.session.execute_unbounded(begin.join(";")).await?;
        if let Err(error) = self.send_rows(whole.as_ref().unwrap_or(changes)).await {
            // If this fails too, the intent stays, which is safe.
            let _ = self.withdraw_intent(&error, changes, &tables).await;
            return Err(error);
        }
        self.end_nontransactional(mark, apply).await
    }

    /// With `replica_binlog`, the server would log each chunk of non-transactional rows under a GTID of its own,
    /// so they are sent together. `None` if the transaction can be sent as it is.
    async fn for_one_gtid(
        &mut self,
        changes: &Changes,
        tables: &[TableName],
    ) -> Result<Option<Changes>, Error> {
        let chunked = changes.first_chunk.filter(|_| self.parts.options.replica_binlog);
        let (Some(first), Some(table)) = (chunked, tables.first()) else { return Ok(None) };
        let what = format!(
            "with replica_binlog, a change to the non-transactional table {} that exceeds \
             max_allowed_packet or 64 MiB",
            table.display()
        );
        self.unchunked(first).await?.ok_or(Error::NotApplicable { what }).map(Some)
    }

    fn nontransactional_tables(&self, changes: &Changes) -> Vec<TableName> {
        changes.tables.iter().filter(|table| !self.engines.transactional(table)).cloned().collect()
    }

    /// The checkpoint comes last, because a statement such as DROP TABLE commits what came before it.
    async fn end_nontransactional(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let logs = self.parts.options.replica_binlog;
        if !logs && !apply.changes.rolled_back {
            let advance = checkpoint::advance(&mark, self.format.lsn, Some(&apply.origin));
            let sql = format!("{};{advance};COMMIT", intent::DELETE);
            let affected = self.session.execute_unbounded(sql).await?;
            return if affected.get(1) == Some(&1) { Ok(()) } else { Err(Error::CheckpointLost) };
        }
        // One GTID cannot cover both kinds of tables, so the checkpoint follows outside the binlog.
        if apply.changes.rolled_back {
            self.abandon().await?;
        } else {
            self.session.execute_unbounded(self.frame(&[apply]).1).await?;
        }
        if logs && apply.origin.gtid.is_some() && !self.is_in_binlog(apply).await? {
            return self.checkpoint_only(mark, apply).await;
        }
        self.finish(mark, apply).await
    }

    /// Passes the record without its changes. With `replica_binlog`, this takes its GTID.
    async fn checkpoint_only(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        self.intent.take_if(|intent| intent.lsn == mark.lsn);
        self.rows_after_intent(mark, &Apply { changes: Changes::default(), ..apply.clone() }).await
    }

    /// How far the session that wrote `intent` got.
    async fn progress(
        &mut self,
        intent: &Intent,
        apply: &Apply,
        tables: &[TableName],
    ) -> Result<Progress, Error> {
        let changes = &apply.changes;
        let logged = self.parts.options.replica_binlog && self.is_in_binlog(apply).await?;
        // MariaDB logs the non-transactional part of a transaction before the rest commits.
        if logged && self.session.flavor() == Flavor::Mysql {
            return Ok(Progress::Complete);
        }
        if let Some(statements) = &changes.statements {
            let names = &statements.names;
            // With a replica binlog the statements commit before the checkpoint, and only a GTID shows that.
            let untraceable = self.parts.options.replica_binlog && apply.origin.gtid.is_none();
            if untraceable
                || !tables.is_empty()
                || progress::may_reach_nontransactional(&mut self.session, names).await?
            {
                return Ok(Progress::Unknown);
            }
            return Ok(if logged { Progress::Complete } else { Progress::NotStarted });
        }
        let rows = progress::Rows { changes, tables, checksum: self.format.checksum };
        rows.since(&intent.before, &mut self.session, &self.engines).await
    }

    /// Whether the server's own binlog has the transaction's GTID.
    pub async fn is_in_binlog(&mut self, apply: &Apply) -> Result<bool, Error> {
        let Some(gtid) = &apply.origin.gtid else { return Ok(false) };
        Ok(crate::gtids::server::is_logged(&mut self.session, gtid).await?)
    }

    /// Deletes the intent if the server refused the transaction before it changed anything, so that it can be retried.
    async fn withdraw_intent(
        &mut self,
        error: &Error,
        changes: &Changes,
        tables: &[TableName],
    ) -> Result<(), Error> {
        let unchanged = if error.class() == ErrorClass::Reconnect {
            false
        } else if changes.statements.is_some() {
            let sql = format!("SET max_error_count=64;ROLLBACK TO {SAVEPOINT}");
            self.session.execute_unbounded(sql).await?;
            let warnings = self.session.rows("SHOW WARNINGS").await?;
            tables.is_empty()
                && warnings.iter().all(|row| server::text(row, 1) != INCOMPLETE_ROLLBACK)
        } else if let Error::Server(refusal) = error {
            let early = refusal.number().is_some_and(|code| BEFORE_FIRST_ROW.contains(&code));
            let rows = progress::Rows { changes, tables, checksum: self.format.checksum };
            rows.count() == Some(1) || early && rows.is_one_statement()
        } else {
            false
        };
        if unchanged {
            self.abandon().await?;
            self.session.execute_unbounded(intent::DELETE).await?;
        }
        Ok(())
    }
}
