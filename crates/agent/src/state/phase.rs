//! What the agent is doing, as its status shows it.

use serde::Serialize;

/// A phase that other code waits for has a variant. Nothing is decided by the text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
pub(crate) enum Phase {
    /// The agent leaves its server alone, after `plimsoll detach`.
    Detached,
    /// A native PostgreSQL standby that the source's COMMITs may wait for.
    NativeSynchronous,
    /// Any other step, for operators.
    Step(String),
}

impl Phase {
    pub fn as_str(&self) -> &str {
        match self {
            Phase::Detached => "handed back to native replication",
            Phase::NativeSynchronous => {
                "replicating natively, because the source may have synchronous standbys"
            }
            Phase::Step(text) => text,
        }
    }
}

impl std::fmt::Display for Phase {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl From<Phase> for String {
    fn from(phase: Phase) -> String {
        phase.to_string()
    }
}

impl From<String> for Phase {
    fn from(text: String) -> Phase {
        Phase::Step(text)
    }
}

impl From<&str> for Phase {
    fn from(text: &str) -> Phase {
        Phase::Step(text.to_owned())
    }
}
