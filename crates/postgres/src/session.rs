//! A superuser's SQL session at a primary or standby, and the statements that control replication.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::address;
use plimsoll_node::config::{PostgresServerConfig, ServerConfig};
use plimsoll_node::explain::{Code, Coded};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;
use wal::BinlogPosition;
use wal::postgres::{lsn_text, parse_lsn, position};

use super::error::{Error, Kind, within};
use super::{NAME, REWIND_SLOT, SLOT, TEMPLATE_SLOT};
use crate::login::{
    Failure, OPTIONS, expect_major, log_in, log_in_over, major_of, superuser_options,
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for statements that wait for the disk.
const SLOW_QUERY_TIMEOUT: Duration = Duration::from_secs(600);
const FILE_CHUNK: usize = 2 << 20;
/// A promotion waits this long for queries that block replay, rather than `max_standby_streaming_delay`.
pub const CONFLICT: Duration = Duration::from_millis(250);
/// The setting in which `plimsoll release` leaves its mark.
pub const RELEASE_MARK: &str = "plimsoll.released";
/// The smallest transaction that writes WAL and has a commit record.
const EMPTY_COMMIT: &str = "SELECT pg_logical_emit_message(true,'plimsoll','')";
/// The process that replays WAL, and the condition that it waits for a query.
const REPLAY: &str = "SELECT FROM pg_stat_activity WHERE backend_type='startup'";
const IN_CONFLICT: &str =
    "(wait_event LIKE 'RecoveryConflict%' OR wait_event_type IN ('Lock','BufferPin'))";

/// A row of texts. NULL is empty.
pub type Row = Vec<String>;

/// Column `index` of `row`.
pub fn text(row: &Row, index: usize) -> &str {
    row.get(index).map_or("", String::as_str)
}

/// A session. Its own commits never wait for a standby.
#[derive(Debug)]
pub struct Session {
    client: Client,
    _connection: AbortOnDropHandle<()>,
}

impl Session {
    /// Logs in at the member's own server.
    pub async fn connect(config: &PostgresServerConfig) -> Result<Session, Error> {
        major_of(&config.data_directory).into_iter().for_each(expect_major);
        Session::connect_to(&config.connection, &config.database).await
    }

    /// Logs in at any server. If `database` is gone, another one serves as well: COMMITs must not depend on it.
    pub async fn connect_to(server: &ServerConfig, database: &str) -> Result<Session, Error> {
        let refusal = match Session::connect_exactly(server, database).await {
            Err(error) if error.kind == Kind::Database => error,
            session => return session,
        };
        let template = Session::connect_exactly(server, "template1").await.map_err(|_| refusal)?;
        // A session in template1 blocks CREATE DATABASE.
        let other = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND NOT datistemplate ORDER BY oid LIMIT 1";
        match template.column(other).await?.pop() {
            Some(other) => Session::connect_exactly(server, &other).await,
            None => Ok(template),
        }
    }

    /// Logs in to this database, or fails.
    pub async fn connect_exactly(server: &ServerConfig, database: &str) -> Result<Session, Error> {
        let attempt = |server| async move { Session::connect_once(&server, database).await };
        server.log_in(|error: &Error| error.kind == Kind::Login, attempt).await
    }

    async fn connect_once(server: &ServerConfig, database: &str) -> Result<Session, Error> {
        let login = Box::pin(async {
            let all = superuser_options();
            let (client, connection) = match log_in(server, database, Some(&all)).await {
                // The caller explains best that it needs a superuser, or another version.
                Err(Failure::Driver(error))
                    if error.code().is_some_and(|code| {
                        [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_OBJECT]
                            .contains(code)
                    }) =>
                {
                    log_in(server, database, Some(OPTIONS)).await?
                }
                logged_in => logged_in?,
            };
            Ok(Session { client, _connection: connection })
        });
        let action =
            format!("connect to PostgreSQL at {}", address::join(&server.host, server.port));
        within(QUERY_TIMEOUT, login).await.map_err(|error| error.during(action))
    }

    /// Logs in through the Unix socket that `open` connects to, in place of the host and port of `login`.
    pub async fn connect_over(
        open: &(dyn Fn() -> std::io::Result<tokio::net::UnixStream> + Sync),
        login: &ServerConfig,
        database: &str,
    ) -> Result<Session, Error> {
        let login = Box::pin(async {
            let (client, connection) = log_in_over(open, login, database).await?;
            Ok(Session { client, _connection: connection })
        });
        within(QUERY_TIMEOUT, login).await
    }

    pub(crate) async fn query(&self, limit: Duration, sql: &str) -> Result<Vec<Row>, Error> {
        let messages = within(limit, async { Ok(self.client.simple_query(sql).await?) }).await?;
        let row = |message| match message {
            SimpleQueryMessage::Row(row) => Some(
                (0..row.len()).map(|index| row.get(index).unwrap_or_default().to_owned()).collect(),
            ),
            _ => None,
        };
        Ok(messages.into_iter().filter_map(row).collect())
    }

    /// Whether the connection is known to have ended.
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// The rows of all statements in `sql`.
    pub async fn rows(&self, sql: &str) -> Result<Vec<Row>, Error> {
        self.query(QUERY_TIMEOUT, sql).await
    }

    /// The last row; empty if there is none.
    pub async fn row(&self, sql: &str) -> Result<Row, Error> {
        Ok(self.rows(sql).await?.pop().unwrap_or_default())
    }

    /// A file of the server's data directory, if it exists.
    pub(crate) async fn read_file(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        let (path, mut content) = (escape_literal(path), Vec::new());
        loop {
            let sql = format!(
                "SELECT pg_read_binary_file({path}, {}, {FILE_CHUNK}, true)",
                content.len()
            );
            let row = within(QUERY_TIMEOUT, async { Ok(self.client.query_one(&sql, &[]).await?) })
                .await?;
            let Some(chunk) = row.try_get::<_, Option<&[u8]>>(0)? else { return Ok(None) };
            content.extend_from_slice(chunk);
            if chunk.len() < FILE_CHUNK {
                return Ok(Some(content));
            }
        }
    }

    /// Up to `length` bytes of such a file from `offset` on: how many there are, and the bytes unless they have the
    /// SHA-256 hash `known`. None if the file is gone.
    pub(crate) async fn read_unless_known(
        &self,
        path: &str,
        (offset, length): (u64, usize),
        known: &[u8],
    ) -> Result<Option<(usize, Option<Vec<u8>>)>, Error> {
        let sql = format!(
            "SELECT length(piece), CASE WHEN length($2) = 0 OR sha256(piece) <> $2 THEN piece END \
             FROM pg_read_binary_file($1, {offset}, {length}, true) piece"
        );
        let read = async {
            Ok(self.client.query_typed(&sql, &[(&path, Type::TEXT), (&known, Type::BYTEA)]).await?)
        };
        let row = within(SLOW_QUERY_TIMEOUT, read)
            .await?
            .pop()
            .ok_or_else(|| Error::protocol("no row"))?;
        let (length, bytes): (Option<i32>, _) = (row.try_get(0)?, row.try_get(1)?);
        Ok(length.map(|length| (length.unsigned_abs() as usize, bytes)))
    }

    /// Whether the query returns true.
    pub async fn holds(&self, sql: &str) -> Result<bool, Error> {
        Ok(text(&self.row(sql).await?, 0) == "t")
    }

    /// Whether the server is a standby.
    pub async fn in_recovery(&self) -> Result<bool, Error> {
        self.holds("SELECT pg_is_in_recovery()").await
    }

    /// The end of a primary's flushed WAL. With `flush`, that includes commits with `synchronous_commit = off`.
    pub async fn wal_end(&self, flush: bool) -> Result<BinlogPosition, Error> {
        if flush {
            self.rows(&format!(
                "BEGIN; SET LOCAL synchronous_commit=local; {EMPTY_COMMIT}; COMMIT"
            ))
            .await?;
        }
        let row = self
            .row("SELECT left(pg_walfile_name(lsn),8), lsn FROM pg_current_wal_flush_lsn() lsn")
            .await?;
        let found = u32::from_str_radix(text(&row, 0), 16).ok().zip(parse_lsn(text(&row, 1)));
        found
            .map(|(timeline, lsn)| position(timeline, lsn))
            .ok_or_else(|| Error::protocol("no WAL location"))
    }

    /// Whether a primary has WAL that is not flushed yet, such as a commit with `synchronous_commit = off`.
    pub async fn has_unflushed_wal(&self) -> Result<bool, Error> {
        self.holds("SELECT pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn()").await
    }

    /// Commits a transaction that waits for the synchronous standby, if the server makes any wait.
    pub async fn commit_synchronously(&self) -> Result<(), Error> {
        self.query(
            SLOW_QUERY_TIMEOUT,
            &format!("BEGIN; SET LOCAL synchronous_commit=on; {EMPTY_COMMIT}; COMMIT"),
        )
        .await
        .map(drop)
    }

    /// Writes settings with ALTER SYSTEM, and has the server reload them. `None` removes one.
    pub async fn alter_system(&self, settings: &[(&str, Option<&str>)]) -> Result<(), Error> {
        for (name, value) in settings {
            if *name == RELEASE_MARK {
                // Before version 17, ALTER SYSTEM knows only the custom settings that its session has set.
                self.rows(&format!("SET {name}=''")).await?;
                self.rows(&format!("RESET {name}")).await?;
            }
            let sql = match value {
                Some(value) => format!("ALTER SYSTEM SET {name}={}", escape_literal(value)),
                None => format!("ALTER SYSTEM RESET {name}"),
            };
            self.rows(&sql).await.map_err(|error| error.during(format!("change {name}")))?;
        }
        self.rows("SELECT pg_reload_conf()").await.map(drop)
    }

    /// The configuration error that would keep a reload from applying any setting.
    pub async fn reload_error(&self) -> Result<Option<Coded>, Error> {
        let sql = "SELECT concat_ws(', ', sourcefile, 'line '||sourceline, error) FROM pg_file_settings \
                   WHERE error IS NOT NULL AND NOT EXISTS(SELECT FROM pg_file_settings WHERE applied) ORDER BY seqno LIMIT 1";
        let error = self.column(sql).await?.pop();
        Ok(error.map(|error| {
            let text = format!(
                "the server cannot reload its configuration, so synchronous_standby_names cannot be changed \
                 ({error}): correct that line"
            );
            Coded::new(Code::POSTGRES_UNFIT, text)
        }))
    }

    /// What ALTER SYSTEM has set.
    pub async fn altered(&self) -> Result<BTreeMap<String, String>, Error> {
        let sql = "SELECT name, setting FROM pg_file_settings WHERE sourcefile LIKE '%postgresql.auto.conf' ORDER BY seqno";
        Ok(self
            .rows(sql)
            .await?
            .iter()
            .map(|row| (text(row, 0).to_owned(), text(row, 1).to_owned()))
            .collect())
    }

    /// Creates the agent's slots, or replaces those that the server has invalidated.
    pub async fn create_slots(&self) -> Result<(), Error> {
        let names = format!("ARRAY['{SLOT}','{REWIND_SLOT}']");
        let sql = format!(
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name='{TEMPLATE_SLOT}'; \
             SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
               WHERE slot_name = ANY({names}) AND wal_status = 'lost' AND NOT active; \
             SELECT pg_create_physical_replication_slot(name, true) FROM unnest({names}) name \
               WHERE name NOT IN (SELECT slot_name FROM pg_replication_slots)"
        );
        self.rows(&sql)
            .await
            .map(drop)
            .map_err(|error| error.during("create the replication slots"))
    }

    /// Ends a WAL sender that has outlived its connection and still holds the slot.
    pub async fn free_slot(&self) -> Result<(), Error> {
        let sql = format!(
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name='{SLOT}' AND active"
        );
        within(QUERY_TIMEOUT, async {
            while !self.rows(&sql).await?.is_empty() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Ok(())
        })
        .await
    }

    /// Drops the agent's slots.
    pub async fn drop_slots(&self) -> Result<(), Error> {
        self.set_decoding_waits(false).await?;
        self.free_slot().await?;
        let sql = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ('{SLOT}','{REWIND_SLOT}')"
        );
        self.rows(&sql).await.map(drop).map_err(|error| error.during("drop the replication slots"))
    }

    /// Whether the server has a slot of this name.
    pub async fn has_slot(&self, name: &str) -> Result<bool, Error> {
        let name = escape_literal(name);
        self.holds(&format!(
            "SELECT EXISTS(SELECT FROM pg_replication_slots WHERE slot_name={name})"
        ))
        .await
    }

    /// Drops a physical slot that nobody uses. Returns whether it is gone.
    pub async fn drop_unused_slot(&self, name: &str) -> Result<bool, Error> {
        let slot = format!(
            "pg_replication_slots WHERE slot_name={} AND slot_type='physical'",
            escape_literal(name)
        );
        self.rows(&format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM {slot} AND NOT active"
        ))
        .await?;
        self.holds(&format!("SELECT NOT EXISTS(SELECT FROM {slot})")).await
    }

    /// Creates the rewind slot again while the agent streams. It is never active, so a clean-up may drop it, and the
    /// server invalidates it after `max_slot_wal_keep_size` or `idle_replication_slot_timeout`.
    pub async fn keep_rewind_slot(&self) -> Result<(), Error> {
        let sql = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name='{REWIND_SLOT}' AND wal_status='lost'; \
             SELECT pg_create_physical_replication_slot('{REWIND_SLOT}', true) FROM pg_replication_slots \
             WHERE slot_name='{SLOT}' AND active AND NOT EXISTS(SELECT FROM pg_replication_slots WHERE slot_name='{REWIND_SLOT}')"
        );
        self.rows(&sql).await.map(drop)
    }

    /// Replaces the agent's slot if it has standby feedback, which would block VACUUM while no stream updates it.
    /// The rewind slot keeps the WAL meanwhile.
    pub async fn clear_slot_feedback(&self) -> Result<(), Error> {
        let sql = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
             WHERE slot_name='{SLOT}' AND coalesce(xmin, catalog_xmin) IS NOT NULL"
        );
        self.rows(&sql).await?;
        self.create_slots().await
    }

    /// Lets an inactive slot release the WAL before `lsn`.
    pub async fn advance_slot(&self, slot: &str, lsn: u64) -> Result<(), Error> {
        let (slot, lsn) = (escape_literal(slot), lsn_text(lsn));
        let sql = format!(
            "SELECT pg_replication_slot_advance(slot_name,'{lsn}') FROM pg_replication_slots \
             WHERE slot_name={slot} AND NOT active AND restart_lsn <= '{lsn}'"
        );
        self.rows(&sql).await.map(drop)
    }

    /// Whether `pg_wal` still has the file `name`, or a file of the same segment on another timeline.
    pub async fn has_segment(&self, name: &str) -> Result<bool, Error> {
        let segment = escape_literal(name.get(8..).unwrap_or_default());
        self.holds(&format!(
            "SELECT EXISTS(SELECT FROM pg_ls_waldir() WHERE substr(name,9)={segment})"
        ))
        .await
    }

    /// Promotes a standby, and returns when it takes writes. It first replays all WAL that it has.
    pub async fn promote(&self) -> Result<(), Error> {
        self.rows("SELECT pg_promote(false)")
            .await
            .map_err(|error| error.during("promote the standby"))?;
        let began = tokio::time::Instant::now();
        while self.in_recovery().await? {
            if began.elapsed() > CONFLICT {
                self.end_conflicts().await?;
            }
            tokio::time::sleep((began.elapsed() / 20).clamp(Duration::from_millis(2), CONFLICT))
                .await;
        }
        Ok(())
    }

    /// Ends the transactions on a standby, if any of them blocks replay.
    pub async fn end_conflicts(&self) -> Result<(), Error> {
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE backend_type='client backend' AND xact_start IS NOT NULL AND pid<>pg_backend_pid() AND EXISTS({REPLAY} AND {IN_CONFLICT})"
        );
        self.rows(&sql).await.map(drop)
    }

    /// Whether a session of a standby waits for a lock that only further replay can release.
    pub async fn waits_for_replay(&self) -> Result<bool, Error> {
        self.holds(
            "SELECT EXISTS(SELECT FROM pg_stat_activity waiter, unnest(pg_blocking_pids(waiter.pid)) blocker \
             JOIN pg_stat_activity replay ON replay.pid=blocker \
             WHERE waiter.wait_event_type='Lock' AND replay.backend_type='startup')",
        )
        .await
    }

    /// Whether a standby's replay waits for a query, is paused or is delayed. It then starts no WAL receiver.
    pub async fn is_replay_blocked(&self) -> Result<bool, Error> {
        self.holds(&format!("SELECT EXISTS({REPLAY} AND ({IN_CONFLICT} OR wait_event IN ('RecoveryPause','RecoveryApplyDelay')))")).await
    }

    /// Whether replay waits because of `recovery_min_apply_delay`.
    pub async fn is_replay_delayed(&self) -> Result<bool, Error> {
        self.holds(&format!("SELECT EXISTS({REPLAY} AND wait_event='RecoveryApplyDelay')")).await
    }

    /// Ends all sessions of a primary at once, so that no waiting COMMIT reports success. It needs no agent on that
    /// host.
    ///
    /// With a `standby.signal`, this backend exits as if it had crashed, and the postmaster restarts the server as a
    /// standby. Any other primary is shut down in immediate mode, because its agent may not know yet that it has been
    /// promoted.
    pub async fn close_primary(&self) -> Result<(), Error> {
        let sql = "/* plimsoll closes this primary: PLM580 */ COPY (SELECT WHERE false) TO PROGRAM \
                   'pid=$PPID; test -e standby.signal || read pid < postmaster.pid; kill -s QUIT $pid'";
        match within(QUERY_TIMEOUT, async { Ok(self.client.batch_execute(sql).await) }).await? {
            Err(error) if error.as_db_error().is_some() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Whether a standby has paused its replay, on request or because of its settings. Fails on a primary.
    pub async fn is_replay_paused(&self) -> Result<bool, Error> {
        self.holds("SELECT pg_is_wal_replay_paused()").await
    }

    /// Whether the server has other sessions than the agents'.
    pub async fn has_clients(&self) -> Result<bool, Error> {
        self.holds(&format!("SELECT EXISTS(SELECT FROM pg_stat_activity WHERE backend_type='client backend' AND application_name<>'{NAME}')")).await
    }

    /// Ends the agents' SQL sessions, and this one last, so that a smart shutdown goes on. Returns the reason.
    pub async fn end_for_shutdown(self) -> Error {
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE backend_type='client backend' AND application_name='{NAME}' AND pid<>pg_backend_pid()"
        );
        self.rows(&sql)
            .await
            .err()
            .unwrap_or_else(|| Error::new(Kind::Down, "the server is shutting down"))
    }

    pub async fn checkpoint(&self) -> Result<(), Error> {
        self.query(SLOW_QUERY_TIMEOUT, "CHECKPOINT")
            .await
            .map(drop)
            .map_err(|error| error.during("run a checkpoint"))
    }

    /// Whether one of the agent's own sessions waits for the synchronous standby.
    pub async fn own_commit_waits(&self) -> Result<bool, Error> {
        self.holds(&format!("SELECT EXISTS(SELECT FROM pg_stat_activity WHERE application_name='{NAME}' AND wait_event='SyncRep')")).await
    }
}
