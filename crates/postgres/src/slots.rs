//! Lists a server's replication slots, and the statements that logical slot failover needs.

use std::time::Duration;

use serde::Deserialize;
use wal::postgres::lsn_text;

use crate::session::{Session, text};
use crate::{Error, NAME, REWIND_SLOT, SLOT, TEMPLATE_SLOT, literal};

/// Logical slots with the `failover` flag send only what the physical slots in this list have confirmed.
pub const AWAITED_SLOTS: &str = "synchronized_standby_slots";
/// Advancing a logical slot reads all WAL from its `restart_lsn` on.
const DECODE: Duration = Duration::from_secs(3600);
/// The server would log several lines for each advance.
pub const QUIET: &str = "SET log_min_messages=fatal";

/// `to_jsonb` reads the columns that older versions lack. `catalog_xmin` gets its epoch from the nearby `horizon`.
const LIST: &str = "SELECT json_build_object(
    'all', coalesce((SELECT json_agg(json_build_object(
        'name', slot_name, 'plugin', plugin, 'database', database, 'database_id', datoid::bigint,
        'restart', restart_lsn - '0/0', 'confirmed', confirmed_flush_lsn - '0/0',
        'catalog_xmin', horizon + ((catalog_xmin::text::bigint - horizon + 2147483648) & 4294967295) - 2147483648,
        'active', active, 'temporary', temporary, 'two_phase', two_phase,
        'failover', to_jsonb(slot) @> '{\"failover\":true}',
        'synced', to_jsonb(slot) @> '{\"synced\":true}',
        'invalid', coalesce(wal_status = 'lost', false) OR to_jsonb(slot) @> '{\"conflicting\":true}') ORDER BY slot_name)
      FROM pg_replication_slots slot), '[]'),
    'timeline', CASE WHEN NOT recovery THEN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END,
    'lsn', CASE WHEN recovery THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - '0/0',
    'xmin', horizon, 'major', current_setting('server_version_num')::int / 10000,
    'is_logical', current_setting('wal_level') = 'logical', 'capacity', current_setting('max_replication_slots')::int,
    'max_wal_bytes', pg_size_bytes(current_setting('max_wal_size')),
    'shuts_down', coalesce(split_part(pg_read_file('postmaster.pid', 0, 8192, true), chr(10), 8) LIKE 'stopping%', false))
  FROM pg_is_in_recovery() recovery, (SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint) snapshot(horizon)";

/// A row of `pg_replication_slots`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Slot {
    /// Of lower-case letters, digits and underscores.
    pub name: String,
    /// `None` for a physical slot.
    pub plugin: Option<String>,
    /// Also `None` while a standby has not replayed the creation of the database.
    pub database: Option<String>,
    /// Unlike the name, it never changes.
    pub database_id: Option<u32>,
    /// The server keeps its WAL from here on.
    pub restart: Option<u64>,
    /// The consumer has all commits before this. `None` while a logical slot is being created.
    pub confirmed: Option<u64>,
    /// With its epoch.
    pub catalog_xmin: Option<u64>,
    /// A session uses it.
    pub active: bool,
    /// It ends with that session.
    pub temporary: bool,
    /// It sends transactions at PREPARE.
    pub two_phase: bool,
    /// It waits for [`AWAITED_SLOTS`].
    pub failover: bool,
    /// `sync_replication_slots` has made it. No standby can advance or drop such a slot.
    pub synced: bool,
    /// The server has removed WAL or rows that it needs.
    pub invalid: bool,
}

impl Slot {
    /// Whether a consumer expects this logical slot after a failover. A subscription replaces its table
    /// synchronization slots whenever their connection breaks during the copy.
    pub fn must_survive(&self) -> bool {
        let copies_table = self.name.starts_with("pg_") && self.name.contains("_sync_");
        self.confirmed.is_some() && !self.temporary && !self.invalid && !copies_table
    }

    /// Whether this slot can stand in for `original`, apart from its position.
    pub fn can_replace(&self, original: &Slot) -> bool {
        !self.invalid
            && (&self.plugin, self.database_id, self.two_phase)
                == (&original.plugin, original.database_id, original.two_phase)
    }
}

/// Whether the agent has created the slot `name` for itself.
pub fn is_agents(name: &str) -> bool {
    [SLOT, REWIND_SLOT, TEMPLATE_SLOT].contains(&name)
}

/// The names in a value of [`AWAITED_SLOTS`], without the agent's.
pub(crate) fn awaited_by_user(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|name| !["", SLOT].contains(name)).collect()
}

/// Whether a value of [`AWAITED_SLOTS`] has the agent's slot.
pub fn awaits_agent(list: &str) -> bool {
    list.split(',').any(|name| name.trim() == SLOT)
}

