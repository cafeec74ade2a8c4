//! The applier's session and its state. The other files of this folder add what it does.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::freshness::Visibility;
use plimsoll_replication::report::Applying;
use tokio::sync::watch;
use tokio::time::Instant;
use wal::{LogReader, Lsn, Timestamp};

use super::engines::Engines;
use super::parallel::Parallel;
use super::prefetch::Prefetch;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::packet::{self, PacketLimit};
use crate::apply::plan::schedule::{Limits, Mark};
use crate::apply::position::intent::Intent;
use crate::apply::read::outlook::Outlook;
use crate::apply::views::Views;
use crate::apply::{Error, Format};
use crate::power_loss::PowerWatch;

#[derive(Debug, Clone)]
pub struct ApplierOptions {
    /// This member, for the checkpoint.
    pub member: MemberName,
    /// The server to apply to.
    pub server: ServerConfig,
    /// The server logs each transaction in its own binlog, under the source's GTID. Off by default.
    pub replica_binlog: bool,
    /// How much one server transaction may hold.
    pub limits: Limits,
}

/// The open server transaction of an early execution.
pub(crate) struct Early {
    pub marks: Vec<Mark>,
    /// When it is rolled back.
    pub until: Instant,
}

/// The chunked transaction in progress.
#[derive(Debug, Default)]
pub(crate) struct Chunked {
    /// What its chunks so far amount to, without their rows.
    pub changes: Changes,
    /// Its chunks are being executed in an open server transaction.
    pub executing: bool,
    pub outlook: Option<Outlook>,
}

/// The worker's inputs, which outlive a session.
pub(crate) struct Parts {
    pub options: ApplierOptions,
    pub reader: LogReader,
    pub visible: watch::Receiver<Option<Lsn>>,
    /// The last record that is written here, committed or not.
    pub written: watch::Receiver<Option<Lsn>>,
    pub shown: Visibility,
    pub views: Views,
    pub applying: watch::Sender<Applying>,
    /// The time that it has worked at its limit.
    pub busy_micros: Arc<AtomicU64>,
    /// Held while non-transactional tables are changed or overrides are in force. A stop waits for it.
    pub uninterrupted: tokio::sync::Mutex<()>,
    /// At a member's own server.
    pub power: Option<PowerWatch>,
}

pub(crate) struct Worker<'a> {
    pub parts: &'a Parts,
    pub session: Session,
    pub limit: PacketLimit,
    pub format: Format,
    pub intent: Option<Intent>,
    pub engines: Engines,
    pub keys: crate::apply::plan::compact::Catalog,
    pub temporary: super::temporary::TemporaryTables,
    pub programs: crate::apply::statements::StoredPrograms,
    /// Holds [`Parts::uninterrupted`] while accounts or tables are changed for statements.
    pub overriding: Option<tokio::sync::MutexGuard<'a, ()>>,
    pub chunked: Chunked,
    pub prefetch: Prefetch,
    pub parallel: Parallel,
    /// When the last run committed, or the first of those under way began.
    pub last_commit: Instant,
    /// Called with each mark that is durable at the server. The LSN is `None` if only the timestamp has advanced.
    pub reached: &'a Reached<'a>,
    /// The last mark that was reached.
    pub at: Option<Lsn>,
    /// Executed, and not committed.
    pub early: Option<Early>,
    /// Nothing is executed early before this.
    pub early_from: Instant,
    /// The session has the lock timeouts of early execution.
    pub short_lock_waits: bool,
}

/// The callback for apply progress.
pub(crate) type Reached<'a> = dyn Fn(Option<Lsn>, Timestamp) + Send + Sync + 'a;

impl Worker<'_> {
    /// Everything up to `mark` is durable at the server.
    pub fn reached(&mut self, mark: Mark) {
        self.at = Some(mark.lsn);
        self.parts.applying.send_replace(Applying { applied: self.at, long: None });
        (self.reached)(Some(mark.lsn), mark.timestamp);
    }

    /// Whether row events end with a CRC32.
    pub fn checksum(&self) -> bool {
        !self.format.checksum.is_empty()
    }

    /// Sends the format description for the row events that follow.
    pub async fn set_format(&mut self, format: Format) -> Result<(), Error> {
        let sent = self.session.execute(packet::binlog_statement(&format.event)).await;
        sent.map_err(|error| {
            error.or_privilege(
                "apply row events (BINLOG)",
                "SUPER (MySQL: BINLOG_ADMIN and REPLICATION_APPLIER; MariaDB: BINLOG REPLAY)",
            )
        })?;
        if self.session.flavor() == Flavor::Mysql {
            // It leaves gtid_next undetermined, and then the next BEGIN or write fails (1782).
            self.session.execute("SET gtid_next='AUTOMATIC'").await?;
        }
        self.format = format;
        self.drop_temporary_tables_after_restart().await
    }
}
