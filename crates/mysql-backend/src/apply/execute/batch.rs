//! Rows and the checkpoint in one server transaction (I8).

use std::time::Duration;

use plimsoll_mysql::server::Flavor;
use plimsoll_node::cluster::ErrorClass;
use wal::TransactionClass;

use super::slices::{self, Envelope, own_statement};
use super::worker::Worker;
use crate::apply::ddl::default_database;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::compact::Tables;
use crate::apply::plan::schedule::{Item, Mark};
use crate::apply::plan::work::{Apply, Origin, Work};
use crate::apply::position::checkpoint;
use crate::apply::position::intent::{self, Intent};
use crate::apply::position::parked;
use crate::apply::read::feed;
use crate::apply::table_name::TableName;
use crate::apply::{Error, Format, read_log};
use crate::gtids::server::log_as;

/// Ends a transaction that needs no GTID of its own.
const COMMIT: &str = "COMMIT";
/// After a deadlock or KILL QUERY.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Worker<'_> {
    /// Applies a batch. Items that cannot share a transaction at this server are applied separately.
    pub async fn batch(&mut self, items: Vec<Item<Work>>) -> Result<(), Error> {
        self.engines.trim();
        let session = &mut self.session;
        self.engines.learn(session, items.iter().flat_map(tables)).await?;
        let mut rest = items.as_slice();
        while !rest.is_empty() {
            let together = rest.iter().position(|item| self.goes_alone(item)).unwrap_or(rest.len());
            let (now, later) = rest.split_at(together.max(1));
            let done = match &now[0].work {
                Work::Apply(apply) if together == 0 => self.alone(now[0].mark, apply).await,
                _ => self.share_keeping_session(now).await,
            };
            self.after_statements(done).await?;
            rest = later;
            self.reached(now[now.len() - 1].mark);
        }
        Ok(())
    }

    fn goes_alone(&self, item: &Item<Work>) -> bool {
        let Some(changes) = executed(item) else { return false };
        let logs = self.parts.options.replica_binlog;
        let pipelined = |apply: &Apply| apply.origin.gtid.is_some() && apply.executes();
        is_xa_commit(item)
            || logs && apply_of(item).is_some_and(|(_, apply)| !pipelined(apply))
            || changes.rolled_back
            || self.is_nontransactional(changes)
            || self.may_have_partial_sequence_rows(changes)
            || changes
                .statements
                .as_ref()
                .is_some_and(|it| logs || it.uses_temporary_tables() || it.asks_for_no_database)
            || self.temporary.outlived_by(changes)
    }

    /// One transaction in a server transaction of its own.
    pub async fn alone(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let changes = &apply.changes;
        let done = async {
            if apply.class == TransactionClass::XaCommit {
                return self.xa_commit(mark, apply).await;
            }
            self.engines.learn(&mut self.session, changes.possible_tables()).await?;
            self.before_temporary_tables(mark.lsn, changes).await?;
            self.before_statements(&[changes]).await?;
            if changes.statements.as_ref().is_some_and(|it| it.asks_for_no_database) {
                default_database::select(&mut self.session, b"").await?;
            }
            let completed = self.with_full_sequence_rows(apply).await?;
            let apply = completed.as_ref().unwrap_or(apply);
            match changes.rolled_back || self.is_nontransactional(changes) {
                true => self.nontransactional(mark, apply).await?,
                false => self.transaction(mark, &[apply], None, &apply.origin).await?,
            }
            self.after_temporary_tables(mark.lsn, changes).await
        };
        Box::pin(done).await.map_err(|error| error.at(&apply.place))
    }

    /// The service retries a refused batch in a new session. While this one holds temporary tables, the retry
    /// happens here instead.
    async fn share_keeping_session(&mut self, items: &[Item<Work>]) -> Result<(), Error> {
        match self.share(items).await {
            Err(error) if can_retry(&error) || matches!(error, Error::Joined { .. }) => {
                if !self.temporary.any_open() {
                    return Err(error);
                }
            }
            done => return done,
        }
        self.abandon().await?;
        for item in items {
            while Some(item.mark.lsn) > self.at {
                match self.share(std::slice::from_ref(item)).await {
                    Ok(()) => self.reached(item.mark),
                    Err(error) if can_retry(&error) => {
                        self.abandon().await?;
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Applies `items` in one server transaction. If the server refuses several, the service retries them one by one,
    /// which finds the failing one and applies those before it.
    async fn share(&mut self, items: &[Item<Work>]) -> Result<(), Error> {
        let applies: Vec<(Mark, &Apply)> = items.iter().filter_map(apply_of).collect();
        let (Some(&(_, last)), Some(end)) = (applies.last(), items.last()) else { return Ok(()) };
        if self.parts.options.replica_binlog && applies.len() > 1 {
            return self.pipeline(&applies).await;
        }
        let all: Vec<&Apply> = applies.iter().map(|(_, apply)| *apply).collect();
        let changes: Vec<&Changes> = items.iter().filter_map(executed).collect();
        let done = match self.before_statements(&changes).await {
            Ok(()) => self.transaction(end.mark, &all, None, &last.origin).await,
            failed => failed,
        };
        done.map_err(|error| match applies.len() > 1 && error.class() == ErrorClass::Fatal {
            true => Error::Joined { to: end.mark.lsn, source: Box::new(error) },
            false => error.at(&last.place),
        })
    }

    /// Sends BEGIN, `also` (an optional statement of our own), the checkpoint, `applies` and COMMIT. That takes two
    /// round trips if it fits in a packet.
    async fn transaction(
        &mut self,
        mark: Mark,
        applies: &[&Apply],
        also: Option<&str>,
        origin: &Origin,
    ) -> Result<(), Error> {
        self.check_no_intent(mark)?;
        if let [apply] = applies
            && self.logged_as(apply).is_some()
        {
            return Box::pin(self.logged(mark, apply, also.is_some())).await;
        }
        let executes = |apply: &&&Apply| {
            !matches!(apply.class, TransactionClass::XaPrepare | TransactionClass::XaRollback)
        };
        let all: Vec<&Changes> = applies.iter().filter(executes).map(|it| &it.changes).collect();
        if all.iter().any(|changes| changes.first_chunk.is_some() || changes.statements.is_some()) {
            let (mut begin, end) = self.frame(applies);
            begin.extend(also.map(str::to_owned));
            begin.push(checkpoint::advance(&mark, self.format.lsn, Some(origin)));
            self.send(vec![begin.join(";").into_bytes()], begin.len() - 1).await?;
            self.send_all(&all).await?;
            let own: Vec<String> =
                applies.iter().filter_map(|apply| own_statement(apply)).collect();
            self.session.execute_unbounded([own, vec![end.to_owned()]].concat().join(";")).await?;
            return Ok(());
        }
        self.send_in_slices(self.envelope(mark, applies, also, origin), applies).await
    }

    pub fn check_no_intent(&self, next: Mark) -> Result<(), Error> {
        match &self.intent {
            Some(intent) => Err(Error::StrayIntent { intent: intent.lsn.get(), next: next.lsn }),
            None => Ok(()),
        }
    }

    fn envelope(
        &self,
        mark: Mark,
        applies: &[&Apply],
        also: Option<&str>,
        origin: &Origin,
    ) -> Envelope {
        let (mut begin, end) = self.frame(applies);
        begin.extend(also.map(str::to_owned));
        let checkpoint_at = begin.len();
        begin.push(checkpoint::advance(&mark, self.format.lsn, Some(origin)));
        Envelope { begin: begin.join(";") + ";", checkpoint_at, end }
    }

    /// The packets of a transaction, and which statement of the first one is the checkpoint.
    fn packets(
        &self,
        mark: Mark,
        applies: &[&Apply],
        also: Option<&str>,
        origin: &Origin,
    ) -> (Vec<Vec<u8>>, usize) {
        let Envelope { begin, checkpoint_at, end } = self.envelope(mark, applies, also, origin);
        let (checksum, limit) = (self.checksum(), self.limit);
        (slices::encode(&begin, applies, end, &Tables::new(), checksum, limit), checkpoint_at)
    }

    pub async fn send(&mut self, packets: Vec<Vec<u8>>, checkpoint_at: usize) -> Result<(), Error> {
        for (index, packet) in packets.into_iter().enumerate() {
            let affected = self.session.execute_unbounded(packet).await?;
            // The checkpoint update must change one row. Nothing is committed yet, unless the transaction has only our
            // own statements.
            if index == 0 && affected.get(checkpoint_at) != Some(&1) {
                return Err(Error::CheckpointLost);
            }
        }
        Ok(())
    }

    /// Executes the items after a statement of our own, and leaves the transaction open. Does nothing and returns
    /// `false` if the COMMIT would not be a packet of its own.
    pub async fn share_open(
        &mut self,
        items: &[Item<Work>],
        first: Option<&str>,
    ) -> Result<bool, Error> {
        let applies: Vec<&Apply> =
            items.iter().filter_map(apply_of).map(|(_, apply)| apply).collect();
        let (Some(last), Some(end)) = (applies.last(), items.last()) else { return Ok(false) };
        let (mut packets, checkpoint_at) = self.packets(end.mark, &applies, first, &last.origin);
        if packets.len() < 2 || packets.pop().as_deref() != Some(COMMIT.as_bytes()) {
            return Ok(false);
        }
        self.send(packets, checkpoint_at).await.map(|()| true)
    }

    /// Whether a ROLLBACK would undo all of `items`.
    pub async fn can_roll_back(&mut self, items: &[Item<Work>]) -> Result<bool, Error> {
        // A statement can reach any table through a trigger or a function.
        if items.iter().filter_map(executed).any(|it| it.statements.is_some() || it.rolled_back) {
            return Ok(false);
        }
        if !items.iter().flat_map(tables).all(|table| self.engines.knows(table)) {
            self.restore_lock_waits().await?;
            self.engines.learn(&mut self.session, items.iter().flat_map(tables)).await?;
        }
        Ok(items.iter().flat_map(tables).all(|table| self.engines.rolls_back(table)))
    }

    /// The statements that begin and end the transaction.
    pub fn frame(&self, applies: &[&Apply]) -> (Vec<String>, &'static str) {
        let begin = self.temporary.keep_session().into_iter().chain(["BEGIN".to_owned()]);
        if !self.parts.options.replica_binlog {
            return (begin.collect(), COMMIT);
        }
        let mut all = log_as(applies.first().and_then(|apply| apply.origin.gtid.as_ref()));
        all.extend(begin);
        let end = match self.session.flavor() {
            Flavor::Mysql => "COMMIT;SET gtid_next='AUTOMATIC';SET sql_log_bin=0",
            Flavor::Mariadb => "COMMIT;SET sql_log_bin=0",
        };
        (all, end)
    }

    /// XA COMMIT: the rows that were parked, read again from the log.
    async fn xa_commit(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let xid = apply.changes.xid.clone().unwrap_or_default();
        let Some(lsn) = parked::find(&mut self.session, &xid).await? else {
            return Err(Error::UnknownXa { xid });
        };
        let limit = self.limit;
        let (format, changes) =
            read_log(&self.parts.reader, move |log| feed::parked(log, lsn, &xid, limit)).await?;
        let changes = Changes { xid: apply.changes.xid.clone(), ..Changes::clone(&changes) };
        let apply = Apply { changes, ..apply.clone() };
        self.engines.learn(&mut self.session, apply.changes.tables.iter()).await?;
        self.before_statements(&[&apply.changes]).await?;
        let now = self.format.clone();
        if format.event == now.event {
            return self.transaction(mark, &[&apply], None, &apply.origin).await;
        }
        // Prepared under another server version: its rows have that one's layout.
        self.set_format(Format { lsn: now.lsn, ..format }).await?;
        self.transaction(mark, &[&apply], None, &apply.origin).await?;
        self.set_format(now).await
    }

    /// Commits the rows, the intent's deletion and the checkpoint in one transaction.
    pub async fn rows_after_intent(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        self.transaction(mark, &[apply], Some(intent::DELETE), &apply.origin).await
    }

    /// Writes the intent, unless it exists. `false` if the fingerprint has changed since it was written, so the change
    /// has already begun.
    pub async fn enter(&mut self, intent: Intent) -> Result<bool, Error> {
        match self.intent.take() {
            None => {
                intent::write(&mut self.session, &intent).await?;
                Ok(true)
            }
            Some(found) if found.lsn == intent.lsn && found.step == intent.step => {
                Ok(found.before == intent.before)
            }
            Some(found) => Err(Error::StrayIntent { intent: found.lsn.get(), next: intent.lsn }),
        }
    }
}

/// Whether the session is intact after the error, and the same statement may succeed.
fn can_retry(error: &Error) -> bool {
    const QUERY_KILLED: u16 = 1317;
    match error {
        Error::At { source, .. } => can_retry(source),
        Error::Server(refusal) if refusal.number() == Some(QUERY_KILLED) => true,
        other => other.class() == ErrorClass::Retry,
    }
}

fn apply_of(item: &Item<Work>) -> Option<(Mark, &Apply)> {
    item.work.apply().map(|apply| (item.mark, apply))
}

/// What is executed for the item now. A prepared XA transaction waits for its commit.
fn executed(item: &Item<Work>) -> Option<&Changes> {
    let apply = apply_of(item).filter(|(_, apply)| apply.class != TransactionClass::XaPrepare);
    apply.map(|(_, apply)| &apply.changes)
}

fn tables(item: &Item<Work>) -> impl Iterator<Item = &TableName> {
    executed(item).into_iter().flat_map(Changes::possible_tables)
}

fn is_xa_commit(item: &Item<Work>) -> bool {
    apply_of(item).is_some_and(|(_, apply)| apply.class == TransactionClass::XaCommit)
}
