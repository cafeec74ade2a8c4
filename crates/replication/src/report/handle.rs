//! The handle through which an agent sends requests and reports to the coordinator, and watches the link's state.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{Grant, MemberName, Shipper};
use plimsoll_node::explain::Code;
use tokio::sync::{mpsc, oneshot, watch};
use wal::{ClusterId, Incarnation, Lsn};

use super::message::{Ask, Registration, Reply};
use super::{Consumer, ConsumerAsk, Controls, Error, Report};
use crate::timestamp;

/// How long a request waits for its answer, the time to reach a coordinator included.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The state of the link to the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkState {
    /// Not connected (yet, or any more), and why.
    Connecting {
        /// The last failure; empty before the first attempt.
        why: String,
    },
    Registered {
        /// `host:port` of the coordinator.
        coordinator: String,
        /// The coordinator's cluster.
        cluster: ClusterId,
    },
    /// The coordinator has refused this member. The link keeps retrying.
    Refused { code: Code, reason: String },
}

/// A request queued for the link's task.
#[derive(Debug)]
pub(super) struct Asking {
    pub(super) ask: Ask,
    pub(super) answer: oneshot::Sender<Reply>,
}

/// Cheap to clone; the link ends when the last one is gone.
#[derive(Debug, Clone)]
pub struct Handle {
    pub(super) member: MemberName,
    pub(super) coordinators: Arc<[String]>,
    pub(super) asks: mpsc::Sender<Asking>,
    pub(super) report: watch::Sender<Report>,
    pub(super) registration: watch::Sender<Registration>,
    pub(super) controls: watch::Receiver<Controls>,
    pub(super) state: watch::Receiver<LinkState>,
}

impl Handle {
    /// Requests a new epoch for this member's shipper. Every successful call uses up an epoch.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason (not the source, bootstrap, excluded), [`Error::NoAnswer`].
    pub async fn grant(&self, incarnation: Incarnation) -> Result<Grant, Error> {
        let ask = Ask::Grant { member: self.member.clone(), incarnation };
        match self.ask(ask).await? {
            Reply::Granted(grant) => Ok(grant),
            other => Err(unexpected("an epoch", other)),
        }
    }

    /// Reports that this shipper's EpochStart is committed under all of its policies. Idempotent, and durable at the
    /// coordinator on return.
    ///
    /// # Errors
    /// [`Error::Fenced`] if a newer grant exists, [`Error::NoAnswer`]: try again.
    pub async fn epoch_complete(&self, shipper: Shipper, lsn: Lsn) -> Result<(), Error> {
        noted(
            "a record of the start of an epoch",
            self.ask(Ask::EpochComplete { shipper, lsn }).await?,
        )
    }

    /// Reports that the Membership record of `generation` is committed under both the old and the new policy.
    /// Idempotent, and durable at the coordinator on return.
    ///
    /// # Errors
    /// [`Error::Fenced`] if a newer grant exists, [`Error::Refused`] if no such change is under way,
    /// [`Error::NoAnswer`]: try again.
    pub async fn config_committed(&self, shipper: Shipper, generation: u64) -> Result<(), Error> {
        let ask = Ask::ConfigCommitted { shipper, generation };
        noted("a record of a configuration change", self.ask(ask).await?)
    }

    /// Reports that the source is read-only and all its writes are committed, or why that failed. Once success is
    /// recorded, another member is the source.
    ///
    /// # Errors
    /// [`Error::Refused`] if the switchover was called off, [`Error::Fenced`], [`Error::NoAnswer`]: try
    /// again.
    pub async fn handed_over(
        &self,
        shipper: Shipper,
        why_not: Option<String>,
    ) -> Result<(), Error> {
        noted(
            "a record of the end of an epoch",
            self.ask(Ask::HandedOver { shipper, why_not }).await?,
        )
    }

    /// Asks for named consumers, or changes one. What changed is durable at the coordinator when it
    /// returns; each may be repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason, [`Error::NoAnswer`].
    pub async fn consumer(&self, ask: ConsumerAsk) -> Result<Vec<Consumer>, Error> {
        match self.ask(Ask::Consumer(ask)).await? {
            Reply::Consumers(consumers) => Ok(consumers),
            other => Err(unexpected("consumers", other)),
        }
    }

    /// Changes the report that the link sends. Never waits. New measurements alone go with the next periodic report.
    pub fn update(&self, change: impl FnOnce(&mut Report)) {
        self.report.send_if_modified(|report| {
            let before = report.clone();
            change(report);
            *report != Report { performance: report.performance.clone(), ..before }
        });
    }

    /// The controls of the newest view; the defaults before the first.
    pub fn controls(&self) -> Controls {
        self.controls.borrow().clone()
    }

    /// A watch on [`Handle::controls`].
    pub fn watch_controls(&self) -> watch::Receiver<Controls> {
        self.controls.clone()
    }

    /// Registers again, for example after the log directory was created. The name remains that of the handshake.
    pub fn register(&self, registration: Registration) {
        self.registration.send_replace(registration);
    }

    /// Reports the state of this member's timestamp server.
    pub fn timestamps(&self, server_state: timestamp::TimestampState) {
        self.registration.send_if_modified(|registration| {
            let known = registration.timestamps.replace(server_state);
            known != Some(server_state)
        });
    }

    /// The link's state, for status output.
    pub fn state(&self) -> LinkState {
        self.state.borrow().clone()
    }

    /// Whether a coordinator is connected, and has accepted this member.
    pub fn is_registered(&self) -> bool {
        matches!(*self.state.borrow(), LinkState::Registered { .. })
    }

    /// A watch on [`Handle::state`].
    pub fn watch_state(&self) -> watch::Receiver<LinkState> {
        self.state.clone()
    }

    async fn ask(&self, ask: Ask) -> Result<Reply, Error> {
        let no_answer = || Error::NoAnswer { coordinators: self.coordinators.to_vec() };
        let (answer, answered) = oneshot::channel();
        let asking = async {
            self.asks.send(Asking { ask, answer }).await.map_err(|_| Error::Stopped)?;
            // Dropped without an answer: the connection was lost meanwhile.
            answered.await.map_err(|_| no_answer())
        };
        tokio::time::timeout(ANSWER_WITHIN, asking).await.map_err(|_| no_answer())?
    }
}

fn noted(asked: &'static str, reply: Reply) -> Result<(), Error> {
    match reply {
        Reply::Noted => Ok(()),
        other => Err(unexpected(asked, other)),
    }
}

fn unexpected(asked: &'static str, reply: Reply) -> Error {
    let got = match reply {
        Reply::Refused { code, reason } => return Error::Refused { code, reason },
        Reply::Fenced => return Error::Fenced,
        Reply::Registered { .. } => "a registration",
        Reply::Granted(_) => "an epoch",
        Reply::Noted => "an acknowledgement",
        Reply::Consumers(_) => "consumers",
    };
    Error::Unexpected { asked, got }
}
