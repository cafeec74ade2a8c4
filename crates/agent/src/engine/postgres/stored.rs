//! What the agent must remember of its server across a crash: `postgres.json` in its data directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub(super) const FILE: &str = "postgres.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    /// From before a promotion until the server is known to have nothing beyond the log. It gets no WAL meanwhile.
    pub wrote: Option<Wrote>,
    /// As a primary it had lost WAL of the log, and has written other WAL in its place. Its position then proves nothing.
    pub overwrites: bool,
    /// What the agent has begun with the server, and must finish.
    pub step: Option<Step>,
    /// The donor's tablespaces, while there may be an unfinished copy in those and in the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged: Option<Vec<PathBuf>>,
    /// What ALTER SYSTEM had set before the agent first changed a setting. `None`: nothing.
    pub replaced: BTreeMap<String, Option<String>>,
    /// The slot that this standby used before the agent took over, until it is dropped.
    pub native_slot: Option<NativeSlot>,
    /// `plimsoll detach` has handed this standby back to native replication, so the agent leaves it alone.
    pub detached: bool,
    /// Whether failover was paused when this member last ran as the source. An older agent did not record it.
    pub paused: Option<bool>,
    /// The slots of this standby that belong to the cluster. Any other is the user's own, and is left alone.
    pub slots: BTreeMap<String, SlotOrigin>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SlotOrigin {
    /// The source had it on this timeline.
    Copy { timeline: u32 },
    /// From this server's time as the primary.
    Left,
    /// A client has read it here, so it is not dropped with its original.
    Used,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NativeSlot {
    pub name: String,
    /// `host:port` of the server that has it, if that is known. It is not the source if the standby was cascading.
    pub upstream: Option<String>,
}

/// Whether the agent with this `data_dir` last knew its server as a primary.
pub fn was_primary(data_dir: &Path) -> bool {
    Stored::read(data_dir).is_some_and(|stored| stored.wrote.is_some())
}

impl Stored {
    /// For subcommands. `None` if the file is missing or unusable.
    pub(super) fn read(data_dir: &Path) -> Option<Stored> {
        serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()
    }
}

/// The server is or was a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wrote {
    /// It has written this timeline and every later one that it has.
    pub first_timeline: u32,
    pub tail: Tail,
}

/// Whether a client can have seen a transaction succeed that the log lacks (I20).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Tail {
    /// No: its COMMITs waited for the quorum.
    Unacknowledged,
    /// Yes.
    Unprotected,
    /// Yes, and an operator has promoted or released the server, so it is not even stopped.
    TakenOver,
    /// An operator has given it up.
    GivenUp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// The agent stops the server, and must then start it as a standby.
    Stopped,
    /// `pg_rewind` may have begun. The server cannot start.
    Rewinding,
    /// The data is being replaced, also in the directory that `pg_wal` linked to, and in these tablespaces.
    Copying { wal_directory: Option<PathBuf>, tablespaces: Vec<PathBuf> },
    /// The data is complete again, and only the start is left.
    Starting,
    /// The data is unusable, for this reason.
    Broken(String),
}
