//! The requests and answers of `POST /v1/native`.

pub(crate) use plimsoll_mysql::server::Upstream;
use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Lsn};

use crate::error::Error;

/// Body of `POST /v1/native`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "ask", rename_all = "snake_case", deny_unknown_fields)]
#[schemars(rename = "NativeRequest")]
pub enum Ask {
    /// The source: no COMMIT waits from now on, and it is shipped as before.
    Release,
    /// The source: what it has executed, and which record of the log that is; nothing where it was handed back.
    Place,
    /// A replica: replicate natively from now on.
    Follow {
        /// From whom.
        upstream: Upstream,
        /// What that had at some record; the replica finds its own place from there.
        from: Place,
    },
    /// The source: leave it alone.
    Leave,
    /// Whoever was handed back, or never was ours: take it. No COMMIT waits for that.
    Take,
    /// The source: COMMITs wait for the quorum from now on.
    Hold,
}

/// The source at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SourcePosition")]
pub struct Place {
    /// The source.
    pub member: MemberName,
    /// With `ack = "applied"`: so many servers have to apply a transaction before its COMMIT returns, the source among
    /// them.
    pub appliers: usize,
    /// Every transaction up to this record, and no other, is meant.
    pub lsn: Lsn,
    /// Their names; empty where they have none.
    pub gtids: String,
    /// The end of the last one in the source's binlog.
    pub position: BinlogPosition,
}

/// What became of it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NativeDone")]
pub struct Done {
    /// For a person.
    pub done: String,
}

pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Native { why: why.into() })
}
