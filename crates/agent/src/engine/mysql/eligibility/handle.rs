//! How the other parts send events to the checker, and read the source's inventory.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply::skip::history::SkippedTransaction;
use tokio::sync::{mpsc, oneshot, watch};
use wal::{BinlogPosition, LogReader};

use super::errant::{self, Checked};
use super::findings::Verified;
use super::inventory::Inventory;

/// The checker may be waiting for a server that does not answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Input to the checker, which checks the server before it handles each event.
pub(crate) enum Event {
    /// Nothing changed, but the caller needs a current decision.
    Check,
    /// The operator is about to declare the position, which then needs a run of verify.
    Adopting,
    /// The operator restored the data and declared its position.
    Adopted,
    /// The data and accounts were replaced with a snapshot, and the binlog was reset.
    Seeded,
    /// The run of `plimsoll verify` with this id is about to open a snapshot.
    Verifying(String),
    Verified(Verified),
    /// The operator skipped this transaction.
    Skipped(SkippedTransaction),
    /// The time zone tables differ from the source's, which have this checksum. `None`: they are equal.
    TimeZones(Option<String>),
    /// The operator overrides all current findings.
    Accepted,
}

/// An event, and where to say whether its result is stored.
pub(super) type Request = (Event, oneshot::Sender<Result<(), String>>);

/// The handle that the agent's other parts hold.
#[derive(Clone, Default)]
pub(crate) struct Eligibility {
    /// Unset at a witness.
    pub(super) checker: Arc<OnceLock<mpsc::Sender<Request>>>,
    pub(super) published: watch::Sender<Option<Arc<Inventory>>>,
    /// How far the binlog is checked, and the errant transaction that was found up to there.
    pub(super) binlog: watch::Sender<(Option<Checked>, Option<String>)>,
}

impl Eligibility {
    /// Returns when the event is reflected in the agent's state and on disk.
    ///
    /// # Errors
    /// Why it is not stored yet. The checker keeps trying.
    pub async fn record(&self, event: Event) -> Result<(), String> {
        let checker = self.checker.get().ok_or("this member has no server")?;
        let (done, result) = oneshot::channel();
        let recorded = async {
            checker.send((event, done)).await.ok()?;
            result.await.ok()
        };
        let result = tokio::time::timeout(TIMEOUT, recorded).await.ok().flatten();
        result.ok_or("the server or the agent's disk does not answer")?
    }

    /// As [`Eligibility::record`], for a caller that goes on in any case.
    pub async fn notify(&self, event: Event) {
        if let Err(error) = self.record(event).await {
            tracing::debug!(error, "the eligibility check is not finished");
        }
    }

    /// Describes a local write before `end`, where capture starts at a server that is being promoted. It does not wait
    /// for the checker, which may be listing tables.
    pub async fn local_write(
        &self,
        session: &mut Session,
        log: &LogReader,
        replica_binlog: bool,
        end: &BinlogPosition,
    ) -> Result<Option<String>, server::Error> {
        let known = self.binlog.borrow().clone();
        match known {
            (Some(from), None) if from.position < *end => {
                errant::first(session, log, replica_binlog, &from, end).await
            }
            (_, found) => Ok(found),
        }
    }

    /// The newest inventory that this member took as the source.
    pub fn published(&self) -> watch::Receiver<Option<Arc<Inventory>>> {
        self.published.subscribe()
    }
}
