//! Binlog and replication filters, by which a server leaves rows out without an error.

use plimsoll_mysql::server::{Error, Flavor, Row, Session, text};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use super::facts::Role;
use super::finding::{Finding, Verdict};
use super::probe;

const REPLICATION_FILTERS: [&str; 7] = [
    "replicate_do_db",
    "replicate_ignore_db",
    "replicate_do_table",
    "replicate_ignore_table",
    "replicate_wild_do_table",
    "replicate_wild_ignore_table",
    "replicate_rewrite_db",
];

/// The binlog filters in a row of SHOW MASTER STATUS, as `option="value"`.
pub fn of_binlog(status: &Row) -> Vec<String> {
    let columns = [("binlog-do-db", 2), ("binlog-ignore-db", 3)];
    columns.into_iter().filter_map(|(name, at)| option(name, &text(status, at))).collect()
}

/// The server-wide replication filters, as `option="value"`. Never waits behind COMMITs.
pub async fn of_replication(session: &mut Session) -> Result<Vec<String>, Error> {
    let sql = match session.flavor() {
        Flavor::Mysql => {
            "SELECT FILTER_NAME, FILTER_RULE FROM performance_schema.replication_applier_global_filters"
        }
        Flavor::Mariadb => "SHOW GLOBAL VARIABLES LIKE 'replicate%'",
    };
    let rows = match session
        .rows(sql)
        .await
        .map_err(|error| error.or_privilege("read the replication filters", "SELECT"))
    {
        // `doctor` lists it among the missing privileges.
        Err(Error::Privilege { .. }) => Vec::new(),
        rows => rows?,
    };
    Ok(rows.iter().filter_map(|row| option(&text(row, 0), &text(row, 1))).collect())
}

/// The replication filters that [`of_replication`] misses: MySQL shows none while its Performance Schema is
/// off. They are taken from its option files.
pub async fn hidden(session: &mut Session, server: &ServerConfig) -> Result<Vec<String>, Error> {
    if session.flavor() == Flavor::Mariadb
        || session.value("SELECT @@performance_schema").await?.as_deref() == Some("1")
    {
        return Ok(Vec::new());
    }
    let found = probe::in_option_files(session, server, &REPLICATION_FILTERS).await?;
    Ok(found.iter().filter_map(|(name, value)| option(&name, &value)).collect())
}

fn option(name: &str, value: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let filters = name.ends_with("-db") || name.ends_with("-table");
    (filters && !value.is_empty()).then(|| format!("{name}={value:?}"))
}

/// One finding for each kind of filter that is set.
pub fn findings(role: Role, binlog: &[String], replication: &[String]) -> Vec<Finding> {
    let mut found = Vec::new();
    if !binlog.is_empty() {
        let (effect, then) = match role {
            Role::Source => (
                "the writes that it filters out reach neither the quorum nor a replica, and a failover loses them",
                "; rebuild the replicas if a filtered database was written to",
            ),
            Role::Replica => {
                ("as the source it would not replicate every write, so it is not promoted", "")
            }
        };
        let what = format!("the server has a binlog filter ({}): {effect}", binlog.join(", "));
        let fix = format!("remove the filter from the option file and restart the server{then}");
        found.push(Finding::new("binlog_filter", Verdict::Wrong, what).by_hand(fix));
    }
    if !replication.is_empty() {
        let (verdict, effect) = match role {
            Role::Source => {
                (Verdict::Warning, "once it is a replica, it will not be promoted again")
            }
            Role::Replica => {
                (Verdict::Wrong, "it may lack the source's rows, so it is not promoted")
            }
        };
        let what =
            format!("the server has a replication filter ({}): {effect}", replication.join(", "));
        let fix = "remove the filter from the option file and the running server, then run `plimsoll verify`";
        found.push(Finding::new("replication_filter", verdict, what).by_hand(fix));
    }
    found.into_iter().map(|finding| finding.code(Code::SERVER_FILTERS)).collect()
}
