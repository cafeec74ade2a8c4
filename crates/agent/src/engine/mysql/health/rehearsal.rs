//! The logins of a [rehearsal](crate::health::rehearsal), and the settings that it compares.

use std::collections::BTreeMap;

use plimsoll_mysql::server::{self, Flavor, SHARED_SETTINGS, Session, text};
use plimsoll_mysql_backend::doctor;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::Rehearsal;
use tokio::time::Instant;

use super::disks::CANARY;
use super::source_probe::{self, ANSWER};
use crate::engine::mysql::session::BINLOG_STATUS_WAIT;
use crate::health::rehearsal::{Failure, Logins, SLOW_FLUSH, SLOW_FLUSHES};

const UTC_OFFSETS: &str = "SELECT GROUP_CONCAT(TIMEDIFF(CONVERT_TZ(at, '+00:00', @@GLOBAL.time_zone), at) ORDER BY at) \
    FROM (SELECT TIMESTAMP '2025-01-15 00:00:00' AS at UNION SELECT TIMESTAMP '2025-07-15 00:00:00') samples";
const TIME_ZONES: &str = "SELECT IF(CONVERT_TZ(NOW(), '+00:00', 'UTC') IS NULL, 'empty', 'loaded')";
const CANNOT_OPEN_FILE: u16 = 29;

#[derive(Default)]
pub(crate) struct MysqlLogins {
    /// The last login at the source needed TLS. The server logs each refused attempt.
    tls_first: bool,
}

impl Logins for MysqlLogins {
    async fn own_settings(
        &mut self,
        own: &ServerConfig,
        is_replica: bool,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut session = Session::open(own, ANSWER).await.map_err(failure)?;
        let unavailable = |error: server::Error| Failure::Unavailable(causes(&error));
        let checked = async {
            if let Some(reason) = lacking(&mut session).await.map_err(unavailable)? {
                return Err(Failure::Refused(reason));
            }
            if let Some(reason) = keeps_clients_out(&mut session).await.map_err(unavailable)? {
                return Err(Failure::Unavailable(reason.to_owned()));
            }
            if is_replica {
                wait_for_disk(&mut session).await.map_err(unavailable)?;
                read_binlog(&mut session).await.map_err(unavailable)?;
            }
            settings(&mut session).await.map_err(unavailable)
        }
        .await;
        session.close().await;
        checked
    }

    async fn source(&mut self, source: &ServerConfig) -> Result<(), Failure> {
        match source_probe::log_in(source, &mut self.tls_first).await {
            Ok(session) => session.close().await,
            // `init_connect` runs for this account, which has no privileges. If it fails, the server disconnects.
            Err(error @ (server::Error::Lost { .. } | server::Error::Server { .. })) => {
                let hint = "check that init_connect succeeds for this account";
                return Err(Failure::Refused(format!("{}; {hint}", causes(&error))));
            }
            Err(error) => return Err(failure(error)),
        }
        Ok(())
    }
}

/// Commits a row outside the binlog, and flushes it whatever the replica's durability settings are.
async fn wait_for_disk(session: &mut Session) -> Result<(), server::Error> {
    session
        .execute("SET SESSION lock_wait_timeout=1, innodb_lock_wait_timeout=1, sql_log_bin=0")
        .await?;
    // An abandoned statement would keep its connection for as long as the disk hangs.
    session.set_deadline(BINLOG_STATUS_WAIT);
    for _ in 0..SLOW_FLUSHES {
        let began = Instant::now();
        match session.execute(format!("{CANARY};FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS")).await {
            Err(error) if error.number().is_none() => return Err(error),
            Ok(_) if began.elapsed() >= SLOW_FLUSH => {}
            // A refusal, such as for a backup's lock, says nothing about the disk.
            _ => break,
        }
    }
    session.set_deadline(ANSWER);
    Ok(())
}

/// A replica may never write to its binlog, and so not notice that this disk has failed.
async fn read_binlog(session: &mut Session) -> Result<(), server::Error> {
    let read = async {
        let file = server::quote(&server::binlog_end(session).await?.file);
        session.execute(format!("SHOW BINLOG EVENTS IN {file} LIMIT 1")).await
    };
    match read.await {
        Err(error) if error.number() == Some(CANNOT_OPEN_FILE) => Err(error),
        _ => Ok(()),
    }
}

/// What would keep this account from making its server the source.
async fn lacking(session: &mut Session) -> Result<Option<String>, server::Error> {
    let limit = doctor::connection_limit(session).await?.map(|finding| finding.what);
    Ok(doctor::lacking_privileges(session).await?.or(limit))
}

/// What a promotion does not change.
async fn keeps_clients_out(session: &mut Session) -> Result<Option<&'static str>, server::Error> {
    let read_only = match session.flavor() {
        Flavor::Mysql => "transaction_read_only",
        Flavor::Mariadb => "tx_read_only",
    };
    let settings = session.row(format!("SELECT @@GLOBAL.{read_only}, @@max_connections")).await?;
    let connected = session.row("SHOW GLOBAL STATUS LIKE 'Threads_connected'").await?;
    let number = |row| text(row, 1).parse::<u64>().ok();
    // This session counts too.
    let full = (number(&connected) > number(&settings)).then_some("max_connections is reached");
    Ok(full.or((text(&settings, 0) == "1").then_some("transaction_read_only is on")))
}

async fn settings(session: &mut Session) -> Result<BTreeMap<String, String>, server::Error> {
    let names: Vec<&str> = SHARED_SETTINGS.iter().map(|(name, _)| *name).collect();
    let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{}')", names.join("','"));
    let rows = session.rows(sql).await?;
    let mut all: BTreeMap<_, _> = rows.iter().map(|row| (text(row, 0), text(row, 1))).collect();
    for (name, sql) in [(Rehearsal::UTC_OFFSETS, UTC_OFFSETS), ("time zone tables", TIME_ZONES)] {
        all.extend(session.value(sql).await?.map(|value| (name.to_owned(), value)));
    }
    let series = session.version().splitn(3, '.').take(2).collect::<Vec<_>>().join(".");
    all.insert("version".to_owned(), series);
    Ok(all)
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn failure(error: server::Error) -> Failure {
    let is_refused = error.is_denial() || error.is_account_limit();
    if is_refused { Failure::Refused(causes(&error)) } else { Failure::Unavailable(causes(&error)) }
}
