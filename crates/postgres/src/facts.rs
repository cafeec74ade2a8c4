//! Reads a server's properties (`Facts`) and its current state (`State`).

use std::collections::BTreeMap;
use std::time::Duration;

use wal::postgres::parse_lsn;

use super::error::{Error, Kind};
use super::session::{RELEASE_MARK, Row, Session, text};
use super::timeline::System;
use super::{NAME, REWIND_SLOT, SLOT, TEMPLATE_SLOT};

/// The time that a WAL sender gets to exit on a busy host.
const SENDER_EXIT: Duration = Duration::from_millis(100);
const SETTINGS: &str = "'server_version','server_version_num','wal_level','max_wal_senders','max_replication_slots',\
    'hot_standby','fsync','full_page_writes','wal_log_hints','data_checksums','synchronous_commit',\
    'synchronous_standby_names','max_slot_wal_keep_size','max_wal_size','wal_segment_size','wal_block_size',\
    'allow_alter_system','primary_conninfo','primary_slot_name','restore_command','wal_retrieve_retry_interval',\
    'wal_receiver_create_temp_slot','recovery_target','recovery_target_lsn','recovery_target_name',\
    'recovery_target_time','recovery_target_xid','recovery_target_timeline','recovery_min_apply_delay','data_directory',\
    'config_file','hba_file','listen_addresses','max_connections','max_worker_processes','max_prepared_transactions',\
    'max_locks_per_transaction','idle_replication_slot_timeout','synchronized_standby_slots','sync_replication_slots',\
    'ssl','archive_mode','shared_preload_libraries'";

/// A row of `pg_settings`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Setting {
    /// In its base unit.
    pub value: String,
    /// Such as `command line`, which overrides ALTER SYSTEM.
    pub source: String,
}

/// A server's properties that seldom change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub system: System,
    /// The settings that replication depends on.
    pub settings: BTreeMap<String, Setting>,
    /// `max_data_alignment`, which is 8 on 64-bit platforms.
    pub alignment: u64,
    /// The replication slots that are not the agent's.
    pub other_slots: u64,
    /// Its `postmaster.pid`, by which the agent recognizes the data directory.
    pub pid_file: String,
}

fn number(row: &Row, index: usize) -> u64 {
    text(row, index).parse().unwrap_or(0)
}

impl Facts {
    /// The session must be a superuser's.
    pub async fn read(session: &Session) -> Result<Facts, Error> {
        let role = session
            .row("SELECT current_setting('is_superuser'), quote_ident(current_user)")
            .await?;
        if text(&role, 0) != "on" {
            let name = text(&role, 1);
            let why = format!(
                "the role {name} is not a superuser, which ALTER SYSTEM, pg_promote and pg_rewind need: run ALTER ROLE \
                 {name} SUPERUSER. Managed services without a superuser are not supported"
            );
            return Err(Error::new(Kind::Unfit, why));
        }
        let setting = |row: &Row| {
            (
                text(row, 0).to_owned(),
                Setting { value: text(row, 1).to_owned(), source: text(row, 2).to_owned() },
            )
        };
        let rows = session
            .rows(&format!(
                "SELECT name, setting, source FROM pg_settings WHERE name IN ({SETTINGS})"
            ))
            .await?;
        let sql = format!(
            "SELECT system_identifier, current_setting('server_version_num')::int/10000, bytes_per_wal_segment, wal_block_size, \
               max_data_alignment, (SELECT count(*) FROM pg_replication_slots WHERE slot_name NOT IN ('{SLOT}','{REWIND_SLOT}','{TEMPLATE_SLOT}')), \
               pg_read_file('postmaster.pid') \
             FROM pg_control_system(), pg_control_init()"
        );
        let row = session.row(&sql).await?;
        let system = System {
            // SQL shows it as a signed number, and the replication protocol as an unsigned one.
            system_id: text(&row, 0).parse::<i64>().unwrap_or(0).cast_unsigned().to_string(),
            major: number(&row, 1) as u32,
            segment_bytes: number(&row, 2),
            page_bytes: number(&row, 3),
        };
        if !system.is_valid() {
            return Err(Error::protocol("invalid WAL segment or page size"));
        }
        let settings = rows.iter().map(setting).collect();
        Ok(Facts {
            system,
            settings,
            alignment: number(&row, 4),
            other_slots: number(&row, 5),
            pid_file: text(&row, 6).to_owned(),
        })
    }

    /// A setting's value. Empty if this version lacks it.
    pub fn get(&self, name: &str) -> &str {
        self.settings.get(name).map_or("", |setting| &setting.value)
    }

    /// A numeric setting's value, in its base unit.
    pub fn number(&self, name: &str) -> i64 {
        self.get(name).parse().unwrap_or(0)
    }
}

