//! Whether clients can commit at the source, as its agent has measured it.

use serde::{Deserialize, Serialize};

/// The default is a source at which clients commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceHealth {
    /// Why there is no recent evidence that a client can log in and commit.
    pub problem: Option<String>,
    /// No check has succeeded in this epoch yet, and it is too early for a problem.
    pub unchecked: bool,
    /// A fault that clients have not met yet.
    pub warning: Option<String>,
    /// Without a problem: what has stopped some writes for seconds, while others commit.
    pub blocked: Option<String>,
    /// With a problem: the agent gets no new session, so it could not make the server read-only.
    pub login_fails: bool,
    pub fault: ServerFault,
    /// With [`ServerFault::Slow`]: the mean time of the slow commits, in milliseconds.
    pub slow_commit_ms: u64,
    /// Clients have been able to commit for a while in this epoch, so the problem did not arrive with the role.
    pub has_worked: bool,
}

/// What is wrong with the server itself. Locks, settings, overload and a missing quorum do not count, because they
/// would be the same at another server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerFault {
    /// It has not committed for a few seconds.
    Stalled,
    /// Its commits have taken seconds for some time.
    Slow,
    /// It has not committed for so long that it should be replaced.
    Failed,
    #[default]
    #[serde(other)]
    None,
}
