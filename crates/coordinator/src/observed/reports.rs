//! The newest report of each member, and how long ago the commit point passed a record.
//!
//! Status, routing and I16 use these facts. They are not stored: reports restore them within a second.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::cluster::{MemberName, Shipper, Voter, reachable};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::lag::History;
use plimsoll_replication::report::{Mark, MemberRole, PostgresServer, Protection, Report};
use tokio::time::Instant;
use wal::{Incarnation, LogPoint, Lsn};

use crate::engine::Member;
use crate::history::Causes;
use crate::observed::activity::Activity;
use crate::observed::coordinators::CoordinatorStatus;
use crate::observed::routers::Routers;

/// A member whose newest report is older is not live: it has missed five reports.
pub const FRESH_FOR: Duration = Duration::from_secs(1);

/// A log that lags by no more than this makes no COMMIT wait for longer. An idle source sends its commit
/// point with the next heartbeat, a second later.
const KEEPS_UP: Duration = Duration::from_secs(2);

/// An idle source commits a heartbeat each second, so three are missing.
const STANDS_STILL: Duration = Duration::from_secs(3);

/// The lag that a server that keeps up can appear to have: agents report at least every 200 ms, and lag is
/// counted in steps of 50 ms.
const REPORTED: Duration = Duration::from_millis(250);

/// Numbers the connections of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionId(pub u64);

/// What is known of one member.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its newest connection.
    pub connection: ConnectionId,
    /// That connection is still open.
    pub connected: bool,
    /// The log it registered with.
    pub incarnation: Option<Incarnation>,
    /// The newest report, or an empty one.
    pub report: Report,
    /// When the report arrived.
    pub reported_at: Option<Instant>,
}

impl Entry {
    /// Connected, and reported within [`FRESH_FOR`].
    pub fn live(&self, now: Instant) -> bool {
        self.connected && self.has_just_reported(now)
    }

    pub(crate) fn has_just_reported(&self, now: Instant) -> bool {
        self.reported_at.is_some_and(|at| now.duration_since(at) <= FRESH_FOR)
    }

    /// It reports as a replica, but only its log counts, as a witness's does.
    pub(crate) fn is_postgres_replica(&self) -> bool {
        self.report.postgres.is_some()
    }
}

/// All members.
#[derive(Debug, Default)]
pub struct Reports {
    members: BTreeMap<MemberName, Entry>,
    commit: Option<Mark>,
    /// When the commit point last advanced.
    grew: Option<Instant>,
    /// When it last advanced after a stall.
    resumed: Option<Instant>,
    history: History<Lsn>,
    /// The address of the source's server while its agent is silent. Members must probe that port.
    doubted: Option<String>,
    /// When the coordinator last probed that server, and whether it reached it.
    reached: Option<(Instant, bool)>,
    /// Why a failed source is not being replaced.
    failover_alarm: Option<Coded>,
    /// When a source last reported that it is protected, or was promoted, unless a check has failed since.
    pub(crate) protected_at: Option<Instant>,
    /// For the event history.
    pub(crate) causes: Causes,
    /// Recent commit rate and latency.
    pub(crate) activity: Activity,
    /// With `coordinator.managed_etcd`: each host's coordinator, and what is wrong with them.
    pub(crate) coordinators: Vec<CoordinatorStatus>,
    pub(crate) coordinator_alarms: Vec<Coded>,
    /// The members whose etcd node works although their coordinator is silent.
    pub(crate) unattended_nodes: Vec<String>,
    /// Members whose coordinator would not take over, although its etcd node may vote.
    pub(crate) unable_to_lead: Vec<MemberName>,
    /// The members whose coordinator has stopped sending hellos to this process. So their hosts are not just
    /// starting.
    pub(crate) lost_hosts: Vec<MemberName>,
    pub(crate) routers: Routers,
}

/// How long to wait for a member's probe of a doubted server.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

impl Reports {
    /// The server that every member must probe.
    pub fn doubted(&self) -> Option<&str> {
        self.doubted.as_deref()
    }

    /// Starts the probes of a server, or ends them.
    pub fn doubt(&mut self, address: Option<String>) {
        (self.doubted, self.reached) = (address, None);
    }

    /// Records the coordinator's own probe of the doubted server.
    pub fn tried(&mut self, reached: bool, now: Instant) {
        self.reached = Some((now, reached));
    }

