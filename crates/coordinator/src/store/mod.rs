//! Where the coordinator's state lives: one value, changed only by compare-and-set.
//!
//! In: a state and the revision it was made from. Out: the next revision, durable. Of several coordinators
//! on one store, the one with the lease leads, and the others stand by.
//! Invariants: of two that read the same revision, one at most can write (otherwise an epoch could be granted
//! twice); and nobody writes whose lease is another's by now, whatever his clock says. A lease is told as
//! shorter than it is, so that its holder stops answering before another one begins.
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

/// Where a coordinator is found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// `host:port` of its HTTP.
    pub http: String,
    /// `host:port` for agents and routers.
    pub listen: String,
}

/// Who leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lease {
    /// This coordinator, until then at least.
    Ours(Instant),
    /// Another one.
    Theirs(Leader),
}

/// A store of one state.
pub trait Store: Clone + Send + Sync + 'static {
    /// Renews the lease of this coordinator, or takes it where nobody has it; else says who does. Asked a
    /// few times a second, it is also the watch for the end of another one. [`Error::Deposed`]: it was lost, and
    /// is not taken again before the next call.
    fn lease(&self) -> impl Future<Output = Result<Lease, Error>> + Send;

    /// Gives the lease back, so that nobody has to wait for its end. Nothing is written afterwards.
    fn release(&self) -> impl Future<Output = ()> + Send;

    /// Says who has the lease, without taking or renewing it. If that is still this coordinator, gives it back.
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
    /// Opens the folder, or gets ready to ask etcd.
    ///
    /// # Errors
    /// Those of [`EmbeddedStore::open`] and [`EtcdStore::new`].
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

/// As good as for ever, and within what a clock can say.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 86_400);

/// What can go wrong with a store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder cannot be made.
    #[error("cannot create the coordinator's directory {}", path.display())]
    Folder {
        /// `data_dir`.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// Another process has the file.
    #[error("{} is in use: is another coordinator running with this data_dir?", path.display())]
    InUse {
        /// The store's file.
        path: PathBuf,
    },
    /// The database says so.
    #[error("cannot {doing} the coordinator's store {}", path.display())]
    Database {
        /// `open`, `read`, `write`.
        doing: &'static str,
        /// The store's file.
        path: PathBuf,
        /// Why.
        #[source]
        source: Box<redb::Error>,
    },
    /// The bytes are there but are no state that this version knows.
    #[error("the coordinator's store {} holds no state that this version can read", path.display())]
    Unreadable {
        /// The store's file.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// Somebody else wrote meanwhile.
    #[error(
        "the store is at revision {found:?}, not {expected:?}: another coordinator wrote to it"
    )]
    Conflict {
        /// What this one had read.
        expected: Option<Revision>,
        /// What is there.
        found: Option<Revision>,
    },
    /// Its lease has run out, or is another's.
    #[error("this coordinator is no longer the leader: its lease has expired")]
    Deposed,
    /// Certificates, or the key, for etcd.
    #[error("coordinator.etcd")]
    Client(#[source] Box<plimsoll_node::Error>),
    /// No node of it answers as it should.
    #[error("etcd: cannot {doing}: {why}")]
    Etcd {
        /// What was asked of it.
        doing: &'static str,
        /// The last node's words.
        why: String,
    },
    /// Somebody put an older copy in its place, or emptied it.
    #[error(
        "the store lacks {lacks}, which this coordinator read from it earlier: it is an older \
         copy, so the coordinator makes no decisions. Restore its newest content, or rebuild it \
         with `plimsoll coordinator recover`"
    )]
    Older {
        /// What.
        lacks: String,
    },
    /// The task that wrote was ended from outside.
    #[error("the write to the store was interrupted")]
    BrokenOff,
}

impl Error {
    /// Never tried again in place: what the store holds is only known after a new load.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Conflict { .. } | Error::Deposed => ErrorClass::Fenced,
            Error::Etcd { .. } | Error::Older { .. } => ErrorClass::Retry,
            _ => ErrorClass::Fatal,
        }
    }

    /// Its page.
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
