//! The parts of the stored state whose changes are events, and the texts of those events. Pure.

use plimsoll_node::cluster::{LogFormat, MemberName, Voter};
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::{Controls, Durability};
use serde::{Deserialize, Serialize};
use wal::ClusterId;

use super::{Causes, HistoryEvent};
use crate::engine::{SourceTransition, State, Step};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Facts {
    pub cluster: Option<ClusterId>,
    succession: Option<SourceTransition>,
    /// That change of source replaced a failed one.
    failed: bool,
    forced_promotions: usize,
    observe: bool,
    paused: bool,
    quorum_durability: bool,
    commit_wait: bool,
    members: Vec<String>,
    voters: Vec<Voter>,
    policy: Option<String>,
    degraded: bool,
    timestamps: Option<(u64, Vec<MemberName>)>,
    log_format: LogFormat,
    consumers: Vec<String>,
}

impl Facts {
    pub fn of(state: &State, controls: &Controls) -> Facts {
        let began = state.succession.as_ref().map(|change| change.at);
        let timestamps = state.timestamps.in_force.as_ref().map(|now| {
            (now.number, now.servers.iter().map(|server| server.member.clone()).collect())
        });
        Facts {
            cluster: Some(state.cluster),
            succession: state.succession.clone(),
            failed: state.falls.last().is_some_and(|fall| Some(fall.at) == began),
            forced_promotions: state.given_up.len(),
            observe: controls.observe,
            paused: controls.paused,
            quorum_durability: controls.durability == Durability::Quorum,
            commit_wait: controls.max_clock_skew.is_some(),
            members: state.members.iter().map(|member| member.name.to_string()).collect(),
            voters: state.config.iter().flat_map(|config| config.voters.clone()).collect(),
            policy: state.config.as_ref().map(rule::in_words),
            degraded: state.degraded.is_some(),
            timestamps,
            log_format: state.log_format,
            consumers: state.consumers.iter().map(|consumer| consumer.name.to_string()).collect(),
        }
    }

    /// Where a new history starts. Only the last change of source has a known time.
    pub fn baseline(&self) -> Facts {
        Facts { succession: None, ..self.clone() }
    }

    pub fn changes(&self, now: &Facts, causes: &Causes, time: Time) -> Vec<HistoryEvent> {
        let mut events = self.source_changes(now, causes, time);
        let changes = self.mode_changes(now).into_iter().chain(self.member_changes(now));
        events.extend(changes.map(|(kind, text)| HistoryEvent::new(time, kind, text)));
        events
    }

    fn source_changes(&self, now: &Facts, causes: &Causes, time: Time) -> Vec<HistoryEvent> {
        let mut events = Vec::new();
        let (before, after) = (self.succession.as_ref(), now.succession.as_ref());
        let same = before.map(|change| change.at) == after.map(|change| change.at);
        if let Some(SourceTransition { from, to, step: Step::Closing, at }) =
            before.filter(|_| !same)
        {
            let why = causes.canceled.as_ref().filter(|(canceled, _)| canceled == at);
            let why = why.map_or_else(String::new, |(_, why)| format!(": {why}"));
            let text = format!("the switchover from {from} to {to} was canceled{why}");
            events.push(HistoryEvent::new(time, "switchover", text));
        }
        let Some(SourceTransition { from, to, step, at }) = after else { return events };
        // Known only to the leader that decided the change.
        let cause = causes.decided.as_ref().filter(|(decided, _)| decided == at);
        if !same {
            let kind = if now.failed { "failover" } else { "switchover" };
            let cause = cause.map_or_else(String::new, |(_, cause)| format!(": {cause}"));
            let text = format!("{kind} from {from} to {to}{cause}");
            events.push(HistoryEvent::new(Time::from_micros(*at), kind, text));
        }
        let was_open = same && before.is_some_and(|change| change.step == Step::Open);
        if *step == Step::Open && !was_open {
            let seconds = time.micros().saturating_sub(*at).max(0) as f64 / 1e6;
            let took = cause.map_or_else(String::new, |_| format!(", after {seconds:.2} s"));
            let text = format!("{to} is the source and takes writes{took}");
            events.push(HistoryEvent::new(time, "promoted", text));
        }
        events
    }

    fn mode_changes(&self, now: &Facts) -> Vec<(&'static str, String)> {
        let mut changes = Vec::new();
        if now.forced_promotions > self.forced_promotions {
            let text = "a promotion was forced without a quorum: acknowledged writes may be lost";
            changes.push(("forced", text.to_owned()));
        }
        for (kind, before, after, [on, off]) in [
            (
                "protection",
                self.observe,
                now.observe,
                [
                    "protection was switched off: COMMITs do not wait for the quorum",
                    "protection was switched on",
                ],
            ),
            (
                "protection",
                self.quorum_durability,
                now.quorum_durability,
                ["quorum durability was switched on", "quorum durability was switched off"],
            ),
            (
                "protection",
                self.commit_wait,
                now.commit_wait,
                ["max_clock_skew was set", "max_clock_skew was switched off"],
            ),
            (
                "pause",
                self.paused,
                now.paused,
                ["automatic failover was paused", "automatic failover was resumed"],
            ),
            (
                "quorum",
                self.degraded,
                now.degraded,
                ["the quorum policy was degraded", "the quorum policy is no longer degraded"],
            ),
        ] {
            if before != after {
                changes.push((kind, if after { on } else { off }.to_owned()));
            }
        }
        if now.log_format != self.log_format {
            let why = if now.log_format.is_postgres() { ", for a PostgreSQL source" } else { "" };
            changes.push(("upgrade", format!("the log format is now {}{why}", now.log_format)));
        }
        changes
    }

    fn member_changes(&self, now: &Facts) -> Vec<(&'static str, String)> {
        let mut changes = Vec::new();
        for (kind, before, after) in
            [("member", &self.members, &now.members), ("consumer", &self.consumers, &now.consumers)]
        {
            for (list, other, verb) in [(after, before, "added"), (before, after, "removed")] {
                let names = list.iter().filter(|name| !other.contains(name));
                changes.extend(names.map(|name| (kind, format!("{kind} {name} was {verb}"))));
            }
        }
        for voter in &now.voters {
            if self.voters.iter().any(|old| old.member == voter.member && old != voter) {
                changes
                    .push(("member", format!("{} is a voter again, with a new log", voter.member)));
            }
        }
        if let Some(policy) = now.policy.as_ref().filter(|_| now.policy != self.policy) {
            changes.push(("quorum", format!("the quorum policy is {policy}")));
        }
        if let (Some(before), Some(after)) = (&self.timestamps, &now.timestamps)
            && before != after
        {
            let names: Vec<&str> = after.1.iter().map(MemberName::as_str).collect();
            changes.push(("timestamps", format!("the timestamp servers are {}", names.join(", "))));
        }
        changes
    }
}
