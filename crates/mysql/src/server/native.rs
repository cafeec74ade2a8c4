//! Reads, starts and stops a server's native replication.

use std::time::Duration;

use plimsoll_node::address;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use wal::BinlogPosition;

use super::{Error, Flavor, Session, Variables, disable_semi_sync, version};

/// One configured channel of native replication. It may be stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Native {
    /// `host:port` of the source.
    pub source: String,
    /// The source has begun to send.
    pub receives: bool,
    /// The SQL thread is running.
    pub applies: bool,
    /// The server's last I/O or SQL error.
    pub trouble: Option<String>,
    /// Applied up to here in the source's binlog.
    pub applied: BinlogPosition,
    /// MariaDB's connection name. Empty for the default connection, which `STOP REPLICA` and the like affect. On MySQL
    /// they affect all.
    pub connection: String,
    /// Its replication filters and rewrites, as `Option=value`.
    pub filters: Vec<String>,
}

/// A source, and a replication account on it.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Upstream {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The account.
    pub user: String,
    /// Its password.
    pub password: String,
}

/// A source answers within milliseconds, but may need time to find the start position.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);
const PRIVILEGES: &str = "REPLICATION_SLAVE_ADMIN and REPLICATION CLIENT (MariaDB: REPLICATION SLAVE ADMIN, SLAVE MONITOR)";

/// The configured channels: usually none, or one.
pub async fn native(session: &mut Session) -> Result<Vec<Native>, Error> {
    let sql = match session.flavor() {
        // Only an external source can be so old.
        Flavor::Mysql if version::numbers(session.version()) < Some((8, 0, 22)) => {
            "SHOW SLAVE STATUS"
        }
        Flavor::Mysql => "SHOW REPLICA STATUS",
        Flavor::Mariadb => "SHOW ALL SLAVES STATUS",
    };
    let rows = session.named_rows(sql).await;
    let rows =
        rows.map_err(|error| error.or_privilege("read the replication status", PRIVILEGES))?;
    Ok(rows.iter().filter_map(Native::of).collect())
}

impl Native {
    fn of(row: &Variables) -> Option<Native> {
        let text = |names: &[&'static str]| row.first(names).map_or("", |(_, value)| value);
        let host = text(&["source_host", "master_host"]);
        if host.is_empty() || text(&["channel_name"]).starts_with("group_replication") {
            return None;
        }
        let runs = |names| text(names).eq_ignore_ascii_case("yes");
        // The file name is set once the source has found the requested position.
        let sends = !text(&["source_log_file", "master_log_file"]).is_empty();
        let errors = [text(&["last_io_error"]), text(&["last_sql_error"])];
        let position = text(&["exec_source_log_pos", "exec_master_log_pos"]).parse().unwrap_or(0);
        let file = text(&["relay_source_log_file", "relay_master_log_file"]);
        let filters =
            row.iter().filter(|(name, value)| name.starts_with("replicate_") && !value.is_empty());
        Some(Native {
            source: address::join(host, text(&["source_port", "master_port"]).parse().unwrap_or(0)),
            receives: sends && runs(&["replica_io_running", "slave_io_running"]),
            applies: runs(&["replica_sql_running", "slave_sql_running"]),
            trouble: errors.iter().find(|error| !error.is_empty()).map(|error| (*error).to_owned()),
            applied: BinlogPosition::new(file, position),
            connection: text(&["connection_name"]).to_owned(),
            filters: filters.map(|(name, value)| format!("{name}={value}")).collect(),
        })
    }
}

impl Upstream {
    /// `host:port`.
    pub fn address(&self) -> String {
        address::join(&self.host, self.port)
    }

