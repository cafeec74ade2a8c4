//! The requests and answers of `POST /v1/native`.

pub(crate) use plimsoll_mysql::server::Upstream;
use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Lsn};

/// A step of `plimsoll detach` or `plimsoll attach`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "ask", rename_all = "snake_case", deny_unknown_fields)]
#[schemars(rename = "NativeRequest")]
pub enum Ask {
    /// Source: stop making COMMITs wait, and keep shipping.
    Release,
    /// Source: return its `SourcePosition`, or `null` once it is detached.
    Place,
    /// Replica: start native replication.
    Follow {
        /// The source to replicate from.
        upstream: Upstream,
        /// The source's position, from which the replica derives its own.
        from: NativePosition,
    },
    /// Source: stop managing the server.
    Leave,
    /// Start managing the server. COMMITs do not wait yet.
    Take,
    /// Source: make COMMITs wait for the quorum.
    Hold,
}

/// The source's position at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SourcePosition")]
pub struct NativePosition {
    /// The source.
    pub member: MemberName,
    /// With `ack = "applied"`: how many servers a COMMIT waits for.
    pub appliers: usize,
    /// The last record that the position includes.
    pub lsn: Lsn,
    /// The executed GTID set; empty without GTIDs.
    pub gtids: String,
    /// The end of the last transaction in the source's binlog.
    pub position: BinlogPosition,
}

/// A completed step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NativeDone")]
pub struct Done {
    /// What was done.
    pub done: String,
}

pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::retry(Code::NATIVE_REFUSED, why.into()))
}