    /// Whether any probe reaches the doubted server of `source`, `asked` after the probes began. `None` while
    /// answers are outstanding.
    pub(crate) fn reached_by(
        &self,
        source: &MemberName,
        asked: Duration,
        now: Instant,
    ) -> Option<bool> {
        let others = self.members.iter().filter(|(name, entry)| *name != source && entry.live(now));
        let answers = others.map(|(_, entry)| entry.report.reaches);
        let answers: Vec<Option<bool>> =
            answers.chain([self.reached.map(|(_, reached)| reached)]).collect();
        if answers.contains(&Some(true)) {
            return Some(true);
        }
        let all = !answers.contains(&None) || asked > ANSWER_WITHIN;
        (all && answers.contains(&Some(false))).then_some(false)
    }

    /// Why a failed source is not being replaced.
    pub(crate) fn failover_alarm(&self) -> Option<&Coded> {
        self.failover_alarm.as_ref()
    }

    pub(crate) fn set_failover_alarm(&mut self, failover_alarm: Option<Coded>) {
        self.failover_alarm = failover_alarm;
    }

    /// A member registered on this connection; an older connection of it does not count any more.
    pub fn connected(
        &mut self,
        member: MemberName,
        connection: ConnectionId,
        incarnation: Option<Incarnation>,
    ) {
        let known = self.members.remove(&member);
        // The same log on a new connection: its last report is still the best information.
        let report =
            known.filter(|known| known.incarnation.is_none_or(|known| Some(known) == incarnation));
        let (report, reported_at) =
            report.map(|known| (known.report, known.reported_at)).unwrap_or_default();
        let entry = Entry { connection, connected: true, incarnation, report, reported_at };
        self.members.insert(member, entry);
    }

    pub fn gone(&mut self, member: &MemberName, connection: ConnectionId) {
        if let Some(entry) = self.members.get_mut(member) {
            entry.connected &= entry.connection != connection;
        }
    }

    pub fn report(
        &mut self,
        member: &MemberName,
        connection: ConnectionId,
        report: Report,
        now: Instant,
    ) {
        let entry = self.members.get_mut(member);
        let Some(entry) = entry.filter(|entry| entry.connection == connection) else {
            return;
        };
        if let Some(commit) = report.commit
            && self.commit.is_none_or(|known| known.lsn < commit.lsn)
        {
            if self.grew.is_some_and(|at| now.duration_since(at) >= STANDS_STILL) {
                self.resumed = Some(now);
            }
            (self.commit, self.grew) = (Some(commit), Some(now));
            self.history.note(commit.lsn, now);
        }
        if report.protection == Some(Protection::Protected) {
            self.protected_at = Some(now);
        } else if report.reasons.iter().any(|reason| reason.code != Code::UNPROTECTED_UNKNOWN) {
            self.protected_at = None;
        }
        (entry.report, entry.reported_at) = (report, Some(now));
    }

    /// Changes a member's last report.
    #[cfg(test)]
    pub(crate) fn amend(&mut self, member: &MemberName, change: impl FnOnce(&mut Report)) {
        change(&mut self.members.get_mut(member).unwrap().report);
    }

    /// One member, if it ever registered with this process.
    pub fn member(&self, member: &MemberName) -> Option<&Entry> {
        self.members.get(member)
    }

