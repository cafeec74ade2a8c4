//! Applies a chunked transaction as one server transaction (I14). Nothing is visible before its last chunk.
//!
//! The last chunk may never come, so only what a ROLLBACK undoes is executed as it arrives. A transaction with
//! statements or non-transactional tables is applied from the log once its last chunk is committed (`replay`).
//! So is one that goes into the replica's binlog, because its intent names the last chunk.

use wal::TransactionClass;

use super::logged_packets::stop_logging;
use super::worker::{Chunked, Worker};
use crate::apply::Error;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::schedule::{Item, Kind, Mark};
use crate::apply::plan::work::{Apply, Work};
use crate::apply::position::checkpoint;
use crate::apply::read::outlook::Outlook;

impl Worker<'_> {
    /// The next piece; `begins` if it is the first.
    pub async fn piece(&mut self, mark: Mark, apply: &Apply, begins: bool) -> Result<(), Error> {
        if apply.changes.first_chunk.is_some() {
            // Its rows are read again later (`replay`).
            return Ok(());
        }
        if begins {
            // An intent can only be that of this transaction's last chunk.
            let executing = self.intent.is_none() && self.logged_as(apply).is_none();
            self.chunked = Chunked {
                changes: Changes::in_log(mark.lsn),
                executing,
                outlook: Some(Outlook::new(mark.lsn)),
            };
        }
        self.rows_of_piece(apply, begins).await.map_err(|error| error.at(&apply.place))?;
        Box::pin(self.look_ahead(mark)).await
    }

    /// Reports how long the transaction will take, and stops executing one that will be rolled back.
    async fn look_ahead(&mut self, executed: Mark) -> Result<(), Error> {
        let Some(outlook) = self.chunked.outlook.filter(|_| self.chunked.executing) else {
            return Ok(());
        };
        let visible = self.parts.visible.borrow().unwrap_or(executed.lsn);
        let outlook =
            crate::apply::read_log(&self.parts.reader, move |log| outlook.advance(log, visible))
                .await?;
        self.chunked.outlook = Some(outlook);
        if outlook.is_incomplete() {
            self.chunked.executing = false;
            return self.abandon().await;
        }
        self.parts.applying.send_modify(|now| now.long = Some(outlook.estimate(executed.lsn)));
        Ok(())
    }

    /// The last piece, the checkpoint, and the COMMIT.
    pub async fn last_piece(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        if apply.changes.first_chunk.is_some() {
            return self.deferred(mark, apply).await;
        }
        let done = async {
            self.rows_of_piece(apply, false).await?;
            let Chunked { changes, executing, .. } = std::mem::take(&mut self.chunked);
            if !executing {
                return self.deferred(mark, &Apply { changes, ..apply.clone() }).await;
            }
            let sql = checkpoint::advance(&mark, self.format.lsn, Some(&apply.origin));
            if self.session.execute_unbounded(sql).await?.first() != Some(&1) {
                return Err(Error::CheckpointLost);
            }
            let (_, end) = self.frame(&[apply]);
            self.session.execute_unbounded(end).await?;
            Ok(())
        };
        Box::pin(done).await.map_err(|error| error.at(&apply.place))
    }

    /// Nothing of it was executed yet: it is applied like a whole transaction of its class.
    async fn deferred(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        if matches!(apply.class, TransactionClass::CreateSelect | TransactionClass::Ddl) {
            return self.barrier(mark, apply).await;
        }
        let work = Work::Apply(Box::new(apply.clone()));
        self.batch(vec![Item { mark, kind: Kind::Single, bytes: 0, work }]).await
    }

    /// Rolls back a chunked transaction whose end never reached the log.
    pub async fn abandon(&mut self) -> Result<(), Error> {
        let sql = match self.parts.options.replica_binlog {
            true => &format!("ROLLBACK;{}", stop_logging(self.session.flavor())),
            false => "ROLLBACK",
        };
        self.session.execute_unbounded(sql).await?;
        Ok(())
    }

    async fn rows_of_piece(&mut self, apply: &Apply, begins: bool) -> Result<(), Error> {
        let changes = &apply.changes;
        self.chunked.changes.note(changes.clone());
        if !self.chunked.executing {
            return Ok(());
        }
        // Asked before BEGIN: the answer must not depend on a snapshot.
        self.engines.learn(&mut self.session, changes.tables.iter()).await?;
        if changes.statements.is_some() || changes.rolled_back || self.is_nontransactional(changes)
        {
            self.chunked.executing = false;
            return self.abandon().await;
        }
        if begins {
            let (begin, _) = self.frame(&[apply]);
            self.session.execute_unbounded(begin.join(";")).await?;
        }
        self.send_rows(changes).await
    }
}
