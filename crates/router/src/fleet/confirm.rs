//! Confirms that the quorum has a commit before its client gets OK.
//!
//! A server's OK is no proof. MariaDB ends the semi-sync wait at KILL QUERY, MySQL at shutdown, and both when
//! semi-sync is disabled. The source's agent pushes each GTID together with its ACK, so the proof normally arrives
//! before the OK and costs one lookup.

use std::sync::atomic::Ordering;
use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::explain::Code;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use wal::{Gtid, Timestamp};

use super::names::named;
use super::server::AgentRequest;
use super::{Fleet, NAMED_WITHIN, State, Target};

/// Covers a restart of the agent. After this the client is told that the outcome is unknown.
const CONFIRM_WITHIN: Duration = Duration::from_secs(5);
/// Between requests to an agent.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What identifies a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Commit {
    /// Its own GTID.
    Own(Gtid),
    /// The commit is not later than the last of these GTIDs, which may be older than the log.
    UpTo(Vec<Gtid>),
    /// No GTID, so all of the server's commits must be confirmed.
    Unidentified,
}

impl Commit {
    /// From the GTID or GTID set that a server reports for a session.
    pub fn reported(text: &[u8]) -> Commit {
        match std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()) {
            Some(gtid) => Commit::Own(gtid),
            None => named(text).map_or(Commit::Unidentified, Commit::UpTo),
        }
    }

    fn gtids(&self) -> Option<&[Gtid]> {
        match self {
            Commit::Own(gtid) => Some(std::slice::from_ref(gtid)),
            Commit::UpTo(gtids) => Some(gtids),
            Commit::Unidentified => None,
        }
    }
}

impl State {
    /// The timestamp of a commit, if the agent has pushed all of its GTIDs.
    fn pushed(&self, commit: &Commit) -> Option<Timestamp> {
        commit
            .gtids()?
            .iter()
            .try_fold(None, |newest, gtid| Some(newest.max(Some(self.names.get(gtid)?))))?
    }
}

impl Fleet {
    /// Every commit that is sent from now on gets a later timestamp.
    pub(crate) fn committed_up_to(&self) -> Option<Timestamp> {
        let state = self.shared.state();
        state.topology.committed.max(state.topology.most_applied(Instant::now()))
    }

    /// Whether a client may get OK for a commit that has just returned at `source`. If so, later `session` reads see
    /// it. `before` is [`Fleet::committed_up_to`] from before the commit was sent.
    pub(crate) async fn confirm(
        &self,
        commit: &Commit,
        source: &Target,
        before: Option<Timestamp>,
    ) -> bool {
        let wait_for = async |commit: &Commit| match self.is_confirmed(commit, source) {
            true => Ok(None),
            false => timeout(CONFIRM_WITHIN, Box::pin(self.confirmation(commit, source))).await,
        };
        let (mut commit, mut answer) = (commit, wait_for(commit).await);
        // An older transaction proves nothing: after a reset of its binlog, the server gives out the same GTIDs again.
        let proof =
            answer.as_ref().ok().and_then(|asked| self.shared.state().pushed(commit).or(*asked));
        if commit.gtids().is_some()
            && proof.is_some()
            && proof <= before
            && self.confirms_at(source)
        {
            commit = &Commit::Unidentified;
            answer = Box::pin(wait_for(commit)).await;
        }
        let confirmed = answer.map(|answer| self.acknowledge(commit, source, answer)).is_ok();
        if let Some(known) = self.shared.state().topology.servers.get(&source.name) {
            known.server.has_unconfirmed.store(!confirmed, Ordering::Relaxed);
        }
        if !confirmed {
            tracing::warn!(code = %Code::ROUTER_UNCERTAIN, server = %source.name,
                gtid = commit.gtids().and_then(<[Gtid]>::last).map(Gtid::to_string),
                "the server answered OK for a commit that the quorum has not confirmed");
        }
        confirmed
    }

