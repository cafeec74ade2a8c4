//! Enforces GTID consistency on a MySQL source, unless that would refuse the application's writes.

use std::time::Duration;

use plimsoll_mysql_backend::gtids::mode::ENFORCE;

use crate::cluster::causes;
use crate::doctor;
use crate::server::Session;
use crate::server::version::numbers;

/// How long the server's workload is watched.
const TRIAL: Duration = Duration::from_secs(3);
const NON_TRANSACTIONAL: &str = "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) \
    FROM information_schema.TABLES WHERE ENGINE NOT IN ('InnoDB', 'ROCKSDB') \
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') LIMIT 1";
/// Counts warnings too. NULL without the Performance Schema.
const VIOLATIONS: &str = "SELECT SUM(SUM_ERROR_RAISED) \
    FROM performance_schema.events_errors_summary_global_by_error \
    WHERE ERROR_NAME LIKE '%GTID_UNSAFE%'";

/// Runs [`ENFORCE`], or else returns why not and leaves the setting as it was.
pub(crate) async fn enforce(session: &mut Session) -> anyhow::Result<Option<String>> {
    if let Some(table) = session.value(NON_TRANSACTIONAL).await? {
        return Ok(Some(format!("{table} is not a transactional table")));
    }
    let before = session.value("SELECT @@GLOBAL.enforce_gtid_consistency").await?;
    doctor::run(session, &["SET GLOBAL enforce_gtid_consistency=WARN"]).await?;
    let obstacle = watch(session).await.unwrap_or_else(|error| Some(causes(error.as_ref())));
    if obstacle.is_some() && before.as_deref() != Some("WARN") {
        session.execute("SET GLOBAL enforce_gtid_consistency=OFF").await?;
    }
    Ok(obstacle)
}

async fn watch(session: &mut Session) -> anyhow::Result<Option<String>> {
    let version = session.value("SELECT @@version").await?.unwrap_or_default();
    tokio::time::sleep(TRIAL).await;
    let violations = session.value(VIOLATIONS).await?;
    let found = obstacle(violations.as_deref(), &version);
    if found.is_none() {
        // Refused while a violating transaction is open.
        doctor::run(session, &[ENFORCE]).await?;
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
