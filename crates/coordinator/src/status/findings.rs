//! The alarms, the worst first, and the members that the cluster waits for.

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::quorum::rule::{self, Missing};
use plimsoll_replication::report::phase::GONE;

use super::member::voting;
use super::{ConsumerStatus, MemberStatus, TimestampStatus, health};
use crate::engine::Member;
use crate::observed::cluster::Observed;
use crate::observed::delays::{REWEIGH_ADVICE, outweighed};
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// A consumer acknowledges every few seconds, also where nothing happens.
const CONSUMER_LATE_SECONDS: f64 = 300.0;
/// `plimsoll tail` reports each minute that it runs, while its offset trails what a pipe's reader may have buffered.
pub(super) const CONSUMER_SILENT_MICROS: i64 = 180_000_000;

/// What the absence of a protected source's agent means for clients.
const COMMITS_HANG: &str =
    "; COMMITs on the source hang until you start the agent or a replica is promoted";

#[derive(Default)]
pub(super) struct Findings {
    pub(super) alarms: Vec<Coded>,
    pub(super) waiting_for: Vec<String>,
    pub(super) healthy: bool,
}

pub(super) fn find(observed: Observed<'_>, members: &[MemberStatus]) -> Findings {
    let Observed { snapshot, reports, .. } = observed;
    let state = &snapshot.state;
    let mut found = Findings::default();
    found.bootstrap(snapshot);
    let health = health::judge(observed);
    let missing = missing(observed)
        .filter(|missing| !(health.can_commit && health::still_acknowledge(observed, &missing.of)));
    found.quorum(missing.as_ref(), snapshot.controls.observe);
    found.alarms.extend(reports.failover_alarm().cloned());
    found.epoch(snapshot);
    found.degraded(snapshot);
    found.members(snapshot, members, health.can_commit);
    found.postgres(snapshot, reports);
    found.logins(snapshot, reports, members);
    for difference in &snapshot.differences {
        found.alarm(Code::CONFIG_DIFFERS, difference.as_str());
    }
    let source = observed.live(&state.source);
    if let Some(report) = source.map(|entry| &entry.report) {
        report.waiting_for.iter().for_each(|member| found.waits_for(member.as_str()));
    }
    let complete = state.granted.as_ref().is_some_and(|granted| granted.complete);
    let quorum = state.config.is_some() && missing.is_none();
    found.alarms.splice(..0, health.alarms);
    found.healthy = quorum && complete && health.can_commit && snapshot.old.is_none();
    found
}

/// The voters that commits would wait for, according to the reports.
fn missing(observed: Observed<'_>) -> Option<Missing> {
    let configs = observed.snapshot.state.commit();
    configs
        .iter()
        .rev()
        .find_map(|config| rule::missing_for_commit(config, |voter| observed.can_vote(voter)))
}

impl Findings {
    fn alarm(&mut self, code: Code, text: impl Into<String>) {
        self.alarms.push(Coded::new(code, text));
    }

    fn waits_for(&mut self, member: &str) {
        if !self.waiting_for.iter().any(|known| known == member) {
            self.waiting_for.push(member.to_owned());
        }
    }

    fn bootstrap(&mut self, snapshot: &Snapshot) {
        let unseen = snapshot.state.unseen();
        unseen.iter().for_each(|member| self.waits_for(member.as_str()));
        if !unseen.is_empty() {
            let text = format!(
                "the cluster is being set up: the first epoch starts once every member has \
                 registered; waiting for {}",
                self.waiting_for.join(", ")
            );
            self.alarm(Code::BOOTSTRAP, text);
        }
        self.alarms.extend(snapshot.old.clone());
    }

    fn quorum(&mut self, missing: Option<&Missing>, observe: bool) {
        let Some(missing) = missing else { return };
        let who = if observe { "replicas" } else { "commits" };
        self.alarm(Code::QUORUM_LACKS, format!("quorum lost: {who} wait for {missing}"));
        missing.of.iter().for_each(|voter| self.waits_for(voter.member.as_str()));
    }

    fn epoch(&mut self, snapshot: &Snapshot) {
        let state = &snapshot.state;
        match &state.granted {
            _ if state.config.is_none() => {}
            None => self.alarm(
                Code::NO_EPOCH,
                format!("no epoch yet: waiting for the agent of {} to request one", state.source),
            ),
            Some(granted) if !granted.complete => self.alarm(
                Code::EPOCH_INCOMPLETE,
                format!(
                    "epoch {} is still starting{}",
                    granted.shipper.epoch,
                    if snapshot.controls.external {
                        ""
                    } else {
                        ": the source is not writable yet"
                    }
                ),
            ),
            Some(_) => {}
        }
        if let Some(incoming) = &state.incoming {
            let text = format!(
                "a change of members or quorum policy is in progress (to generation {}): commits \
                 need both the old and the new quorum",
                incoming.generation
            );
            self.alarm(Code::CHANGE_UNDER_WAY, text);
        }
        // Usually because the heaviest member was lost. COMMITs at its successor then wait longer than necessary.
        if let Some(text) = outweighed(state) {
            self.alarm(Code::WEIGHTS_OLD, format!("{text}: {REWEIGH_ADVICE}"));
        }
    }

