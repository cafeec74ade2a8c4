//! The response bodies that the command line reads too.

use plimsoll_node::explain::Coded;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::Lsn;

/// A read-your-writes token (schemas/token.md).
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Token")]
pub struct NewToken {
    pub token: String,
}

/// A host's wall clock.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WallClock {
    /// Microseconds since 1970 UTC.
    pub micros: i64,
}

/// A replica's new position.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Adopted {
    /// The last record that the backup contains.
    pub lsn: Lsn,
    /// The backup is of a replica, and the position is that of its `plimsoll.checkpoint`.
    #[serde(default)]
    pub from_checkpoint: bool,
}

/// The findings that exclude a replica from promotion, before and after the request.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FindingsChange {
    pub before: Vec<Coded>,
    pub after: Vec<Coded>,
}
