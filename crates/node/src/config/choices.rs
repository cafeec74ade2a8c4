//! Values of keys that name one of a few policies. The validated options hold them as they were read.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// Whether a member's server is promoted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Promotion {
    /// By its ranking.
    #[default]
    Normal,
    /// Before the others, unless it needs more than 30 s to become writable.
    Preferred,
    /// Not even on request.
    Never,
}

/// Who promotes a replica when the source fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Promote {
    /// The coordinator.
    #[default]
    Auto,
    /// An operator, with `plimsoll switchover`.
    Manual,
}

/// A consistency level that can be a default. `token` cannot: every read without a token would fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum DefaultLevel {
    Session,
    Strong,
    Bounded(Duration),
    Eventual,
}

impl TryFrom<String> for DefaultLevel {
    type Error = String;

    fn try_from(text: String) -> Result<DefaultLevel, String> {
        match (text.as_str(), text.strip_prefix("bounded=")) {
            (_, Some(age)) => duration(age).map(DefaultLevel::Bounded),
            ("session", _) => Ok(DefaultLevel::Session),
            ("strong", _) => Ok(DefaultLevel::Strong),
            ("eventual", _) => Ok(DefaultLevel::Eventual),
            _ => Err(format!(
                "{text:?} is not a default consistency level; write \"session\", \"strong\", \
                 \"bounded=500ms\" or \"eventual\""
            )),
        }
    }
}