    /// The statement that sets up replication: from the position `from` if GTIDs are off, and otherwise by GTID.
    fn follow(&self, flavor: Flavor, tls: bool, from: Option<&BinlogPosition>) -> String {
        let (statement, word) = match flavor {
            Flavor::Mariadb => ("CHANGE MASTER TO", "MASTER"),
            Flavor::Mysql => ("CHANGE REPLICATION SOURCE TO", "SOURCE"),
        };
        let from = match (from, flavor) {
            (Some(BinlogPosition { file, offset }), _) => {
                format!("{word}_LOG_FILE={},{word}_LOG_POS={offset}", literal(file))
            }
            (None, Flavor::Mariadb) => "MASTER_USE_GTID=slave_pos".to_owned(),
            (None, Flavor::Mysql) => "SOURCE_AUTO_POSITION=1".to_owned(),
        };
        let key = if flavor == Flavor::Mysql { ",GET_SOURCE_PUBLIC_KEY=1" } else { "" };
        format!(
            "{statement} {word}_HOST={},{word}_PORT={},{word}_USER={},{word}_PASSWORD={},\
             {word}_SSL={}{key},{from}",
            literal(&self.host),
            self.port,
            literal(&self.user),
            literal(&self.password),
            u8::from(tls),
        )
    }
}

/// As `CHANGE ... TO` takes them: no hexadecimal, no character set before it. The session's `sql_mode` must be
/// empty.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Starts the I/O thread from `upstream`, after the server's GTIDs (`set_gtid_position`), or at `from` if GTIDs are off.
/// Returns when the source is sending. Nothing is applied yet.
///
/// # Errors
/// [`Error::Replication`] with the server's message. The configuration is then removed again.
pub async fn replicate(
    session: &mut Session,
    upstream: &Upstream,
    tls: bool,
    from: Option<&BinlogPosition>,
) -> Result<(), Error> {
    // A former source writes applied transactions to its binlog, and nothing would acknowledge them.
    disable_semi_sync(session).await?;
    // Another acknowledging replica would release COMMITs at the source.
    let variables = Variables::global(session).await?;
    let acknowledges = ["rpl_semi_sync_replica_enabled", "rpl_semi_sync_slave_enabled"];
    if let Some((name, _)) =
        variables.first(&acknowledges).filter(|(name, _)| variables.is_on(name))
    {
        session.execute(format!("SET GLOBAL {name}=0")).await?;
    }
    session.execute("SET SESSION sql_mode=''").await?;
    let follow = upstream.follow(session.flavor(), tls, from);
    let begun = session.execute(format!("{follow};START REPLICA IO_THREAD")).await;
    let begun = match begun {
        Ok(_) => until(session, |native| native.receives).await,
        Err(error) => Err(error.or_privilege("set up native replication", PRIVILEGES)),
    };
    if begun.is_err() {
        withdraw(session).await?;
    }
    begun
}

/// Starts applying.
///
/// # Errors
/// [`Error::Replication`] with the server's message. The configuration stays.
pub async fn resume(session: &mut Session) -> Result<(), Error> {
    session.execute("START REPLICA").await?;
    until(session, |native| native.receives && native.applies).await
}

async fn until(session: &mut Session, done: impl Fn(&Native) -> bool) -> Result<(), Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let found = native(session).await?;
        let trouble = match found.first() {
            Some(native) if done(native) && native.trouble.is_none() => return Ok(()),
            Some(native) => native.trouble.clone(),
            None => Some("it is no longer configured".to_owned()),
        };
        if trouble.is_some() || Instant::now() >= deadline {
            let why = trouble.unwrap_or_else(|| "the source does not answer".to_owned());
            return Err(Error::Replication { why });
        }
        sleep(POLL).await;
    }
}

/// Stops replication after the current transaction, however long that takes.
pub async fn stop_replicating(session: &mut Session) -> Result<(), Error> {
    session.execute_unbounded("STOP REPLICA").await.map(drop)
}

/// Stops replication, and removes its configuration.
pub async fn withdraw(session: &mut Session) -> Result<(), Error> {
    stop_replicating(session).await?;
    session.execute("RESET REPLICA ALL").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replication_status_of_each_flavor_is_parsed() {
        let mysql = [
            ("Source_Host", "s1"),
            ("Source_Port", "3306"),
            ("Source_Log_File", "b.2"),
            ("Replica_IO_Running", "Yes"),
            ("Replica_SQL_Running", "No"),
            ("Relay_Source_Log_File", "b.1"),
            ("Exec_Source_Log_Pos", "77"),
            ("Last_SQL_Error", "duplicate"),
        ];
        let found = Native::of(&mysql.into_iter().collect()).unwrap();
        assert_eq!((&*found.source, found.receives, found.applies), ("s1:3306", true, false));
        assert_eq!(found.trouble.as_deref(), Some("duplicate"));
        assert_eq!(found.applied, BinlogPosition::new("b.1", 77));
        assert_eq!((&*found.connection, found.filters), ("", vec![]));
        let named = [
            ("Connection_name", "m1"),
            ("Master_Host", "s1"),
            ("Replicate_Do_DB", ""),
            ("Replicate_Ignore_Domain_Ids", "3"),
        ];
        let found = Native::of(&named.into_iter().collect()).unwrap();
        assert_eq!(found.connection, "m1");
        assert_eq!(found.filters, ["replicate_ignore_domain_ids=3"]);
        let mariadb = [("Master_Host", "s1"), ("Slave_IO_Running", "Yes"), ("Master_Log_File", "")];
        assert!(!Native::of(&mariadb.into_iter().collect()).unwrap().receives, "not found yet");
        assert_eq!(Native::of(&[("Master_Host", "")].into_iter().collect()), None);
    }

    #[test]
    fn passwords_are_quoted() {
        let (host, user, password) = ("s1".to_owned(), "r".to_owned(), r"a'b\".to_owned());
        let upstream = Upstream { host, port: 3306, user, password };
        assert_eq!(
            upstream.follow(Flavor::Mariadb, false, None),
            r"CHANGE MASTER TO MASTER_HOST='s1',MASTER_PORT=3306,MASTER_USER='r',MASTER_PASSWORD='a''b\\',MASTER_SSL=0,MASTER_USE_GTID=slave_pos"
        );
        let from = BinlogPosition::new("b.1", 4);
        let mysql = upstream.follow(Flavor::Mysql, true, Some(&from));
        assert!(mysql.ends_with(
            "SOURCE_SSL=1,GET_SOURCE_PUBLIC_KEY=1,SOURCE_LOG_FILE='b.1',SOURCE_LOG_POS=4"
        ));
    }
}
