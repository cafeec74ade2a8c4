//! Reads the server's control file.

use std::collections::BTreeMap;

use wal::postgres::parse_lsn;

use super::DataDirectory;
use crate::error::{Error, Kind};

/// A standby needs at least its primary's value of each. The setting, and its name in `pg_controldata`.
pub const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting"),
    ("max_worker_processes", "max_worker_processes setting"),
    ("max_wal_senders", "max_wal_senders setting"),
    ("max_prepared_transactions", "max_prepared_xacts setting"),
    ("max_locks_per_transaction", "max_locks_per_xact setting"),
];

/// The output of `pg_controldata`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Control {
    /// In decimal.
    pub system_id: String,
    /// The server was shut down cleanly, as a primary or as a standby.
    pub shut_down: bool,
    /// The server has data checksums or `wal_log_hints`, one of which `pg_rewind` needs.
    pub rewindable: bool,
    /// The timeline of `reached`.
    pub timeline: u32,
    /// The timeline of its last checkpoint.
    pub checkpoint_timeline: u32,
    /// The start of its last checkpoint record.
    pub checkpoint: u64,
    /// Its data files reflect the WAL at least up to here.
    pub reached: u64,
    /// The [`LIMITS`] of the primary that wrote that WAL.
    pub limits: [i64; 5],
}

impl Control {
    /// Reads the program's output in the C locale.
    pub fn parse(output: &str) -> Option<Control> {
        let fields: BTreeMap<&str, &str> =
            output.lines().filter_map(|line| line.split_once(':')).collect();
        let field = |name: &str| fields.get(name).map(|value| value.trim());
        let timeline = |name: &str| field(name)?.parse::<u32>().ok();
        let checkpoint = parse_lsn(field("Latest checkpoint location")?)?;
        Some(Control {
            system_id: field("Database system identifier")?.to_owned(),
            shut_down: field("Database cluster state")?.starts_with("shut down"),
            timeline: timeline("Latest checkpoint's TimeLineID")?
                .max(timeline("Min recovery ending loc's timeline")?),
            rewindable: field("wal_log_hints setting") == Some("on")
                || field("Data page checksum version").is_some_and(|version| version != "0"),
            checkpoint_timeline: timeline("Latest checkpoint's TimeLineID")?,
            checkpoint,
            reached: parse_lsn(field("Minimum recovery ending location")?)?
                .max(checkpoint.saturating_add(1)),
            limits: LIMITS
                .map(|(_, name)| field(name).and_then(|value| value.parse().ok()).unwrap_or(0)),
        })
    }
}

impl DataDirectory {
    /// Whether the control file is cut short or zeroed. A missing one may belong to a restore, which writes it last.
    pub fn has_blank_control(&self) -> bool {
        const BYTES: usize = 8192;
        let file = std::fs::read(self.path().join("global/pg_control"));
        file.is_ok_and(|bytes| bytes.len() < BYTES || bytes.iter().all(|byte| *byte == 0))
    }

    pub async fn control(&self) -> Result<Control, Error> {
        let output =
            self.output("pg_controldata", self.major(), &[self.path().as_os_str()]).await?;
        Control::parse(&output)
            .ok_or_else(|| Error::new(Kind::Program, "pg_controldata printed no checkpoint"))
    }
}