    /// The alarm stays until the policy is as strict as before.
    fn degraded(&mut self, snapshot: &Snapshot) {
        let Some(degraded) = &snapshot.state.degraded else { return };
        let domains = match degraded.domains {
            0 | 1 => String::new(),
            domains => format!(" --domains {domains}"),
        };
        let back = |member: &MemberName| {
            let known = snapshot.state.member(member).filter(|_| !snapshot.state.counts(member))?;
            let witness = if known.has_server { "" } else { " --witness" };
            let domain =
                known.domain.as_ref().map_or(String::new(), |at| format!(" --domain {at}"));
            Some(format!(
                "`plimsoll member add {member} --listen {}{witness}{domain}`",
                known.listen
            ))
        };
        let mut back: Vec<String> = degraded.without.iter().filter_map(back).collect();
        let tolerate = degraded.members.saturating_sub(1);
        let config = snapshot.state.config.as_ref();
        back.push(match config.is_some_and(|config| degraded.is_undone_by(&config.rule)) {
            false => format!("`plimsoll quorum set --tolerate {tolerate}{domains}`"),
            true => {
                "add a member with `plimsoll member add`: too few are left to run the previous \
                 number of timestamp servers"
                    .to_owned()
            }
        });
        let text = format!(
            "an operator degraded the quorum policy at {}, so fewer failures can now lose a \
             transaction: start the missing members, then {}",
            Time::from_micros(degraded.at),
            back.join(", ")
        );
        self.alarm(Code::QUORUM_DEGRADED, text);
    }

    /// A consumer that has stopped holds the log back.
    pub(super) fn consumers<'c>(&mut self, silent: impl Iterator<Item = &'c ConsumerStatus>) {
        for late in silent.filter(|known| known.lag_seconds > CONSUMER_LATE_SECONDS) {
            let text = format!(
                "consumer {} has acknowledged nothing since {} and is {} records behind, the \
                 oldest {:.0} s old: every log retains them for it",
                late.name,
                late.since,
                late.lag_records.unwrap_or(0),
                late.lag_seconds
            );
            self.alarm(Code::CONSUMER_LATE, text);
        }
    }

    /// A timestamp server that has lost its state reduces the failures that the service survives.
    pub(super) fn timestamps(&mut self, now: &TimestampStatus) {
        for lost in now.servers.iter().filter(|server| server.state == "lost") {
            let text = format!(
                "the timestamp server of {0} has lost its state and is not used; run `plimsoll \
                 timestamp replace {0}`",
                lost.member
            );
            self.alarm(Code::TIMESTAMP_SERVER_LOST, text);
        }
        if let Some(next) = now.next {
            let text = format!(
                "a change of timestamp servers is in progress (to configuration {next}); \
                 timestamps may be unavailable until {} stop serving the old configuration",
                now.waiting_for.join(" or ")
            );
            self.alarm(Code::TIMESTAMPS_CHANGE, text);
        }
    }

    /// The quorum policy would take such a member for one that applies and can be promoted.
    fn postgres(&mut self, snapshot: &Snapshot, reports: &Reports) {
        let with_server = snapshot.state.members.iter().filter(|member| member.has_server);
        for Member { name, listen, .. } in with_server.filter(|one| reports.postgres(one).is_some())
        {
            let text = format!(
                "{name} is a PostgreSQL replica, but was added as a member that can be promoted: run \
                 `plimsoll member remove {name}`, then `plimsoll member add {name} --listen {listen} --witness`"
            );
            self.alarm(Code::CONFIG_DIFFERS, text);
        }
    }

    /// The agent's open sessions still work, so it may have no alarm of its own.
    fn logins(&mut self, snapshot: &Snapshot, reports: &Reports, members: &[MemberStatus]) {
        for (member, known) in members.iter().zip(&snapshot.state.members) {
            let entry =
                reports.member(&known.name).filter(|_| member.live && member.alarms.is_empty());
            if let Some(refusal) = entry.and_then(|one| one.report.rehearsal.own_refusal.as_ref()) {
                let text = format!(
                    "{}: a new session of its agent fails at its server: {refusal}",
                    member.name
                );
                self.alarm(Code::SERVER_LOGIN, text);
            }
        }
    }

    fn members(&mut self, snapshot: &Snapshot, members: &[MemberStatus], can_commit: bool) {
        for (member, known) in members.iter().zip(&snapshot.state.members) {
            let name = &member.name;
            match voting(known, snapshot).1 {
                Some(why) => self.alarms.push(why.of(format!("{name} is not a voter"))),
                None if !member.live => {
                    let state = match member.state.as_str() {
                        GONE => "its agent is disconnected",
                        state => state,
                    };
                    let protected = !snapshot.controls.observe && !snapshot.state.bypasses_quorum;
                    let effect = match protected && known.name == snapshot.state.source {
                        true if snapshot.state.granted.is_some() && !can_commit => COMMITS_HANG,
                        _ => "",
                    };
                    self.alarm(Code::MEMBER_AWAY, format!("{name}: {state}{effect}"));
                }
                None => {}
            }
            let when = if member.live { "" } else { " (at its last report)" };
            let alarms =
                member.alarms.iter().filter(|alarm| member.live || alarm.code != Code::CLOCK_WRONG);
            self.alarms.extend(
                alarms.map(|alarm| Coded::new(alarm.code, format!("{name}: {}{when}", alarm.text))),
            );
        }
    }
}
