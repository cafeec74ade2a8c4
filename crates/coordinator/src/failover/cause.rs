//! Why a source is to be replaced.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its server's process has ended, or hangs.
    ServerDown,
    /// Neither its agent nor its server answers anyone.
    HostLost,
    /// Its agent stays down, so COMMITs wait, whether or not its server answers.
    AgentDown,
    /// It was promoted, and makes no progress towards taking writes.
    PromotionStalled,
    /// Its agent runs, but cannot start an epoch.
    CannotStart,
    /// Its server runs, but has committed nothing for a cause on its own host.
    CannotCommit,
    /// Its agent reports, but cannot connect to enough of the members that are up.
    CutOff,
    /// Its commits take seconds, for a cause on its own host.
    Slow,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::ServerDown => {
                "its server accepts no connections or commits nothing: it has crashed or hangs"
            }
            Cause::CannotCommit => "its server runs, but cannot commit",
            Cause::CutOff => "its agent cannot reach a quorum of the members",
            Cause::Slow => "its commits are far slower than a replica's would be",
            Cause::HostLost => "its agent and its server are both unreachable",
            Cause::AgentDown => "its agent has been unreachable for too long",
            Cause::CannotStart => "its agent cannot start an epoch",
            Cause::PromotionStalled => "it was promoted but has not made its server writable",
        })
    }
}
