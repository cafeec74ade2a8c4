//! Switches MySQL's `gtid_mode` on without a restart.

use plimsoll_mysql::server::{Error, Flavor, Session, text};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use super::server::NO_OP;
use crate::missing_table::unless_missing;

/// Persisted first: MySQL does not start with `gtid_mode=ON` alone.
pub(crate) const ENFORCE: &str = "SET PERSIST enforce_gtid_consistency=ON";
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

/// Whether the agent's account has set the mode, as [`follow_source`] does.
pub async fn is_set_by(session: &mut Session, user: &str) -> Result<bool, Error> {
    if session.flavor() != Flavor::Mysql {
        return Ok(false);
    }
    let sql =
        "SELECT SET_USER FROM performance_schema.variables_info WHERE VARIABLE_NAME='gtid_mode'";
    match session.value(sql).await {
        // MySQL 5.7 lacks the table, and the account may lack the privilege.
        Err(error) if error.number().is_some() => Ok(false),
        found => Ok(found?.as_deref() == Some(user)),
    }
}

/// With `manage_settings`, enables GTIDs at a replica whose last applied transaction had one. A refusal is only
/// logged: the server can replicate, and be promoted, without them.
pub async fn follow_source(session: &mut Session, server: &ServerConfig) -> Result<(), Error> {
    match enable_if_applied(session, server).await {
        Err(error) if error.number().is_some() => {
            tracing::warn!(code = %Code::VERIFY_NO_GTIDS, error = causes(&error), "cannot enable GTIDs, which the source has");
            Ok(())
        }
        other => other,
    }
}

async fn enable_if_applied(session: &mut Session, server: &ServerConfig) -> Result<(), Error> {
    if !server.manage_settings || session.flavor() != Flavor::Mysql {
        return Ok(());
    }
    let row = session.row("SELECT @@GLOBAL.gtid_mode").await?;
    let now = text(&row, 0);
    if now == "ON" {
        return Ok(());
    }
    let applied = "SELECT gtid FROM plimsoll.checkpoint WHERE role='replica'";
    if unless_missing(session.value(applied).await)?.is_some() {
        tracing::info!("enabling GTIDs, because the source has them now");
        session.execute(steps(&now).join(";")).await?;
    }
    Ok(())
}
