//! Where the coordinator's state lives: one value, changed only by compare-and-set.
//!
//! In: a state and the revision it was made from. Out: the next revision, durable. Of several coordinators
//! on one store, the one with the lease leads, and the others stand by.
//! Invariants: of two coordinators that read the same revision, at most one can write (otherwise an epoch could be
//! granted twice); and a coordinator that has lost its lease cannot write, whatever its clock says. A lease is
//! reported as shorter than it is, so that its holder stops answering before the next leader starts.
//! [`embedded`]: one file with one owner. [`etcd`]: for several.

mod document;
mod embedded;
mod etcd;
mod history;

use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::config::{CoordinatorConfig, StoreConfig};
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::engine::State;

pub(crate) use document::{Document, DocumentStore, load_state, save_state};
pub use embedded::EmbeddedStore;
pub(crate) use embedded::FILE as EMBEDDED_FILE;
pub(crate) use etcd::EtcdMember;
pub use etcd::EtcdStore;
pub(crate) use history::replace as replace_file;

/// Grows with each write of a store.
pub type Revision = u64;

/// A coordinator's addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// `host:port` of its HTTP.
    pub http: String,
    /// `host:port` for agents and routers.
    pub listen: String,
}

/// Which coordinator is the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lease {
    /// This coordinator, until then at least.
    Ours(Instant),
    /// Another one.
    Theirs(Leader),
}

/// A store of one state.
pub trait Store: Clone + Send + Sync + 'static {
    /// Renews this coordinator's lease, acquires it if it is free, or else returns its holder. It is called a few
    /// times a second, and so also detects the expiry of another's lease. [`Error::Deposed`] means that the lease was
    /// lost; it is not acquired again before the next call.
    fn lease(&self) -> impl Future<Output = Result<Lease, Error>> + Send;

    /// Releases the lease, so that other coordinators need not wait for its expiry. Nothing is written afterwards.
    fn release(&self) -> impl Future<Output = ()> + Send;

    /// Returns the lease's holder without acquiring or renewing it. Releases it if this coordinator still holds it.
    fn stand_aside(&self) -> impl Future<Output = Result<Option<Leader>, Error>> + Send;

    /// The state and its revision; `None` for a new store.
    fn load(&self) -> impl Future<Output = Result<Option<(Revision, State)>, Error>> + Send;

    /// Writes `state` if the store is still at `expected` (`None`: still empty), and the lease still this
    /// coordinator's. Durable when it returns `Ok`. After an error nothing is known: the caller must load
    /// again, or end.
    fn compare_and_set(
        &self,
        expected: Option<Revision>,
        state: &State,
    ) -> impl Future<Output = Result<Revision, Error>> + Send;
}

/// The store that a configuration names.
#[derive(Debug, Clone)]
pub enum Configured {
    /// For one coordinator.
    Embedded(EmbeddedStore),
    /// For several.
    Etcd(EtcdStore),
}

impl Configured {
    /// Opens the embedded store, or creates the etcd client.
    pub fn open(config: &CoordinatorConfig) -> Result<Configured, Error> {
        match &config.store {
            StoreConfig::Folder(folder) => EmbeddedStore::open(folder).map(Configured::Embedded),
            StoreConfig::Etcd(etcd) => {
                let own = Leader { http: config.http.clone(), listen: config.listen.clone() };
                EtcdStore::new(etcd, &config.cluster.name, &own).map(Configured::Etcd)
            }
        }
    }
}

impl Store for Configured {
    async fn lease(&self) -> Result<Lease, Error> {
        match self {
            Configured::Embedded(store) => store.lease().await,
            Configured::Etcd(store) => store.lease().await,
        }
    }

    async fn release(&self) {
        match self {
            Configured::Embedded(store) => store.release().await,
            Configured::Etcd(store) => store.release().await,
        }
    }

    async fn stand_aside(&self) -> Result<Option<Leader>, Error> {
        match self {
            Configured::Embedded(store) => store.stand_aside().await,
            Configured::Etcd(store) => store.stand_aside().await,
        }
    }

    async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
        load_state(self).await
    }

    async fn compare_and_set(
        &self,
        expected: Option<Revision>,
        state: &State,
    ) -> Result<Revision, Error> {
        save_state(self, expected, state).await
    }
}

/// Effectively forever, but small enough not to overflow an `Instant`.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 86_400);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot create the coordinator's directory {}", path.display())]
    Folder {
        /// `data_dir`.
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// Another process has the file.
    #[error("{} is in use: is another coordinator running with this data_dir?", path.display())]
    InUse { path: PathBuf },
    #[error("cannot {doing} the coordinator's store {}", path.display())]
    Database {
        /// `open`, `read`, `write`.
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: Box<redb::Error>,
    },
    /// The stored bytes are not a state that this version can read.
    #[error("the coordinator's store {} holds no state that this version can read", path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    /// Another coordinator has written since the last read.
    #[error(
        "the store is at revision {found:?}, not {expected:?}: another coordinator wrote to it"
    )]
    Conflict {
        /// The revision that this coordinator read.
        expected: Option<Revision>,
        /// The store's current revision.
        found: Option<Revision>,
    },
    /// This coordinator's lease has expired, or another one holds it.
    #[error("this coordinator is no longer the leader: its lease has expired")]
    Deposed,
    /// Certificates, or the key, for etcd.
    #[error("coordinator.etcd")]
    Client(#[source] Box<plimsoll_node::Error>),
    /// No etcd node gave a valid answer.
    #[error("etcd: cannot {doing}: {why}")]
    Etcd {
        /// The operation that failed.
        doing: &'static str,
        /// The error from the last node tried.
        why: String,
    },
    /// The store was emptied, or replaced by an older copy.
    #[error(
        "the store lacks {lacks}, which this coordinator read from it earlier: it is an older \
         copy, so the coordinator makes no decisions. Restore its newest content, or rebuild it \
         with `plimsoll coordinator recover`"
    )]
    Older { lacks: String },
    /// The writing task was cancelled.
    #[error("the write to the store was interrupted")]
    BrokenOff,
}

impl Error {
    /// Never retried in place, because the store's content is unknown until it is loaded again.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Conflict { .. } | Error::Deposed => ErrorClass::Fenced,
            Error::Etcd { .. } | Error::Older { .. } => ErrorClass::Retry,
            _ => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Folder { .. } | Error::Database { .. } => Code::STORE,
            Error::InUse { .. } => Code::STORE_IN_USE,
            Error::Unreadable { .. } => Code::STORE_UNREADABLE,
            Error::Conflict { .. } | Error::Deposed => Code::STORE_CONFLICT,
            Error::Client(error) => error.code(),
            Error::Etcd { .. } => Code::ETCD,
            Error::Older { .. } => Code::STORE_OLD,
            Error::BrokenOff => Code::DEFECT,
        }
    }
}
