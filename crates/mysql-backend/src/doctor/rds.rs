//! The binlog retention of Amazon RDS and Aurora, which ignore the server's variables for it.

use plimsoll_mysql::server::{Error, Session, Variables};

use super::checks::KEPT_SECONDS;
use super::finding::{Finding, Verdict};

const TOPIC: &str = "binlog_expiry";
const HOURS: &str = "SELECT value FROM mysql.rds_configuration WHERE name='binlog retention hours'";
/// A week is the most that RDS for MySQL accepts.
const RAISE: &str = "CALL mysql.rds_set_configuration('binlog retention hours', 168)";

/// Replaces the finding about the variables. `None` at another server.
pub(super) async fn retention(
    session: &mut Session,
    variables: &Variables,
) -> Result<Option<Finding>, Error> {
    match session.value(HOURS).await {
        Ok(hours) => Ok(Some(of_hours(hours.as_deref()))),
        // An account that may not read the table is not told whether it exists.
        Err(error) if error.number().is_some() => Ok(is_rds(variables).then(unknown)),
        Err(error) => Err(error),
    }
}

fn is_rds(variables: &Variables) -> bool {
    variables.get("basedir").is_some_and(|path| path.starts_with("/rdsdbbin/"))
        || variables.get("aurora_version").is_some()
}

fn of_hours(hours: Option<&str>) -> Finding {
    let what = format!("RDS's binlog retention hours is {}", hours.unwrap_or("NULL"));
    let purged = match hours.and_then(|hours| hours.parse::<f64>().ok()) {
        Some(hours) if hours * 3600.0 >= KEPT_SECONDS => return Finding::good(TOPIC, what),
        Some(_) => "a reader that is stopped for longer",
        None => "binlogs are purged as soon as possible, and a reader that is stopped",
    };
    Finding::new(TOPIC, Verdict::Warning, format!("{what}: {purged} loses its position"))
        .by_hand(format!("have its administrator run {RAISE};"))
}

fn unknown() -> Finding {
    let what = "this account cannot read RDS's binlog retention hours, by whose default a reader that is stopped \
                loses its position";
    Finding::new(TOPIC, Verdict::Warning, what).by_hand(format!(
        "have its administrator run {RAISE}; and grant SELECT on mysql.rds_configuration"
    ))
}
