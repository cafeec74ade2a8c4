//! Applies transactions at a replica that writes its own binlog. Each keeps its GTID, so each is a server transaction.
//! The checkpoint follows outside the binlog (`logged_batch`).
//!
//! The server stops at the first statement of a packet that fails, so nothing runs after a failed COMMIT (I12). It would
//! run a second packet regardless, so none is sent ahead.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_mysql::server::Flavor;
use plimsoll_node::cluster::ErrorClass;
use tokio::sync::watch;
use tokio::time::sleep;
use wal::{Gtid, TransactionClass};

use super::logged_packets::Encoder;
use super::slices::own_statement;
use super::worker::{Reached, Worker};
use crate::apply::Error;
use crate::apply::plan::schedule::Mark;
use crate::apply::plan::single_byte;
use crate::apply::plan::work::Apply;
use crate::apply::position::checkpoint;
use crate::apply::position::intent;
use crate::apply::position::logged_batch;
use crate::apply::position::parked;
use crate::gtids::server::log_empty;

/// A report wakes other threads, which takes a fifth as long as a small transaction.
const REPORT_PAUSE: Duration = Duration::from_millis(1);

impl Worker<'_> {
    /// The GTID under which the transaction goes into this server's binlog.
    pub fn logged_as<'a>(&self, apply: &'a Apply) -> Option<&'a Gtid> {
        apply.origin.gtid.as_ref().filter(|_| self.parts.options.replica_binlog)
    }

    /// Commits `applies` one by one, in order. They have GTIDs, and change rows of transactional tables.
    pub async fn pipeline(&mut self, applies: &[(Mark, &Apply)]) -> Result<(), Error> {
        let Some(&(last_mark, last)) = applies.last() else { return Ok(()) };
        self.check_no_intent(applies[0].0)?;
        let gtids: Vec<&Gtid> =
            applies.iter().filter_map(|(_, apply)| apply.origin.gtid.as_ref()).collect();
        let begun = logged_batch::begin(&mut self.session, &last_mark, &gtids).await;
        begun.map_err(|error| joined(error, last_mark))?;
        if let Some(sql) = self.temporary.keep_session() {
            self.session.execute(sql).await?;
        }
        let is_latin1 = self.may_parse_as_latin1(applies.iter().map(|(_, apply)| *apply));
        if is_latin1 {
            self.session.execute(single_byte::ENTER).await?;
        }
        let (flavor, retries) = (self.session.flavor(), self.temporary.any_open());
        let mut encoder = Encoder::new(flavor, retries, self.checksum(), self.limit);
        let (committed, watched) = watch::channel(None);
        let reporting = report(watched, self.reached);
        tokio::select! {
            biased;
            done = self.commit_each(applies, &mut encoder, &committed) => done?,
            never = reporting => match never {},
        }
        let leave = if is_latin1 { single_byte::LEAVE } else { "" };
        let ended = self.session.execute_unbounded(format!("{};{leave}", encoder.end())).await;
        ended.map_err(|error| joined(error.into(), last_mark))?;
        self.end_logged(last_mark, last, logged_batch::DELETE).await
    }

    /// The last transaction may still need [`Encoder::end`].
    async fn commit_each(
        &mut self,
        applies: &[(Mark, &Apply)],
        encoder: &mut Encoder,
        committed: &watch::Sender<Option<Mark>>,
    ) -> Result<(), Error> {
        let mut encoded = applies.iter().map(|(_, apply)| encoder.packets(apply, &self.engines));
        let (mut next, mut previous) = (encoded.next(), None::<Mark>);
        for &(mark, apply) in applies {
            let mut packets = next.unwrap_or_default().into_iter();
            // At once, because this transaction may wait for a lock.
            let note = || {
                if previous.is_some() {
                    committed.send_replace(previous);
                }
            };
            let executing = async {
                self.session.execute_observed(&packets.next().unwrap_or_default(), note).await?;
                for packet in packets {
                    self.session.execute_unbounded(packet).await?;
                }
                Ok::<_, Error>(())
            };
            let meanwhile = async {
                self.prefetch.advance(mark.lsn);
                encoded.next()
            };
            let done;
            (done, next) = tokio::join!(biased; executing, meanwhile);
            done.map_err(|error| match error.class() {
                ErrorClass::Fatal => joined(error, mark),
                _ => error.at(&apply.place),
            })?;
            previous = Some(mark);
            if self.temporary.any_open() {
                self.at = Some(mark.lsn);
            }
        }
        Ok(())
    }

    /// One transaction of any kind that has a GTID. With `has_intent`, the caller's intent covers a crash.
    pub async fn logged(
        &mut self,
        mark: Mark,
        apply: &Apply,
        has_intent: bool,
    ) -> Result<(), Error> {
        if self.session.flavor() == Flavor::Mysql
            && let Some(xid) = &apply.changes.xid
            && let Some(lsn) = parked::find(&mut self.session, xid).await?
            && let Some(prepare) = parked::gtid_at(&self.parts.reader, lsn).await?
        {
            log_empty(&mut self.session, &prepare).await?;
        }
        if apply.executes() {
            if !has_intent {
                let gtids = Vec::from_iter(&apply.origin.gtid);
                logged_batch::begin(&mut self.session, &mark, &gtids).await?;
            }
            let (begin, end) = self.frame(&[apply]);
            self.session.execute_unbounded(begin.join(";")).await?;
            self.send_all(&[&apply.changes]).await?;
            self.session.execute_unbounded(end).await?;
            self.at = Some(mark.lsn);
        }
        let delete = if has_intent { intent::DELETE } else { logged_batch::DELETE };
        self.end_logged(mark, apply, delete).await
    }

    /// Makes sure that the binlog has the transaction's GTID, then deletes the intent and moves the checkpoint.
    async fn end_logged(&mut self, mark: Mark, apply: &Apply, delete: &str) -> Result<(), Error> {
        let may_lack_gtid = match self.session.flavor() {
            // It logs nothing for a transaction that has changed no row.
            Flavor::Mariadb => true,
            // The GTID of an XA PREPARE stays free until the transaction ends, for a promotion (`parked`).
            Flavor::Mysql => !apply.executes() && apply.class != TransactionClass::XaPrepare,
        };
        if let Some(gtid) = apply.origin.gtid.as_ref().filter(|_| may_lack_gtid) {
            log_empty(&mut self.session, gtid).await?;
        }
        let advance = checkpoint::advance(&mark, self.format.lsn, Some(&apply.origin));
        let parking = own_statement(apply).map_or(String::new(), |sql| sql + ";");
        self.send(vec![format!("BEGIN;{advance};{parking}{delete};COMMIT").into_bytes()], 1).await
    }
}

/// Reports the first commit at once, and later ones after a pause.
async fn report(mut committed: watch::Receiver<Option<Mark>>, reached: &Reached<'_>) -> Infallible {
    while committed.changed().await.is_ok() {
        let mark = *committed.borrow_and_update();
        mark.into_iter().for_each(|it| reached(Some(it.lsn), it.timestamp));
        sleep(REPORT_PAUSE).await;
    }
    std::future::pending().await
}

/// Applying the transactions up to `mark` singly finds out which one the server has refused.
fn joined(error: Error, mark: Mark) -> Error {
    match error.class() {
        ErrorClass::Fatal => Error::Joined { to: mark.lsn, source: Box::new(error) },
        _ => error,
    }
}
