//! Enables GTIDs on a MySQL source, unless that would stop a native replica or refuse the application's writes.

use std::time::Duration;

use plimsoll_mysql::server::version::numbers;
use plimsoll_mysql::server::{Session, binlog_readers};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fix::run;
use super::{Role, facts};
use crate::gtids::mode::{self, ENFORCE};

/// The obstacle where a binlog has a reader.
pub const HAS_READERS: &str = "a change would stop native replicas";
/// How long the server's workload is watched.
const TRIAL: Duration = Duration::from_secs(3);
const NON_TRANSACTIONAL: &str = "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) \
    FROM information_schema.TABLES WHERE ENGINE NOT IN ('InnoDB', 'ROCKSDB') \
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT 1";
/// Counts warnings too. NULL without the Performance Schema.
const VIOLATIONS: &str = "SELECT SUM(SUM_ERROR_RAISED) \
    FROM performance_schema.events_errors_summary_global_by_error \
    WHERE ERROR_NAME LIKE '%GTID_UNSAFE%'";

/// What became of a request to enable GTIDs.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GtidChange {
    /// This request has set `gtid_mode=ON`.
    pub enabled: bool,
    /// Why `gtid_mode` stays below ON.
    pub obstacle: Option<String>,
}

/// Call it only while commits are protected: with `gtid_mode=ON`, the server sends no earlier transaction that the log
/// lacks. `elsewhere` is an obstacle at another member.
///
/// # Errors
/// The server does not answer, or refuses a step. A repeated call goes on from there.
pub async fn enable(
    session: &mut Session,
    server: &ServerConfig,
    elsewhere: Option<String>,
) -> Result<GtidChange, Error> {
    let facts = facts(session, server, Role::Source).await?;
    let steps = mode::steps(facts.variables.get("gtid_mode").unwrap_or("ON"));
    if steps.is_empty() {
        return Ok(GtidChange::default());
    }
    let obstacle = if elsewhere.is_some() {
        elsewhere
    } else if facts.readers.iter().any(|reader| !reader.ours) {
        Some(HAS_READERS.to_owned())
    } else if let Some(user) = binlog_readers::account(session, server).await? {
        Some(format!("a native replica with the account {user} may be disconnected just now"))
    } else if facts.variables.is_on("enforce_gtid_consistency") {
        None
    } else {
        enforce(session).await?.map(|why| format!("GTIDs could make writes fail: {why}"))
    };
    if obstacle.is_none() {
        run(session, &Vec::from_iter(steps.iter().map(String::as_str))).await?;
        mode::announce(session).await?;
    }
    Ok(GtidChange { enabled: obstacle.is_none(), obstacle })
}

/// Runs [`ENFORCE`], or else returns why not and leaves the setting as it was.
async fn enforce(session: &mut Session) -> Result<Option<String>, Error> {
    if let Some(table) = session.value(NON_TRANSACTIONAL).await? {
        return Ok(Some(format!("{table} is not a transactional table")));
    }
    let before = session.value("SELECT @@GLOBAL.enforce_gtid_consistency").await?;
    run(session, &["SET GLOBAL enforce_gtid_consistency=WARN"]).await?;
    let obstacle = watch(session).await.unwrap_or_else(|error| Some(causes(&error)));
    if obstacle.is_some() && before.as_deref() != Some("WARN") {
        session.execute("SET GLOBAL enforce_gtid_consistency=OFF").await?;
    }
    Ok(obstacle)
}

async fn watch(session: &mut Session) -> Result<Option<String>, Error> {
    let version = session.value("SELECT @@version").await?.unwrap_or_default();
    tokio::time::sleep(TRIAL).await;
    let violations = session.value(VIOLATIONS).await?;
    let found = obstacle(violations.as_deref(), &version);
    if found.is_none() {
        // Refused while a violating transaction is open.
        run(session, &[ENFORCE]).await?;
    }
    Ok(found)
}

/// `violations` is the server's count since its start, if it keeps one.
fn obstacle(violations: Option<&str>, version: &str) -> Option<String> {
    match violations {
        Some("0") => None,
        Some(count) => {
            Some(format!("the server counted {count} statements that are unsafe with GTIDs"))
        }
        // From this release on, with row logging, only non-transactional tables cause violations.
        None if numbers(version) >= Some((8, 0, 21)) => None,
        None => Some("unsafe statements cannot be counted without performance_schema".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_that_were_counted_or_could_be_missed_are_an_obstacle() {
        assert_eq!(obstacle(Some("0"), "8.0.20"), None);
        assert_eq!(obstacle(None, "8.4.5"), None);
        assert!(obstacle(Some("2"), "8.4.5").is_some());
        assert!(obstacle(None, "8.0.20").is_some());
    }
}
