//! Reads the waits of a primary's sessions that keep clients from committing.

use wal::postgres::parse_lsn;

use crate::error::Error;
use crate::session::{Session, text};

/// `reset_val` is the server's own setting only if no role or database overrides it.
const QUERY: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN '0/0' ELSE pg_current_wal_flush_lsn() END, \
    bool_or(lower(wait_event) IN ('walwrite','walsync','walinitwrite','walinitsync','datafileextend')), \
    min(query_start) FILTER (WHERE wait_event='SyncRep'), \
    count(*) FILTER (WHERE lower(wait_event) IN ('datafileread','buffileread','buffilewrite')) > 1, \
    count(*) FILTER (WHERE backend_type='client backend') >= current_setting('max_connections')::int \
      - current_setting('superuser_reserved_connections')::int - coalesce(current_setting('reserved_connections',true)::int,0), \
    (SELECT reset_val='on' FROM pg_settings WHERE name='default_transaction_read_only') \
      AND NOT EXISTS(SELECT FROM pg_db_role_setting WHERE setconfig::text LIKE '%default_transaction_read_only%'), \
    min(pid) FILTER (WHERE wait_event_type='Lock' AND query_start < now() - interval '2 s' \
      AND query ~* '^[[:space:]]*(insert|update|delete|merge|commit)'), \
    count(*) FILTER (WHERE state='active') \
    FROM pg_stat_activity";

/// A primary at one moment.
#[derive(Debug, Clone)]
pub struct Activity {
    /// The end of its flushed WAL.
    pub flushed: u64,
    /// A session writes or flushes WAL, or extends a table.
    writes: bool,
    /// The start time of the oldest COMMIT that waits for a synchronous standby. Empty if none waits.
    oldest_unacknowledged: String,
    /// Several queries are reading or sorting on disk.
    pub queries_wait_for_disk: bool,
    /// Only reserved connections are free.
    pub no_connection_left: bool,
    /// `default_transaction_read_only` is on for the whole server.
    pub read_only_by_default: bool,
    /// The process id of a write that has waited for a lock for seconds.
    pub blocked_writer: Option<u32>,
    /// The sessions that run a statement.
    pub active: u64,
}

impl Activity {
    /// At a standby, `flushed` is 0.
    pub async fn read(session: &Session) -> Result<Activity, Error> {
        let row = session.row(QUERY).await?;
        Ok(Activity {
            flushed: parse_lsn(text(&row, 0)).ok_or_else(|| Error::protocol("no WAL location"))?,
            writes: text(&row, 1) == "t",
            oldest_unacknowledged: text(&row, 2).to_owned(),
            queries_wait_for_disk: text(&row, 3) == "t",
            no_connection_left: text(&row, 4) == "t",
            read_only_by_default: text(&row, 5) == "t",
            blocked_writer: text(&row, 6).parse().ok(),
            active: text(&row, 7).parse().unwrap_or(0),
        })
    }

    /// A setting that refuses clients, which a promotion would not fix.
    pub fn keeps_clients_out(&self) -> Option<&'static str> {
        let full = self.no_connection_left.then_some("max_connections is reached");
        full.or(self.read_only_by_default.then_some("default_transaction_read_only is on"))
    }

    /// Whether a flush or an acknowledgement that was pending at `first` is still pending.
    pub fn has_commits_waiting_since(&self, first: &Activity) -> bool {
        let oldest = &self.oldest_unacknowledged;
        self.writes && self.flushed == first.flushed
            || !oldest.is_empty() && *oldest == first.oldest_unacknowledged
    }
}
