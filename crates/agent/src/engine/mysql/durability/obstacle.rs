//! Why a server must keep flushing although the coordinator permits less.

use plimsoll_mysql::server::data_directory::DataDirectory;
use plimsoll_mysql::server::flushes::Flushes;
use plimsoll_mysql::server::{Error, Flavor, Session, version};
use plimsoll_mysql_backend::seed;
use plimsoll_node::config::ServerConfig;

use super::level::Level;
use crate::engine::mysql::health::disks::is_on_this_host;

/// From this version on, DDL flushes the redo log before it changes a table's files.
const MARIADB_ATOMIC_DDL: (u32, u32, u32) = (10, 6, 0);

pub(super) async fn find(
    session: &mut Session,
    server: &ServerConfig,
    (level, now): (Level, &Flushes),
) -> Result<Option<&'static str>, Error> {
    let is_mariadb = session.flavor() == Flavor::Mariadb;
    let is_old = is_mariadb
        && version::numbers(session.version()).is_none_or(|found| found < MARIADB_ATOMIC_DDL);
    Ok(if is_old {
        Some("it needs MariaDB 10.6 or later")
    } else if !now.are_full() && !now.are_relaxed() {
        Some("set sync_binlog and innodb_flush_log_at_trx_commit to 1 first")
    } else if level != Level::Marked && !is_mariadb {
        None
    } else if !is_on_this_host(server, session.value("SELECT @@hostname").await?.as_deref()).await {
        Some("its agent must run on the same Linux host, with the same host name")
    } else if is_mariadb && let Some(obstacle) = DataDirectory::of(session).await?.obstacle() {
        Some(obstacle)
    } else if level == Level::Marked && !seed::has_privileges(session).await? {
        Some("the agent's account needs ALL PRIVILEGES on *.*, to seed it after a power loss")
    } else {
        None
    })
}
