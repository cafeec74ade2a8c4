//! An operator's commands for a stopped applier: show the failed transaction, retry it, or skip it.
//!
//! A skip moves the checkpoint past exactly one transaction and inserts a row into `plimsoll.skipped`,
//! in one server transaction (I8, I9). `stop` classifies the applier's error, `extent` finds the
//! transaction's records, `preview` describes it, and `history` reads and writes the table. `rejected`
//! prepares a retry.

mod extent;
pub mod history;
mod preview;
mod rejected;
mod secrets;
mod stop;

use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{LogReader, Lsn};

use self::extent::Extent;
use self::history::SkippedTransaction;
pub use self::preview::FailedTransaction;
pub(super) use self::rejected::{check_intent, settle};
pub use self::stop::Stop;
use super::Error;
use super::plan::work::Origin;
use super::position::checkpoint;
use super::position::intent;
use super::position::lock;
use super::position::logged_batch;
use super::position::parked;
use crate::gtids::server::log_empty;

/// Longer than the wait for the applier's lock.
const DEADLINE: Duration = Duration::from_secs(30);
/// The width of the columns `skipped_by` and `reason`, in characters.
const TEXT_MAX: usize = 255;

/// A request to skip the transaction at which the applier is stopped.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipRequest {
    /// The LSN in the applier's error. Any other is refused.
    pub lsn: Lsn,
    /// Who skips it, for the record. It is not authenticated.
    pub by: String,
    /// Why, for the record.
    pub reason: String,
}

impl SkipRequest {
    /// # Errors
    /// Which field cannot be recorded.
    pub fn validate(&self) -> Result<(), String> {
        for (field, text) in [("by", &self.by), ("reason", &self.reason)] {
            let too_long = text.chars().count() > TEXT_MAX;
            if text.trim().is_empty() || too_long || text.contains(char::is_control) {
                return Err(format!("`{field}` must be one line of 1 to {TEXT_MAX} characters"));
            }
        }
        Ok(())
    }
}

/// The state of a replica's applier.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ApplierStatus {
    /// It applies nothing until an operator retries or skips.
    pub stopped: bool,
    /// The last record that the server has applied.
    pub applied_lsn: Option<Lsn>,
    /// Why it is stopped, or what it is waiting for.
    pub error: Option<Coded>,
    /// The transaction at which it is stopped.
    pub transaction: Option<FailedTransaction>,
    /// Why a skip would be refused although it is stopped.
    pub skip_refused: Option<String>,
    /// The 20 latest skips, newest first; `null` if the server does not answer.
    pub skipped: Option<Vec<SkippedTransaction>>,
}

/// A replica's server and log.
pub struct Replica<'a> {
    pub server: &'a ServerConfig,
    /// The server writes its own binlog, with the source's GTIDs.
    pub replica_binlog: bool,
    pub reader: &'a LogReader,
    /// The last record known to be committed.
    pub visible: Option<Lsn>,
}