    /// The members that are connected.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.members.values().filter(|entry| entry.connected)
    }

    /// The number of committed records after `applied`.
    pub(crate) fn backlog(&self, applied: Option<Lsn>) -> u64 {
        self.commit.map_or(0, |mark| mark.lsn.get()).saturating_sub(applied.map_or(0, Lsn::get))
    }

    /// The database of a PostgreSQL replica, at the address that other hosts use.
    pub(crate) fn postgres(&self, member: &Member) -> Option<PostgresServer> {
        let mut server = self.member(&member.name)?.report.postgres.clone()?;
        server.host = reachable(&server.host, &member.listen).to_owned();
        Some(server)
    }

    /// The last record that a member has in its log and, if it has a server, in that too. `None` if it has
    /// not reported that to this process. A source's server has everything in its binlog.
    pub fn has(&self, member: &MemberName, has_server: bool) -> Option<Lsn> {
        let entry = self.members.get(member)?;
        let report = &entry.report;
        let flushed = report.flushed?.lsn;
        if !has_server || entry.is_postgres_replica() || report.role == MemberRole::Source {
            return Some(flushed);
        }
        report.applied.map(|applied| flushed.min(applied.lsn))
    }

    /// The highest commit point that any member has reported.
    pub fn commit(&self) -> Option<Mark> {
        self.commit
    }

    /// When the commit point last advanced.
    pub fn grew(&self) -> Option<Instant> {
        self.grew
    }

    /// The newest shipper that any member follows or is, and the member that reports it.
    pub fn shipper(&self) -> Option<(MemberName, Shipper)> {
        let shipper_of =
            |(member, entry): (&MemberName, &Entry)| Some((member.clone(), entry.report.shipper?));
        self.members.iter().filter_map(shipper_of).max_by_key(|(_, shipper)| shipper.epoch)
    }

    /// Whether this source's COMMITs bypass the quorum. `None` unless it currently reports as the source.
    pub(crate) fn bypasses_quorum(&self, source: &MemberName, now: Instant) -> Option<bool> {
        let entry = self.member(source).filter(|entry| entry.live(now))?;
        let report = &entry.report;
        let bypasses = report.alarms.iter().any(|alarm| alarm.code == Code::HANDED_BACK);
        (report.role == MemberRole::Source).then_some(bypasses)
    }

    /// Whether any member has recently reported a new commit.
    pub fn commits(&self, now: Instant) -> bool {
        self.grew.is_some_and(|at| now.duration_since(at) < STANDS_STILL)
    }

    /// The same, and not only in a burst between two pauses.
    pub(crate) fn commits_steadily(&self, now: Instant) -> bool {
        self.commits(now) && self.resumed.is_none_or(|at| self.grew >= Some(at + STANDS_STILL))
    }

    /// How far each log is committed and matched, for the store (I16). Only a member's own report counts.
    pub fn reached(&self) -> Vec<(Voter, LogPoint)> {
        let reached = |(member, entry): (&MemberName, &Entry)| {
            let report = &entry.report;
            let point = report.matched_committed.filter(|point| Some(*point) <= report.flushed)?;
            let voter = Voter { member: member.clone(), incarnation: entry.incarnation? };
            Some((voter, point))
        };
        self.members.iter().filter_map(reached).collect()
    }

    /// The logs that a source has found shortened (I16).
    pub fn shortened(&self) -> Vec<(wal::Epoch, Voter)> {
        self.members.values().flat_map(|entry| entry.report.shortened.clone()).collect()
    }

    /// The caught-up logs of live members. With `applied`, a replica's server must have caught up too.
    pub fn ready(&self, applied: bool, now: Instant) -> Vec<Voter> {
        let ready = |(member, entry): (&MemberName, &Entry)| {
            let report = entry.live(now).then_some(&entry.report)?;
            let has = match report.role {
                MemberRole::Source => report.flushed.map(|point| point.lsn),
                MemberRole::Replica if applied && !entry.is_postgres_replica() => {
                    report.applied.map(|mark| mark.lsn)
                }
                MemberRole::Replica | MemberRole::Witness => {
                    report.matched_committed.map(|point| point.lsn)
                }
            };
            let voter = Voter { member: member.clone(), incarnation: entry.incarnation? };
            self.within(KEEPS_UP, has, now).then_some(voter)
        };
        self.members.iter().filter_map(ready).collect()
    }

    /// The logs of live members.
    pub fn here(&self, now: Instant) -> Vec<Voter> {
        let live = self.members.iter().filter(|(_, entry)| entry.live(now));
        let voter = |(member, entry): (&MemberName, &Entry)| {
            Some(Voter { member: member.clone(), incarnation: entry.incarnation? })
        };
        live.filter_map(voter).collect()
    }

    /// Whether a member that last reported `applied` is caught up, within the precision of reports.
    pub fn keeps_up(&self, applied: Option<Lsn>, now: Instant) -> bool {
        self.within(REPORTED, applied, now)
    }

    fn within(&self, time: Duration, has: Option<Lsn>, now: Instant) -> bool {
        has >= self.history.first() && self.lag(has, now) <= time
    }

    /// How long ago the commit point passed `applied`: zero where nothing is missing.
    pub(crate) fn lag(&self, applied: Option<Lsn>, now: Instant) -> Duration {
        self.history.passed(applied).map_or(Duration::ZERO, |at| now.duration_since(at))
    }
}