/// A server's slots, and the settings and state that affect them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Slots {
    /// Sorted by name.
    pub all: Vec<Slot>,
    /// `None` at a standby.
    pub timeline: Option<u32>,
    /// The end of a primary's flushed WAL, or a standby's replay position.
    pub lsn: u64,
    /// The oldest running transaction.
    pub xmin: u64,
    /// Such as 18.
    pub major: u32,
    /// `wal_level` is `logical`.
    pub is_logical: bool,
    /// `max_replication_slots`.
    pub capacity: usize,
    /// `max_wal_size`.
    pub max_wal_bytes: u64,
    /// The server waits for all sessions to end.
    pub shuts_down: bool,
}

impl Slots {
    pub async fn read(session: &Session) -> Result<Slots, Error> {
        serde_json::from_str(&session.value(LIST).await?).map_err(Error::protocol)
    }

    pub fn get(&self, name: &str) -> Option<&Slot> {
        self.all.iter().find(|slot| slot.name == name)
    }

    /// See [`Slot::must_survive`].
    pub fn surviving(&self) -> impl Iterator<Item = &Slot> {
        self.all.iter().filter(|slot| slot.must_survive())
    }

    /// The bytes of WAL that `slot` keeps.
    pub fn retained(&self, slot: &Slot) -> u64 {
        slot.restart.map_or(0, |restart| self.lsn.saturating_sub(restart))
    }
}

/// The statement that moves a logical slot forward to `lsn`, unless it is there.
pub fn advance_statement(name: &str, lsn: u64) -> String {
    let (name, lsn) = (literal(name), lsn_text(lsn));
    format!(
        "SELECT pg_replication_slot_advance(slot_name,'{lsn}') FROM pg_replication_slots \
         WHERE slot_name={name} AND confirmed_flush_lsn < '{lsn}'"
    )
}

impl Session {
    /// Moves a logical slot of this session's database forward.
    pub async fn advance_logical_slot(&self, name: &str, lsn: u64) -> Result<(), Error> {
        let advance = advance_statement(name, lsn);
        // The slot must become free soon after a promotion has closed this session.
        self.rows(&format!("{QUIET}; SET client_connection_check_interval=100")).await?;
        self.query(DECODE, &advance).await.map(drop)
    }

    /// Creates a slot like `original` in this session's database, at the template's position.
    pub async fn copy_template_slot(&self, original: &Slot) -> Result<(), Error> {
        let (name, plugin) =
            (literal(&original.name), literal(original.plugin.as_deref().unwrap_or_default()));
        let sql = format!(
            "SELECT pg_copy_logical_replication_slot('{TEMPLATE_SLOT}', {name}, false, {plugin})"
        );
        self.rows(&sql).await.map(drop)
    }

    /// Drops a slot, unless it is in use.
    pub async fn drop_inactive_slot(&self, name: &str) -> Result<(), Error> {
        let sql = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name={} AND NOT active",
            literal(name)
        );
        self.rows(&sql).await.map(drop)
    }

    /// Whether a session of an agent has the slot.
    pub async fn is_advancing(&self, name: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT application_name='{NAME}' FROM pg_replication_slots JOIN pg_stat_activity ON pid=active_pid WHERE slot_name={}",
            literal(name)
        );
        self.holds(&sql).await
    }

    /// Ends the WAL sender that has a slot. Returns whether there was one.
    pub async fn end_sender(&self, name: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_replication_slots JOIN pg_stat_get_wal_senders() ON pid=active_pid \
             WHERE slot_name={0} AND (state<>'startup' OR {0}='{TEMPLATE_SLOT}')",
            literal(name)
        );
        self.holds(&sql).await
    }

    /// Adds the agent's slot to [`AWAITED_SLOTS`], or removes it. Before version 17 it can only be off.
    pub async fn set_decoding_waits(&self, on: bool) -> Result<(), Error> {
        let list = self.value(&format!("SELECT current_setting('{AWAITED_SLOTS}', true)")).await?;
        if awaits_agent(&list) == on {
            return Ok(());
        }
        let mut names = awaited_by_user(&list);
        names.extend(on.then_some(SLOT));
        let sql = format!(
            "SELECT setting FROM pg_file_settings WHERE name='{AWAITED_SLOTS}' \
             AND sourcefile NOT LIKE '%postgresql.auto.conf' ORDER BY seqno"
        );
        let row = self.row(&sql).await?;
        let in_file = text(&row, 0).split(',').map(str::trim).filter(|name| !name.is_empty());
        let value = (!in_file.eq(names.iter().copied())).then(|| names.join(", "));
        self.alter_system(&[(AWAITED_SLOTS, value.as_deref())]).await
    }
}
