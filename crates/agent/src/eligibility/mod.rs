//! Decides whether this member's server may be promoted and may serve reads.
//!
//! The replica's own agent decides and stores the findings, so they need neither the source nor the
//! coordinator. `findings` is the decision and `checker` the task that feeds it: `errant` looks for local
//! writes, and `inventory` lists schemas, tables and accounts. The source lists its own in `publish`, and
//! `ddl` tells a missing object from one whose DDL is still being replicated.

mod checker;
mod ddl;
mod errant;
mod findings;
mod inventory;
mod publish;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

pub(super) use checker::start;
pub(super) use findings::Decision;
#[doc(hidden)]
pub use findings::Verified;
#[doc(hidden)]
pub use inventory::Inventory;
pub(super) use publish::publish;

/// The checker may be waiting for a server that does not answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What the checker is told. It checks the server before it handles each.
pub(super) enum Event {
    /// Nothing changed, but the caller needs a current decision.
    Check,
    /// The operator restored the data and declared its position.
    Adopted,
    /// The run of `plimsoll verify` with this id is about to open a snapshot.
    Verifying(String),
    Verified(Verified),
    /// The operator overrides all current findings.
    Accepted,
}

/// An event, and where to say whether its result is stored.
type Request = (Event, oneshot::Sender<Result<(), String>>);

/// The handle that the agent's other parts hold.
#[derive(Clone, Default)]
pub(super) struct Eligibility {
    /// Unset at a witness.
    checker: Arc<OnceLock<mpsc::Sender<Request>>>,
    published: watch::Sender<Option<Arc<Inventory>>>,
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

    /// The newest inventory that this member took as the source.
    pub fn published(&self) -> watch::Receiver<Option<Arc<Inventory>>> {
        self.published.subscribe()
    }
}
