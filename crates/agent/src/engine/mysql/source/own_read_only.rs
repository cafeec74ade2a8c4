//! Whether the agent may make a read-only source writable (I18).
//!
//! In observe mode, failover belongs to another tool or a person, and `read_only` may be their fence. The agent then
//! undoes only what it has set itself: at a replica, or for a switchover. A file records that across a restart.

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_node::Error;
use wal::Disk;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::semi_sync::switch;
use crate::engine::mysql::{capture, event_scheduler};
use crate::state::Mode;

const FILE: &str = "read-only-by-agent";

/// Before a switchover sets `read_only`.
pub(super) async fn before_switchover(
    parts: &MysqlParts,
    session: &mut Session,
) -> Result<(), Error> {
    if server::is_read_only(session).await? { Ok(()) } else { record(parts) }
}

/// Before the checkpoint says "source", after which nothing else shows that the server was our replica.
pub(super) async fn before_promotion(
    parts: &MysqlParts,
    session: &mut Session,
) -> Result<(), Error> {
    let cluster = parts.log.cluster().to_string();
    match apply::read_checkpoint(session).await? {
        Some(found) if found.role == Role::Replica && found.cluster == cluster => record(parts),
        _ => Ok(()),
    }
}

/// Makes the source writable, unless someone else has made it read-only in observe mode.
pub(super) async fn make_writable(parts: &MysqlParts, session: &mut Session) -> Result<(), Error> {
    if !observes(parts) || is_set(parts) {
        event_scheduler::make_writable(&parts.shared, &parts.link, session).await?;
    }
    capture::remove(&parts.config.data_dir, FILE)
}

/// Whether the agent itself has made the server read-only.
pub(super) fn is_set(parts: &MysqlParts) -> bool {
    parts.config.data_dir.join(FILE).exists()
}

pub(super) fn observes(parts: &MysqlParts) -> bool {
    parts.config.is_external() || switch::mode(&parts.semi_sync) == Mode::Observe
}

/// A protected source is always made writable, so its failover need not wait for this fsync.
fn record(parts: &MysqlParts) -> Result<(), Error> {
    if observes(parts) {
        let stored = Disk::system().replace(&parts.config.data_dir.join(FILE), b"");
        stored.map_err(plimsoll_replication::log::Error::Log)?;
    }
    Ok(())
}
