//! The logins of a [rehearsal](crate::health::rehearsal), and the settings that it compares.

use std::collections::BTreeMap;
use std::path::PathBuf;

use plimsoll_node::config::ServerConfig;
use plimsoll_postgres::activity::Activity;
use plimsoll_postgres::client::Client;
use plimsoll_postgres::drift::Configuration;
use plimsoll_postgres::session::{Session, text};
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::{Drift, Rehearsal};
use tokio::time::Instant;

use crate::health::flush::FlushProbe;
use crate::health::rehearsal::{Failure, Logins, SLOW_FLUSH, SLOW_FLUSHES};
use crate::state::Shared;

/// The settings that change an application's results, or a failover's.
#[rustfmt::skip]
const REPORTED: [&str; 19] = [
    "TimeZone", "DateStyle", "IntervalStyle", "search_path", "bytea_output", "default_text_search_config",
    "standard_conforming_strings", "lc_monetary", "lc_numeric", "lc_time", "shared_preload_libraries", "ssl", "wal_level",
    "archive_mode", "max_connections", "max_prepared_transactions", "max_locks_per_transaction", "max_worker_processes",
    "max_wal_senders",
];
const DIFFERENCES_MAX: usize = 20;

pub(crate) struct PostgresLogins {
    pub database: String,
    pub data_directory: PathBuf,
    pub shared: Shared,
    /// A session at this member's server, kept between the two steps of a round.
    pub session: Option<Session>,
}

impl Logins for PostgresLogins {
    async fn own_settings(
        &mut self,
        own: &ServerConfig,
        is_replica: bool,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let session = Session::connect_to(own, &self.database).await;
        // Open sessions outlive a postmaster that hangs, so nothing else shows it.
        if session.as_ref().is_err_and(|error| error.kind == Kind::Timeout)
            && !Client::is_answered(own).await
        {
            self.shared.suspect();
        }
        let session = session.map_err(failure)?;
        match Client::connect(own).await {
            Ok(client) => client.close().await,
            Err(error) if error.kind == Kind::Login => return Err(failure(error)),
            Err(_) => {}
        }
        if let Some(reason) = Activity::read(&session).await.map_err(failure)?.keeps_clients_out() {
            return Err(Failure::Unavailable(reason.to_owned()));
        }
        if is_replica {
            self.wait_for_disks().await.map_err(Failure::Unavailable)?;
        }
        // `reset_val` is the value before this session's `SET`s.
        let sql = format!(
            "SELECT name, reset_val FROM pg_settings WHERE name IN ('{}') \
             OR name='wal_log_hints' AND current_setting('data_checksums')='off' \
             UNION ALL SELECT '{}', string_agg((timezone(reset_val, at) - timezone('UTC', at))::text, ',' ORDER BY at) \
             FROM pg_settings, unnest('{{2025-01-15Z,2025-07-15Z}}'::timestamptz[]) at WHERE name='TimeZone'",
            REPORTED.join("','"),
            Rehearsal::UTC_OFFSETS
        );
        let rows = session.rows(&sql).await.map_err(failure)?;
        self.session = Some(session);
        Ok(rows.iter().map(|row| (text(row, 0).to_owned(), text(row, 1).to_owned())).collect())
    }

    async fn source(&mut self, source: &ServerConfig) -> Result<(), Failure> {
        Session::connect_to(source, &self.database).await.map(drop).map_err(failure)
    }

    async fn compare(&mut self, source: Option<&ServerConfig>, drift: &mut Drift) {
        let Some(session) = self.session.take() else { return };
        if let Ok(pending) = session.pending_restart().await {
            drift.pending_restart = pending;
        }
        if let Some(source) = source
            && let Ok(differences) = self.differences(&session, source).await
        {
            drift.differences = differences;
        }
    }
}

impl PostgresLogins {
    async fn wait_for_disks(&self) -> Result<(), String> {
        for directory in ["pg_wal", "global"] {
            let mut probe = FlushProbe::default();
            for _ in 0..SLOW_FLUSHES {
                let began = Instant::now();
                probe.check(self.data_directory.join(directory)).await?;
                if began.elapsed() < SLOW_FLUSH {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn differences(
        &self,
        own: &Session,
        source: &ServerConfig,
    ) -> Result<Vec<String>, Error> {
        let session = Session::connect_to(source, &self.database).await?;
        let theirs = Configuration::read(&session, &source.user).await?;
        let mut differences =
            Configuration::read(own, &source.user).await?.differences(&theirs, &REPORTED);
        if differences.len() > DIFFERENCES_MAX {
            let more = differences.split_off(DIFFERENCES_MAX - 1).len();
            differences.push(format!("{more} more settings"));
        }
        Ok(differences)
    }
}

fn failure(error: Error) -> Failure {
    if error.kind == Kind::Login {
        Failure::Refused(error.text)
    } else {
        Failure::Unavailable(error.text)
    }
}
