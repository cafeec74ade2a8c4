//! Switches MySQL's `gtid_mode` on without a restart.

use plimsoll_mysql::server::{Error, Family, Session, text};
use plimsoll_node::config::ServerConfig;

use super::server::NO_OP;

/// Persisted first: MySQL does not start with `gtid_mode=ON` alone.
pub const ENFORCE: &str = "SET PERSIST enforce_gtid_consistency=ON";
/// The same settings in an option file.
pub const OPTIONS: [&str; 2] = ["enforce_gtid_consistency=ON", "gtid_mode=ON"];
const BELOW_ON: [&str; 3] = ["OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE"];

/// The statements that lead from the mode `now` to ON, one mode at a time.
pub fn steps(now: &str) -> Vec<String> {
    let Some(at) = BELOW_ON.iter().position(|mode| *mode == now) else { return Vec::new() };
    let between = BELOW_ON[at + 1..].iter().map(|mode| format!("SET GLOBAL gtid_mode={mode}"));
    let last = "SET PERSIST gtid_mode=ON".to_owned();
    [ENFORCE.to_owned()].into_iter().chain(between).chain([last]).collect()
}

/// Logs a transaction that changes nothing, so that the replicas of an idle source see a GTID too.
pub async fn announce(session: &mut Session) -> Result<(), Error> {
    session.execute(format!("SET sql_log_bin=1;{NO_OP};SET sql_log_bin=0")).await.map(drop)
}

/// With `manage_settings`, enables GTIDs at a replica whose last applied transaction had one.
pub async fn follow_source(session: &mut Session, server: &ServerConfig) -> Result<(), Error> {
    if !server.manage_settings || session.family() != Family::Mysql {
        return Ok(());
    }
    let row = session.row("SELECT @@GLOBAL.gtid_mode").await?;
    let now = text(&row, 0);
    if now == "ON" {
        return Ok(());
    }
    let applied = "SELECT gtid FROM plimsoll.checkpoint WHERE role='replica'";
    let has_gtid = match session.value(applied).await {
        // It has not been seeded yet.
        Err(error) if error.number().is_some() => false,
        gtid => gtid?.is_some(),
    };
    if has_gtid {
        tracing::info!("enabling GTIDs, because the source has them now");
        session.execute(steps(&now).join(";")).await?;
    }
    Ok(())
}