#[cfg(test)]
mod tests {
    use wal::Epoch;

    use super::*;

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    fn report(commit: u64) -> Report {
        let mut report = Report::starting(MemberRole::Replica);
        report.commit = Lsn::new(commit).map(|lsn| Mark { lsn, timestamp: None });
        report
    }

    #[test]
    fn the_newest_connection_speaks_for_a_member() {
        let s1 = MemberName::new("s1").unwrap();
        let life = Some(Incarnation::from_bytes([1; 16]));
        let now = Instant::now();
        let mut reports = Reports::default();
        reports.report(&s1, ConnectionId(1), report(1), now);
        assert!(reports.member(&s1).is_none(), "not registered");
        reports.connected(s1.clone(), ConnectionId(1), life);
        assert!(!reports.member(&s1).unwrap().live(now), "no report yet");
        reports.report(&s1, ConnectionId(1), report(5), now);
        assert!(reports.member(&s1).unwrap().live(now));
        assert!(!reports.member(&s1).unwrap().live(now + FRESH_FOR * 2));
        reports.connected(s1.clone(), ConnectionId(2), life);
        reports.report(&s1, ConnectionId(1), report(9), now);
        reports.gone(&s1, ConnectionId(1));
        assert!(reports.member(&s1).unwrap().live(now));
        assert_eq!(reports.commit().unwrap().lsn, lsn(5));
        reports.gone(&s1, ConnectionId(2));
        assert!(!reports.member(&s1).unwrap().live(now));
        reports.connected(s1.clone(), ConnectionId(3), Some(Incarnation::from_bytes([2; 16])));
        assert!(reports.member(&s1).unwrap().reported_at.is_none(), "another log, another story");
    }

    #[test]
    fn a_log_is_ready_once_it_has_caught_up() {
        let (source, new) = (MemberName::new("s1").unwrap(), MemberName::new("s2").unwrap());
        let mut now = Instant::now();
        let mut reports = Reports::default();
        let point = |number| Some(LogPoint { epoch: Epoch::FIRST, lsn: lsn(number) });
        let at = |role, has| Report {
            flushed: point(has),
            matched_committed: point(has),
            applied: Lsn::new(1).map(|lsn| Mark { lsn, timestamp: None }),
            commit: Lsn::new(if role == MemberRole::Source { has } else { 1 })
                .map(|lsn| Mark { lsn, timestamp: None }),
            ..Report::starting(role)
        };
        let life = Incarnation::from_bytes([1; 16]);
        for member in [&source, &new] {
            reports.connected(member.clone(), ConnectionId(1), Some(life));
        }
        let mut ready = |committed, has, now| {
            reports.report(&source, ConnectionId(1), at(MemberRole::Source, committed), now);
            reports.report(&new, ConnectionId(1), at(MemberRole::Replica, has), now);
            assert!(reports.ready(true, now).iter().all(|voter| voter.member == source));
            reports.ready(false, now).len()
        };
        assert_eq!(ready(100, 90, now), 1, "what it lacks may be old");
        assert_eq!(ready(100, 100, now), 2);
        now += KEEPS_UP;
        assert_eq!(ready(200, 100, now), 2, "committed just now");
        now += KEEPS_UP * 2;
        assert_eq!(ready(300, 199, now), 1);
        assert_eq!(ready(300, 200, now), 2);
        assert_eq!(reports.ready(false, now + FRESH_FOR * 2), [], "silent");
    }

    #[test]
    fn what_is_not_flushed_was_not_reached() {
        let s1 = MemberName::new("s1").unwrap();
        let now = Instant::now();
        let mut reports = Reports::default();
        reports.connected(s1.clone(), ConnectionId(1), Some(Incarnation::from_bytes([1; 16])));
        let point = |number| Some(LogPoint { epoch: Epoch::FIRST, lsn: lsn(number) });
        let mut sent = report(9);
        sent.matched_committed = point(9);
        reports.report(&s1, ConnectionId(1), sent.clone(), now);
        assert_eq!(reports.reached(), []);
        sent.flushed = point(10);
        reports.report(&s1, ConnectionId(1), sent, now);
        assert_eq!(reports.reached()[0].1, point(9).unwrap());
    }
}
