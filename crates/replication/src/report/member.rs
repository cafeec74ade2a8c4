//! What an agent reports to the coordinator.

use plimsoll_node::cluster::{MemberName, Shipper, Voter};
use plimsoll_node::config::Promotion;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::UPGRADE_STEP;
use serde::{Deserialize, Serialize};
use wal::{Epoch, LogPoint};

use super::details::{
    Applying, BinlogServer, CommitTotals, Commits, Drift, Flushing, PostgresServer, Probe,
    Rehearsal, Seeding,
};
use super::health::SourceHealth;
use super::message::{Mark, MemberRole, Protection};
use crate::performance::Performance;

/// A member's state. No commit depends on it. A field that an older agent does not send has its default.
///
/// A message has another layout than the derived one: see [`Report::encode`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// What it does.
    pub role: MemberRole,
    /// Whom it follows or is: its highest promise.
    pub shipper: Option<Shipper>,
    /// The last record of its log.
    pub written: Option<LogPoint>,
    /// Up to here fsynced; never beyond `written`.
    pub flushed: Option<LogPoint>,
    /// Up to here in its server. At the source: its log's commit. `None` at a witness.
    pub applied: Option<Mark>,
    /// The highest commit point it knows of.
    pub commit: Option<Mark>,
    /// The highest record that is committed *and* flushed and matched here (I16): its log will never
    /// end before it again, unless it was tampered with.
    pub matched_committed: Option<LogPoint>,
    /// Its server answers, and may serve reads up to `applied`.
    pub serving: bool,
    /// At the source: for whom the quorum is waiting, while a commit waits.
    pub waiting_for: Vec<MemberName>,
    /// One short phrase: `shipping`, `following s1`, `waiting for an epoch`, `applier stopped`.
    pub state: String,
    /// What a person must look at, one sentence each, with the way out.
    pub alarms: Vec<Coded>,
    /// At the source: whether its COMMITs depend on the quorum alone.
    pub protection: Option<Protection>,
    /// Why they do not.
    pub reasons: Vec<Coded>,
    /// At the source: its server takes no connections, or commits nothing: its process is gone, hangs or is stuck.
    pub gone: bool,
    /// At a replica: why its server could not be the source as it is.
    pub unfit: Option<Coded>,
    /// Whether the doubted server (`View::doubted`) takes connections from here.
    pub reaches: Option<bool>,
    /// Its server was the source before another was, takes no writes, and waits for a shipper to tell how that
    /// ended: it may be the source again, but only where nobody else can be.
    pub former: bool,
    /// What it measures of itself.
    pub performance: Performance,
    /// The agent's Plimsoll version.
    pub version: Option<String>,
    /// At the source, once the agent has looked at its server.
    pub commits: Option<Commits>,
    /// The last epoch in which its server has switched its binlog off as the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog_gap: Option<u32>,
    /// The members whose agents it cannot connect to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<MemberName>,
    /// At the source: the logs that came back without records that they had reported (I16), and the epoch that found them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shortened: Vec<(Epoch, Voter)>,
    /// At the source: the mark that `plimsoll release` left on its server.
    pub released: Option<String>,
    /// At the source: the agent keeps failing to start an epoch, for a cause on its own host.
    pub cannot_start: bool,
    /// At a replica: the findings that exclude it from promotion.
    pub findings: Vec<Coded>,
    /// The lock that keeps the server from taking writes, and its holder.
    pub locked: Option<String>,
    /// At a writable source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<SourceHealth>,
    /// At a writable source: not even heartbeats are committed.
    pub log_stalled: bool,
    /// At a writable source: the agent is not connected as its semi-synchronous replica.
    pub dump_lost: bool,
    /// At the source: why it called off the last switchover.
    pub switchover_refused: Option<String>,
    /// The GTID of the last transaction that the member has.
    pub gtid: Option<String>,
    /// How far that is in the source's binlog, as `file:position`.
    pub position: Option<String>,
    /// At the source: its host is shutting down, and it asks for a switchover.
    pub host_stopping: bool,
    /// At the source: whether its server runs the event scheduler.
    pub event_scheduler: Option<bool>,
    /// The address of the doubted source (`View::doubted`), and what a login there has shown.
    pub probe: Option<(String, Probe)>,
    /// At the source: its commits so far.
    pub totals: Option<CommitTotals>,
    /// At a replica whose server is being seeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
    /// At a member that applies to PostgreSQL. To the quorum and to failover it is a witness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgres: Option<PostgresServer>,
    /// At a member whose server can be the source.
    pub rehearsal: Rehearsal,
    /// At a replica, and during its promotion.
    pub applying: Applying,
    /// Grows while a promotion makes progress.
    pub promotion_steps: Option<u64>,
    /// At a MySQL or MariaDB server.
    pub flushing: Flushing,
    /// `agent.server.external`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// `agent.auto_repair`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auto_repair: bool,
    /// `agent.promotion`.
    pub promotion: Promotion,
    /// At a PostgreSQL standby: how many of the source's logical slots it has.
    pub slot_copies: usize,
    /// At a PostgreSQL primary or standby.
    pub drift: Drift,
    /// Present while its binlog port is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogServer>,
}

impl Report {
    /// A member that has just started.
    pub fn starting(role: MemberRole) -> Report {
        Report { role, state: "starting".to_owned(), ..Report::default() }
    }

    /// An agent of 0.2.0 serves no reads and is not promoted. Status shows the upgrade step.
    #[must_use]
    pub fn unless_too_old(self) -> Report {
        let Some(old) = self.version.as_ref().filter(|version| version.starts_with("0.2.")) else {
            return self;
        };
        let refusal = Coded::new(Code::PEER_VERSION, format!("its agent is {old}: {UPGRADE_STEP}"));
        Report { serving: false, unfit: Some(refusal.clone()), alarms: vec![refusal], ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_agent_from_before_the_last_release_is_refused() {
        for (version, is_refused) in [("0.2.0", true), ("0.3.0", false), ("0.20.0", false)] {
            let version = Some(version.to_owned());
            let report = Report { version, serving: true, ..Report::default() }.unless_too_old();
            assert_eq!((report.serving, report.unfit.is_some()), (!is_refused, is_refused));
        }
    }
}