    /// Notes a commit whose client is about to get OK. `answer` is from the agent, if that had to be asked.
    fn acknowledge(&self, commit: &Commit, source: &Target, answer: Option<Timestamp>) {
        let (mut state, now) = (self.shared.state(), Instant::now());
        let pushed = state.pushed(commit);
        if let Some(timestamp) = pushed {
            state.topology.returned(&source.name, timestamp);
        }
        match (pushed.or(answer), commit.gtids()) {
            (Some(timestamp), _) => state.topology.acknowledge(&source.name, timestamp, now),
            (None, Some([gtid])) => {
                state.topology.acknowledged.add_pending(Some(gtid.clone()), now)
            }
            (None, _) => state.topology.acknowledged.add_pending(None, now),
        }
    }

    /// Whether commits at `source` need confirmation at all.
    pub(crate) fn confirms_at(&self, source: &Target) -> bool {
        self.shared.state().topology.confirms_at(&source.name)
    }

    /// Whether a write without a GTID needs no confirmation. It does with `gtid_mode=OFF`, and after an unconfirmed
    /// commit: a retry of that one changes nothing, and its OK would vouch for the first attempt.
    pub(crate) fn trusts_missing_gtid(&self, source: &Target) -> bool {
        let state = self.shared.state();
        let known = state.topology.servers.get(&source.name);
        let doubted =
            known.is_none_or(|known| known.server.has_unconfirmed.load(Ordering::Relaxed));
        !doubted && !state.names.is_empty()
    }

    fn is_confirmed(&self, commit: &Commit, source: &Target) -> bool {
        let state = self.shared.state();
        let pushed = |gtids: &[Gtid]| gtids.iter().all(|gtid| state.names.get(gtid).is_some());
        commit.gtids().is_some_and(pushed) || !state.topology.confirms_at(&source.name)
    }

    /// Returns when the commit is confirmed, with a timestamp that covers it if an agent was asked.
    async fn confirmation(&self, commit: &Commit, source: &Target) -> Option<Timestamp> {
        let mut changes = self.shared.changes.subscribe();
        let pushed = async {
            while !self.is_confirmed(commit, source) {
                // `self` holds the sender.
                let _ = changes.changed().await;
            }
        };
        let asked = async {
            if commit.gtids().is_some() {
                sleep(NAMED_WITHIN).await;
            }
            let (mut pause, mut replaced) = (Backoff::new(NAMED_WITHIN, PAUSE_MAX), false);
            loop {
                if let Some(timestamp) = self.ask_for(commit, source, &mut replaced).await {
                    return timestamp;
                }
                pause.wait().await;
            }
        };
        tokio::select! {
            () = pushed => None,
            timestamp = asked => Some(timestamp),
        }
    }

    /// Asks the current source's agent once. After the server was `replaced` it may have undone the commit, so only
    /// a GTID in the log counts.
    async fn ask_for(
        &self,
        commit: &Commit,
        source: &Target,
        replaced: &mut bool,
    ) -> Option<Timestamp> {
        let shipper = self.shared.shipper(Instant::now())?;
        *replaced |= shipper.name != source.name;
        if !*replaced && !matches!(commit, Commit::Own(_)) {
            let (answer, answered) = oneshot::channel();
            self.ask(&shipper.name, AgentRequest::Confirm(answer));
            return answered.await.ok()?;
        }
        let mut newest = None;
        for gtid in commit.gtids()? {
            let (answer, answered) = oneshot::channel();
            self.ask(&shipper.name, AgentRequest::Find(gtid.clone(), answer));
            newest = newest.max(Some(answered.await.ok()??));
        }
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_commits_with_a_gap_are_not_one_tagged_gtid() {
        let uuid = "1bb82d83-0117-11f2-9694-02fc00000001";
        let last = format!("{uuid}:795").parse().unwrap();
        assert_eq!(
            Commit::reported(format!("{uuid}:791:795").as_bytes()),
            Commit::UpTo(vec![last])
        );
    }
}