impl Replica<'_> {
    /// Describes the transaction that a skip would pass over.
    ///
    /// # Errors
    /// Why a skip would be refused.
    pub async fn show(&self, stop: &Stop) -> Result<FailedTransaction, Coded> {
        let place = stop.skippable()?.clone();
        let mut session = Session::open(self.server, DEADLINE).await.map_err(coded)?;
        let extent = self.locate(&mut session, place.lsn).await?;
        // The rows of an XA COMMIT are in its XA PREPARE.
        let prepared = parked::parked(&mut session).await.map_err(coded)?;
        let prepared = prepared.into_iter().find(|(xid, _)| extent.ends_xa.as_ref() == Some(xid));
        session.close().await;
        let reader = self.reader.clone();
        let describe = move || preview::of(&reader, &place, &extent, prepared.map(|(_, lsn)| lsn));
        tokio::task::spawn_blocking(describe).await.map_err(|_| coded(Error::ReaderGone))
    }

    /// Makes the next applier session execute a rejected transaction again.
    ///
    /// # Errors
    /// The server does not answer, or would ignore the transaction.
    pub async fn prepare_retry(&self, stop: &Stop) -> Result<(), Coded> {
        rejected::prepare_retry(stop, self.server, self.replica_binlog).await
    }

    /// Skips the transaction at which the applier is stopped.
    ///
    /// # Errors
    /// [`Code::SKIP_REFUSED`] with the reason, or the error of the server or the log.
    pub async fn skip(
        &self,
        stop: &Stop,
        request: &SkipRequest,
    ) -> Result<SkippedTransaction, Coded> {
        let lsn = stop.skippable()?.lsn;
        if lsn != request.lsn {
            return Err(refused(format!(
                "the applier is stopped at LSN {lsn}, not {}",
                request.lsn
            )));
        }
        let mut session = locked_session(self.server).await.map_err(coded)?;
        let extent = self.locate(&mut session, lsn).await?;
        let insert = history::insert(request, &stop.error, extent.transaction.as_ref());
        let skipped =
            commit(&mut session, &extent, insert, self.replica_binlog).await.map_err(coded)?;
        unlock(session).await;
        Ok(skipped)
    }

    /// Finds the transaction that contains `lsn`, which must be the next one after the checkpoint.
    async fn locate(&self, session: &mut Session, lsn: Lsn) -> Result<Extent, Coded> {
        let found = checkpoint::read(session).await.map_err(coded)?;
        let found = found.ok_or_else(|| refused("the server has no checkpoint"))?;
        let applied = found.replica_of(self.reader.cluster()).map_err(coded)?;
        let next = Lsn::after(applied.map(|(lsn, _)| lsn));
        let (reader, visible) = (self.reader.clone(), self.visible);
        let find = tokio::task::spawn_blocking(move || extent::find(&reader, next, lsn, visible));
        let extent = find.await.map_err(|_| coded(Error::ReaderGone))??;
        match intent::read(session).await.map_err(coded)? {
            Some(intent) if !(extent.first..=extent.last.lsn).contains(&intent.lsn) => {
                Err(coded(Error::StrayIntent { intent: intent.lsn.get(), next: lsn }))
            }
            _ => Ok(extent),
        }
    }
}

/// Records the skip and moves the checkpoint, in one server transaction.
async fn commit(
    session: &mut Session,
    extent: &Extent,
    insert: String,
    replica_binlog: bool,
) -> Result<SkippedTransaction, Error> {
    let origin = extent.transaction.as_ref();
    let origin = origin.map(|one| Origin { gtid: one.gtid.clone(), end: one.end.clone() });
    let mut sql =
        ["BEGIN", intent::DELETE, logged_batch::DELETE, &insert].map(str::to_owned).to_vec();
    sql.extend(extent.ends_xa.as_deref().map(parked::delete));
    sql.push(checkpoint::advance(&extent.last, extent.format.lsn, origin.as_ref()));
    if session.execute(sql.join(";")).await?.last() != Some(&1) {
        return Err(Error::CheckpointLost);
    }
    let inserted = history::latest(session).await?.into_iter().next();
    let inserted = inserted.ok_or(Error::BadRow { table: "skipped", found: String::new() })?;
    session.execute("COMMIT").await?;
    if let Some(gtid) = origin.and_then(|origin| origin.gtid).filter(|_| replica_binlog) {
        log_empty(session, &gtid).await?;
    }
    Ok(inserted)
}

/// A session without a binlog that keeps every applier away.
async fn locked_session(server: &ServerConfig) -> Result<Session, Error> {
    let mut session = Session::open(server, DEADLINE).await?;
    session.without_binlog().await?;
    match lock::take(&mut session, lock::SOON_SECONDS).await? {
        true => Ok(session),
        false => Err(Error::Busy),
    }
}

async fn unlock(mut session: Session) {
    // Closing releases the lock too, but possibly after the next applier has asked for it.
    let _ = session.execute("DO RELEASE_LOCK('plimsoll.applier')").await;
    session.close().await;
}

fn refused(why: impl Into<String>) -> Coded {
    Coded::new(Code::SKIP_REFUSED, why)
}

fn coded(error: impl Into<Error>) -> Coded {
    let error = error.into();
    Coded::new(error.code(), error.to_string())
}
