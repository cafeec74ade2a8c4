//! The single failures after which writes would not resume by themselves, and how the servers differ.

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::{Commits, Rehearsal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Extras, Mode, Status};
use crate::observed::reports::Board;
use crate::observed::snapshot::Picture;

/// One failure that the cluster would not survive now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[doc(hidden)]
pub struct Risk {
    /// The member that would fail.
    pub member: String,
    /// The failure, such as `the host of db1 is lost`.
    pub failure: String,
    /// Why writes would not resume.
    pub reason: String,
}

pub(super) struct Cluster<'a> {
    pub picture: &'a Picture,
    pub board: &'a Board,
    pub status: &'a Status,
    pub extras: &'a Extras,
    /// `coordinator.listen`, if no other coordinator can take over.
    pub sole_coordinator: Option<&'a str>,
}

impl Cluster<'_> {
    /// The source's first.
    pub fn risks(&self) -> Vec<Risk> {
        let source = &self.picture.state.source;
        let mut risks = Vec::new();
        let mut add = |member: &MemberName, failure: String, reasons: Vec<String>| {
            if !reasons.is_empty() {
                risks.push(Risk {
                    member: member.to_string(),
                    failure,
                    reason: reasons.join("; "),
                });
            }
        };
        let host = |member: &MemberName| format!("the host of {member} is lost");
        if let Some(reason) = self.no_failover() {
            add(source, format!("the source {source} fails"), vec![reason.to_owned()]);
        } else {
            let coordinators =
                self.coordinators_need(source).then(|| "the coordinators need it".to_owned());
            add(
                source,
                host(source),
                coordinators.into_iter().chain(self.needed(source)).collect(),
            );
            let failure = format!("the agent of {source} stops");
            add(source, failure, self.no_probe().into_iter().collect());
        }
        if self.extras.mode == Mode::Protect {
            for member in self.picture.state.members.iter().filter(|one| one.name != *source) {
                add(&member.name, host(&member.name), self.needed(&member.name));
            }
        }
        risks
    }

    fn no_failover(&self) -> Option<&'static str> {
        let commits = self.picture.controls.commits_at(&self.picture.state.source);
        Some(match self.extras {
            Extras { mode: Mode::Observe, .. } => "the cluster is in observe mode",
            Extras { paused: true, .. } => "automatic failover is paused",
            Extras { automatic_failover: Some(false), .. } => "promotion is manual",
            _ if commits == Commits::Asynchronous => "its COMMITs do not wait for the quorum",
            Extras { members, .. } if members.iter().any(|one| one.promotable) => return None,
            _ => "no replica can be promoted",
        })
    }

    /// What would be missing without this member, and is not missing already.
    fn needed(&self, member: &MemberName) -> Vec<String> {
        let (state, timestamps) = (&self.picture.state, &self.status.timestamps);
        let is_up = |voter: &Voter| {
            let mut members = self.status.members.iter();
            state.counts(&voter.member)
                && members.any(|one| one.live && one.name == voter.member.as_str())
        };
        let remains = |voter: &Voter| voter.member != *member && is_up(voter);
        let quorum = state.commit().iter().any(|config| {
            let no_fence =
                *member == state.source && rule::missing_for_fence(config, remains).is_some();
            rule::commits(config, is_up) && (no_fence || !rule::commits(config, remains))
        });
        let serving = || timestamps.servers.iter().filter(|one| one.state == "serves");
        let timestamp = serving().count() == timestamps.needed
            && serving().any(|one| one.member == member.as_str());
        let reasons = [
            (quorum, "no quorum would remain"),
            (timestamp, "too few timestamp servers would remain"),
        ];
        reasons.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()).collect()
    }

    /// Whether no coordinator could lead without this member's host.
    fn coordinators_need(&self, member: &MemberName) -> bool {
        let working = || self.extras.coordinators.iter().filter(|one| one.state.can_lead());
        let listen = self.picture.state.member(member).map(|one| one.listen.as_str());
        let shared =
            self.sole_coordinator.and_then(host).filter(|one| listen.and_then(host) == Some(one));
        shared.is_some() || working().count() < 3 && working().any(|one| one.member == *member)
    }

    /// A source whose agent is silent is replaced only after a login there (I19).
    fn no_probe(&self) -> Option<String> {
        let state = &self.picture.state;
        let replicas = state.members.iter().zip(&self.status.members).filter(|(member, status)| {
            status.live && status.server.is_some() && member.name != state.source
        });
        let refusals = replicas.map(|(member, _)| {
            let (at, refusal) = rehearsal(self.board, &member.name)?.source_refusal.as_ref()?;
            (*at == state.source).then_some(refusal)
        });
        let refusals: Vec<&String> = refusals.collect::<Option<_>>()?;
        Some(format!("no replica's agent can log in at its server (PLM760): {}", refusals.first()?))
    }
}

/// `None` for loopback: a cluster on one machine is a trial.
fn host(address: &str) -> Option<&str> {
    let host = address.rsplit_once(':')?.0;
    (!host.starts_with("127.") && !["localhost", "[::1]"].contains(&host)).then_some(host)
}

fn rehearsal<'a>(board: &'a Board, member: &MemberName) -> Option<&'a Rehearsal> {
    board.member(member).map(|entry| &entry.details.rehearsal)
}

/// How the server of `member` differs from the source's.
pub(super) fn differences(board: &Board, member: &MemberName, source: &MemberName) -> Vec<String> {
    let more = board
        .member(member)
        .filter(|_| member != source)
        .map(|entry| &entry.details.drift.differences);
    let Some((own, source)) = rehearsal(board, member).zip(rehearsal(board, source)) else {
        return Vec::new();
    };
    let differ = |(name, value): (&String, &String)| {
        let other = source.settings.get(name).filter(|other| *other != value)?;
        let effect = match name.as_str() {
            "version" => "; DDL from a newer source can stop an older replica",
            "wal_log_hints" => {
                "; until it has restarted with 'on', a server cannot be rewound, and a failover from it needs a rebuild"
            }
            _ => "",
        };
        Some(format!("{name}: '{value:.200}', but '{other:.200}' at the source{effect}"))
    };
    own.settings.iter().filter_map(differ).chain(more.into_iter().flatten().cloned()).collect()
}
