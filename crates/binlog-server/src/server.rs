//! The state that the connections of the binlog port share.

use std::path::Path;
use std::sync::{Arc, Mutex};

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::protocol::login::Greeting;
use plimsoll_mysql::protocol::server::rsa_key::LazyRsaKey;
use plimsoll_mysql::protocol::server::tls::Tls;
use plimsoll_mysql_backend::feed::Older;
use plimsoll_node::config::{BinlogConfig, ServerConfig};
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::BinlogReader;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use wal::Lsn;

use crate::binlog::{History, index};
use crate::connections::{Connections, Entry};
use crate::error::Error;
use crate::member::Member;

/// Each account lookup is a login of the agent at its server, and any client can cause one.
const LOOKUPS_MAX: usize = 2;

/// One member's binlog server.
pub struct BinlogServer {
    pub(crate) log: LogHandle,
    pub(crate) member: Box<dyn Member>,
    /// The agent's own login at the local server.
    pub(crate) agent: ServerConfig,
    pub(crate) connections: Arc<Connections>,
    pub(crate) tls: Tls,
    pub(crate) rsa_key: LazyRsaKey,
    pub(crate) lookups: Semaphore,
    /// The local server's latest greeting.
    pub(crate) greeting: Mutex<Option<Greeting>>,
    /// The GTIDs before the first available record. Finding them may cost a download.
    pub(crate) purged: Mutex<Option<(Lsn, GtidState)>>,
    pub(crate) archived: index::Archived,
    /// Held while the archive is searched for files.
    pub(crate) searching: Arc<tokio::sync::Mutex<()>>,
    /// For archive objects that readers are using.
    folder: Arc<Path>,
    /// Runs the archive's requests.
    runtime: Handle,
}

impl BinlogServer {
    /// `folder` is used only for the binlog server's temporary files. Fails if the certificate cannot be used.
    pub fn new(
        (config, agent): (&BinlogConfig, &ServerConfig),
        log: LogHandle,
        member: Box<dyn Member>,
        folder: &Path,
    ) -> anyhow::Result<Arc<BinlogServer>> {
        // Left by an agent that was killed. Usually there is none.
        drop(std::fs::remove_dir_all(folder));
        Ok(Arc::new(BinlogServer {
            log,
            member,
            agent: ServerConfig { fallback_port: None, ..agent.clone() },
            connections: Connections::new(config.connections),
            tls: Tls::new(config.tls.as_ref())?,
            rsa_key: LazyRsaKey::default(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            greeting: Mutex::default(),
            purged: Mutex::default(),
            archived: index::Archived::default(),
            searching: Arc::default(),
            folder: folder.into(),
            runtime: Handle::current(),
        }))
    }

    /// The SHA-256 of its TLS certificate.
    pub fn certificate(&self) -> [u8; 32] {
        self.tls.fingerprint()
    }

    /// The running dumps.
    pub fn readers(&self) -> Vec<BinlogReader> {
        let visible = *self.log.visible().borrow();
        let number = |lsn: Option<Lsn>| lsn.map_or(0, Lsn::get);
        let reader = |entry: Entry| {
            let progress = entry.progress?;
            let lag = self.member.age_after(progress.through);
            Some(BinlogReader {
                server_id: entry.server_id?,
                user: entry.login?.user,
                address: entry.address.ip().to_canonical().to_string(),
                position: progress.position.to_string(),
                lag_records: number(visible).saturating_sub(number(progress.through)),
                lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            })
        };
        self.connections.entries().into_iter().filter_map(reader).collect()
    }

    /// The first record of the oldest file that a dump is in.
    pub fn oldest_file_in_use(&self) -> Option<Lsn> {
        let entries = self.connections.entries().into_iter();
        entries.filter_map(|entry| Some(entry.progress?.position.file)).min()
    }

    /// The ids of its clients' connections at the local server.
    pub fn server_connections(&self) -> Vec<u32> {
        let entries = self.connections.entries().into_iter();
        entries.filter_map(|entry| Some(entry.login?.server_connection)).collect()
    }

    /// The `server_id` that readers see. All members have the same, so a change of member goes unnoticed.
    pub(crate) fn server_id(&self) -> u32 {
        crc32fast::hash(self.log.cluster().bytes()) & 0x3fff_ffff | 0x4000_0000
    }

    /// As [`BinlogServer::server_id`].
    pub(crate) fn server_uuid(&self) -> String {
        uuid::Uuid::from_bytes(*self.log.cluster().bytes()).to_string()
    }

    /// The last committed record in this member's log.
    pub(crate) fn visible(&self) -> Result<Lsn, Error> {
        let unknown =
            || Error::Unavailable("this member does not know the commit point yet".to_owned());
        self.log.visible().borrow().ok_or_else(unknown)
    }

    pub(crate) fn history(&self) -> History {
        let older =
            |archive| Older { runtime: self.runtime.clone(), archive, folder: self.folder.clone() };
        History::new(self.log.reader().clone(), self.member.archive().map(older))
    }

    /// Runs `read` on a thread that may block. It also gets the last committed record.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut History, Lsn) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (mut history, visible) = (self.history(), self.visible()?);
        spawn_blocking(move || read(&mut history, visible)).await?
    }
}