/// A server's current state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// It is a standby.
    pub in_recovery: bool,
    /// The end of a primary's flushed WAL, or a standby's replay position.
    pub lsn: u64,
    /// `synchronous_standby_names`.
    pub standby_names: String,
    /// `primary_conninfo`.
    pub primary_conninfo: String,
    /// The mark of `plimsoll release`.
    pub release_mark: Option<String>,
    /// The number of the agent's slots that are usable.
    pub slots: u64,
    /// The WAL that the agent's slot holds back.
    pub retained_bytes: u64,
    /// Other replication clients that have the agent's name, and so can release COMMITs.
    pub impostors: u64,
    /// The server's `synchronous_commit` is `off` or `local`.
    pub commits_locally: bool,
    /// Roles, databases and subscriptions with such a `synchronous_commit` of their own, in words.
    pub overrides: String,
    /// The server refuses logins, and waits for all sessions to end.
    pub shuts_down: bool,
}

impl State {
    pub async fn read(session: &Session) -> Result<State, Error> {
        let state = State::read_once(session).await?;
        if state.impostors == 0 {
            return Ok(state);
        }
        // The agent's own WAL sender releases the slot before it exits, and looks like another client until then.
        tokio::time::sleep(SENDER_EXIT).await;
        State::read_once(session).await
    }

    /// Avoids `pg_stat_activity`, and `pg_stat_replication`, which joins it. Their cost grows with the square of the
    /// connections, and a failover reads the state many times.
    async fn read_once(session: &Session) -> Result<State, Error> {
        let local = "'off','local','false','no','0'";
        let sql = format!(
            "SELECT recovery, lsn, current_setting('synchronous_standby_names'), current_setting('primary_conninfo'), \
               current_setting('{RELEASE_MARK}', true), \
               (SELECT count(*) FROM pg_replication_slots WHERE slot_name IN ('{SLOT}','{REWIND_SLOT}') AND wal_status IS DISTINCT FROM 'lost'), \
               (SELECT greatest(lsn - restart_lsn, 0) FROM pg_replication_slots WHERE slot_name='{SLOT}'), \
               (SELECT count(*) FILTER (WHERE (SELECT lower(application_name) FROM pg_stat_get_activity(sender.pid))='{NAME}') \
                 FROM pg_stat_get_wal_senders() sender WHERE flush_lsn IS NOT NULL AND pid NOT IN \
                 (SELECT active_pid FROM pg_replication_slots WHERE slot_name='{SLOT}' AND active)), \
               current_setting('synchronous_commit') IN ({local}), \
               (SELECT string_agg(coalesce(nullif(whom, ''), 'all roles'), ', ') FROM ( \
                 SELECT concat_ws(' in ', 'role '||rolname, 'database '||datname) FROM pg_db_role_setting \
                 LEFT JOIN pg_roles r ON r.oid=setrole LEFT JOIN pg_database d ON d.oid=setdatabase, unnest(setconfig) setting \
                 WHERE split_part(setting,'=',1)='synchronous_commit' AND lower(split_part(setting,'=',2)) IN ({local}) \
                 UNION ALL SELECT 'subscription '||subname FROM pg_subscription \
                 WHERE subenabled AND lower(subsynccommit) IN ({local})) overrides(whom)), \
               split_part(pg_read_file('postmaster.pid',0,8192,true), chr(10), 8) LIKE 'stopping%' \
             FROM pg_is_in_recovery() recovery, \
               LATERAL (SELECT CASE WHEN recovery THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END lsn) wal"
        );
        let row = session.row(&sql).await?;
        Ok(State {
            in_recovery: text(&row, 0) == "t",
            lsn: parse_lsn(text(&row, 1)).ok_or_else(|| Error::protocol("no WAL location"))?,
            standby_names: text(&row, 2).to_owned(),
            primary_conninfo: text(&row, 3).to_owned(),
            release_mark: Some(text(&row, 4).to_owned()).filter(|mark| !mark.is_empty()),
            slots: number(&row, 5),
            retained_bytes: number(&row, 6),
            impostors: number(&row, 7),
            commits_locally: text(&row, 8) == "t",
            overrides: text(&row, 9).to_owned(),
            shuts_down: text(&row, 10) == "t",
        })
    }

    /// Whether the agent is the only synchronous standby.
    pub fn names_agent(&self) -> bool {
        self.standby_names == NAME
    }

    /// Whether any replication client can become a synchronous standby, including the agent.
    pub fn has_wildcard(&self) -> bool {
        self.standby_names.contains('*')
    }

    /// Whether COMMITs can return without the agent although it is named.
    pub fn is_bypassed(&self) -> bool {
        self.impostors > 0 || self.commits_locally
    }
}
