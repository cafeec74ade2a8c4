//! The response bodies that the command line reads too.

use plimsoll_node::cluster::{LogFormat, MemberName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The progress of a change of members, timestamp servers or quorum policy.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Change {
    /// Started. It takes effect in this generation of the configuration.
    Joining { generation: u64 },
    /// In effect.
    Counts { generation: u64 },
    /// The new member is registered. Repeat the request once `why` is resolved.
    Expected { why: String },
}

/// A switchover that has started.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Switchover {
    /// The current source.
    pub from: MemberName,
    /// The new source.
    pub to: MemberName,
}

/// The log format after `plimsoll upgrade finalize`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Finalized {
    /// The active format.
    #[schemars(with = "u32")]
    pub log_format: LogFormat,
    /// The format before this request.
    #[schemars(with = "u32")]
    pub before: LogFormat,
}
