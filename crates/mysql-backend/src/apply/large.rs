//! One server transaction, given piece by piece (I14): nobody sees any of it before its last.
//!
//! A ROLLBACK must undo it, so its tables have transactions; others stop the replica.

use plimsoll_mysql::binlog::PIECE_BYTES;
use plimsoll_mysql::server::Family;
use wal::TransactionClass;

use super::Error;
use super::checkpoint;
use super::feed::{Apply, Work};
use super::schedule::{Item, Kind, Mark};
use super::worker::Worker;

impl Worker<'_> {
    /// The next piece; `begins` if it is the first.
    pub async fn piece(&mut self, mark: Mark, apply: &Apply, begins: bool) -> Result<(), Error> {
        if apply.changes.first_chunk.is_some() {
            // Its rows are read again later (`replay`).
            return Ok(());
        }
        self.rows_of_piece(mark, apply, begins).await.map_err(|error| error.at(&apply.place))
    }

    /// The last piece, the checkpoint, and the COMMIT.
    pub async fn last_piece(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        if apply.changes.first_chunk.is_some() {
            return self.deferred(mark, apply).await;
        }
        let done = async {
            self.rows_of_piece(mark, apply, false).await?;
            let sql = checkpoint::advance(&mark, self.format.lsn, Some(&apply.origin));
            if self.session.execute_unbounded(sql).await?.first() != Some(&1) {
                return Err(Error::CheckpointLost);
            }
            let (_, end) = self.frame(&[apply]);
            self.session.execute_unbounded(end).await?;
            Ok(())
        };
        done.await.map_err(|error| error.at(&apply.place))
    }

    /// Nothing of it was executed yet: it is applied like a whole transaction of its class.
    async fn deferred(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        if apply.class == TransactionClass::CreateSelect {
            return self.barrier(mark, apply).await;
        }
        let work = Work::Apply(Box::new(apply.clone()));
        self.batch(vec![Item { mark, kind: Kind::Single, bytes: 0, work }]).await
    }

    /// The source never committed what was begun.
    pub async fn abandon(&mut self) -> Result<(), Error> {
        let named = match self.session.family() {
            _ if !self.parts.options.replica_binlog => "",
            Family::Mysql => ";SET gtid_next='AUTOMATIC';SET sql_log_bin=0",
            Family::Mariadb => ";SET sql_log_bin=0",
        };
        self.session.execute_unbounded(format!("ROLLBACK{named}")).await?;
        Ok(())
    }

    async fn rows_of_piece(
        &mut self,
        mark: Mark,
        apply: &Apply,
        begins: bool,
    ) -> Result<(), Error> {
        if let Some(intent) = &self.intent {
            return Err(Error::StrayIntent { intent: intent.lsn.get(), next: mark.lsn });
        }
        let tables = &apply.changes.tables;
        // Asked before BEGIN: the answer must not depend on a snapshot.
        self.engines.learn(&mut self.session, tables.iter()).await?;
        if let Some(table) = tables.iter().find(|table| !self.engines.transactional(table)) {
            let (table, most) = (table.display(), PIECE_BYTES >> 20);
            let what = format!(
                "a transaction of more than {most} MiB that changes the non-transactional table {table}"
            );
            return Err(Error::NotApplicable { what });
        }
        if begins {
            let (begin, _) = self.frame(&[apply]);
            self.session.execute_unbounded(begin.join(";")).await?;
        }
        self.send_rows(&apply.changes).await
    }
}
