//! The obstacles to replacing a source, and their wording in alarms, refusals and risks.

use std::fmt;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};

use super::cause::Cause;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// An `attach` or `detach` is unfinished, and the server may be running.
    Migration,
    /// The server commits without the cluster, so there would be two sources (I19).
    StillCommits {
        agent_runs: bool,
        /// No COMMIT waits there, so an ordinary shutdown acknowledges none wrongly.
        observes: bool,
    },
    Paused,
    /// Clients may have received OK for transactions that the log lacks (I19).
    LogMayLack(Doubt),
    /// `promote = "manual"`.
    Manual,
    /// With each member's reason.
    NoCandidate(String),
    /// Why the target of a switchover cannot be promoted, or a predicted successor may not work, as a sentence.
    UnfitTarget(String),
    /// The voters that a new epoch would wait for.
    NoQuorum(String),
    NoTimestamps,
    /// No coordinator could lead without the source's host.
    NoCoordinator,
    /// `promote_pause` has not passed.
    RecentPromotion(Duration),
}

/// Why the log is not known to have all of the source's commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Doubt {
    ObserveMode,
    Asynchronous,
    AgentStopped,
    NotProbed,
    /// With the login's error.
    ProbeRefused(String),
}

/// The alarm for a source that has failed. A pause hides nothing that makes a switchover unsafe or impossible.
pub fn alarm(obstacles: &[Obstacle], source: &MemberName, cause: Cause) -> Option<Coded> {
    let (first, others) = obstacles.split_first()?;
    let worse =
        others.iter().find(|one| !matches!(one, Obstacle::Manual | Obstacle::RecentPromotion(_)));
    Some(match (first, worse) {
        (Obstacle::Paused, Some(worse)) => {
            let Coded { code, text } = worse.alarm(source, cause);
            Coded::new(code, format!("{text}. Besides, {first}"))
        }
        _ => first.alarm(source, cause),
    })
}

impl Obstacle {
    fn alarm(&self, source: &MemberName, cause: Cause) -> Coded {
        let failed = format!("the source {source} is considered failed: {cause}");
        let text = match self {
            Obstacle::StillCommits { .. } => return self.refusal(source),
            Obstacle::LogMayLack(doubt) => {
                let text = format!(
                    "no automatic failover: the source {source} has failed ({cause}), but it may have committed \
                     transactions that the log lacks: {doubt}. Bring its server and agent back, or stop its server and run \
                     `plimsoll switchover` to go on without them"
                );
                return Coded::new(Code::SOURCE_MAY_COMMIT, text);
            }
            Obstacle::Migration => format!(
                "{cause}, but COMMITs at {source} do not wait for the quorum during a migration \
                 to or from native replication, so its clients may still be writing. Stop its \
                 server and run `plimsoll switchover`, or start its agent"
            ),
            Obstacle::Paused => format!(
                "the source {source} has failed ({cause}), but {self}: unless it is being restarted, run `plimsoll resume` or `plimsoll switchover`. Neither loses an acknowledged write"
            ),
            Obstacle::Manual => format!(
                "{failed}. promote = \"manual\": list the candidates with `plimsoll status \
                 --if-source-died`, and promote one with `plimsoll switchover`"
            ),
            Obstacle::NoCandidate(reasons) => format!("{failed}, and {self}: {reasons}"),
            Obstacle::NoQuorum(missing) => {
                format!("{failed}, but a new epoch would wait for {missing}")
            }
            Obstacle::RecentPromotion(_) => format!("{failed}; waiting, because {self}"),
            Obstacle::UnfitTarget(_) | Obstacle::NoTimestamps | Obstacle::NoCoordinator => {
                format!("{failed}, but {self}")
            }
        };
        Coded::new(Code::NO_SUCCESSOR, text)
    }

    /// The answer to an operator who asks for another source.
    pub fn refusal(&self, source: &MemberName) -> Coded {
        match self {
            Obstacle::StillCommits { agent_runs: false, .. } => Coded::new(
                Code::SOURCE_MAY_COMMIT,
                format!(
                    "no failover: the server of {source} is up and commits without waiting for the \
                     cluster. Start its agent, which ships the missing transactions. To discard them \
                     instead, stop that server and run `plimsoll switchover`"
                ),
            ),
            Obstacle::StillCommits { agent_runs: true, observes } => Coded::new(
                Code::SOURCE_MAY_COMMIT,
                format!(
                    "no failover: the server of {source} is up, and may have committed transactions that \
                     the log lacks. Resolve its agent's alarms. To go on without them, stop that server{} \
                     and run `plimsoll switchover`",
                    if *observes { "" } else { " with SIGKILL" }
                ),
            ),
            Obstacle::NoQuorum(missing) => Coded::new(
                Code::SWITCHOVER,
                format!("a new epoch would wait for {missing}: start the missing agents first"),
            ),
            Obstacle::NoTimestamps => {
                Coded::new(Code::SWITCHOVER, format!("{self}: start the missing agents first"))
            }
            _ => Coded::new(Code::SWITCHOVER, self.to_string()),
        }
    }
}

/// The short form, for a risk.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Migration => "an attach or detach has not finished",
            Obstacle::StillCommits { .. } | Obstacle::LogMayLack(Doubt::Asynchronous) => {
                "its COMMITs do not wait for the quorum"
            }
            Obstacle::Paused => "automatic failover is paused",
            Obstacle::LogMayLack(Doubt::ProbeRefused(error)) => {
                return write!(f, "no replica's agent can log in at its server (PLM760): {error}");
            }
            Obstacle::LogMayLack(doubt) => return doubt.fmt(f),
            Obstacle::Manual => "promotion is manual",
            Obstacle::NoCandidate(_) => "no replica can be promoted",
            Obstacle::UnfitTarget(why) => why,
            Obstacle::NoQuorum(_) => "no quorum would remain",
            Obstacle::NoTimestamps => "too few timestamp servers would remain",
            Obstacle::NoCoordinator => "the coordinators need it",
            Obstacle::RecentPromotion(pause) => {
                return write!(f, "the last promotion was less than {} s ago", pause.as_secs());
            }
        })
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Doubt::ObserveMode => "the cluster is in observe mode",
            Doubt::Asynchronous => "its COMMITs did not wait for the quorum",
            Doubt::AgentStopped => "its agent was stopped first, and a server can answer OK to waiting COMMITs when it shuts down",
            Doubt::NotProbed => "no replica's agent has seen that its COMMITs wait for an acknowledgment",
            Doubt::ProbeRefused(error) => {
                return write!(f, "the replicas' agents cannot log in there to check ({error})");
            }
        })
    }
}
