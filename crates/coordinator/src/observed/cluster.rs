//! The stored state and the reports together, at one moment.

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::report::{Commits, MemberRole, Report, SourceHealth};
use tokio::time::Instant;

use super::reports::{Entry, Reports};
use super::snapshot::Snapshot;

/// The input of the failover analysis.
#[derive(Clone, Copy)]
pub struct Observed<'a> {
    pub snapshot: &'a Snapshot,
    pub reports: &'a Reports,
    pub now: Instant,
    /// The clock of the stored times, in Unix microseconds.
    pub wall: i64,
}

impl<'a> Observed<'a> {
    /// Reads both clocks.
    pub fn now(snapshot: &'a Snapshot, reports: &'a Reports) -> Observed<'a> {
        Observed { snapshot, reports, now: Instant::now(), wall: Time::now().micros() }
    }

    pub fn source(self) -> &'a MemberName {
        &self.snapshot.state.source
    }

    /// A member that is connected and has reported recently.
    pub fn live(self, member: &MemberName) -> Option<&'a Entry> {
        self.reports.member(member).filter(|entry| entry.live(self.now))
    }

    /// What the source's agent reports now, in that role.
    pub(crate) fn source_report(self) -> Option<&'a Report> {
        let entry = self.live(self.source())?;
        (entry.report.role == MemberRole::Source).then_some(&entry.report)
    }

    /// What that agent has measured at its server.
    pub(crate) fn source_health(self) -> Option<&'a SourceHealth> {
        self.source_report()?.health.as_ref()
    }

    /// Whether the source's COMMITs are meant to wait for the quorum, and nothing on record says that they did not.
    pub(crate) fn source_is_protected(self) -> bool {
        let Snapshot { controls, state, .. } = self.snapshot;
        !controls.observe
            && !state.bypasses_quorum
            && controls.commits_at(&state.source) == Commits::Protected
    }

    /// `host:port` of the source's server.
    pub fn source_address(self) -> Option<&'a String> {
        self.snapshot.controls.servers.get(self.source())
    }

    /// Whether a voter is up, with the log that it votes with (I16).
    pub(crate) fn can_vote(self, voter: &Voter) -> bool {
        !self.snapshot.state.shortened.contains(voter)
            && self
                .live(&voter.member)
                .is_some_and(|entry| entry.incarnation == Some(voter.incarnation))
    }
}
