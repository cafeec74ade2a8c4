//! The list of clusters that `status`, `tail` and `hold` take, and the comparison of their sources' clocks.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_agent::bodies::{NewToken, WallClock};
use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_node::config::{ConfigFile, duration};
use plimsoll_node::wall_clock::Time;
use wal::Timestamp;

use super::agents::{Agents, http_address};
use super::api::Api;
use super::discovery::Discovery;
use crate::explain::{Code, Coded};
use crate::http::{Client, Credentials};
use crate::terminal::failure::Usage;
use crate::token::Token;

/// Each has a thread or two.
const CLUSTERS_MAX: usize = 256;
const CLOCK_WITHIN: Duration = Duration::from_secs(2);
/// The first one also connects.
const CLOCK_READINGS: usize = 5;

/// A cluster, as its coordinator has just described it.
pub(crate) struct Cluster {
    /// Its name, or the user's text for it if another one has the same name.
    pub label: String,
    pub discovery: Discovery,
    pub status: Status,
}

/// How far a source's clock is ahead of this host's, in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offset {
    pub ahead: i64,
    /// Half the round trip.
    pub uncertainty: i64,
}

/// Asks all coordinators at once. Each of `named` is a configuration file, or a coordinator's HTTP address.
pub(crate) fn open_each(
    named: &[String],
    credentials: &Credentials,
) -> Result<Vec<anyhow::Result<Cluster>>, Usage> {
    if named.len() > CLUSTERS_MAX {
        return Err(Usage(format!("--clusters: at most {CLUSTERS_MAX}")));
    }
    let mut opened = in_parallel(named, |one| Cluster::open(one, credentials));
    let known: Vec<(String, String)> = opened
        .iter()
        .flatten()
        .map(|one| (one.status.cluster.clone(), one.label.clone()))
        .collect();
    for (one, text) in opened.iter_mut().zip(named) {
        let Ok(one) = one else { continue };
        if known.iter().filter(|(id, _)| *id == one.status.cluster).count() > 1 {
            return Err(Usage(format!("--clusters names the cluster {} twice", one.label)));
        }
        if known.iter().filter(|(_, name)| *name == one.label).count() > 1 {
            one.label.clone_from(text);
        }
    }
    Ok(opened)
}

/// As [`open_each`], if all answer.
pub(crate) fn open_all(
    named: &[String],
    credentials: &Credentials,
) -> anyhow::Result<Vec<Cluster>> {
    let opened = open_each(named, credentials)?.into_iter().zip(named);
    opened.map(|(one, text)| one.with_context(|| format!("cluster {text}"))).collect()
}

pub(crate) fn in_parallel<T: Sync, R: Send>(all: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = all.iter().map(|one| scope.spawn(|| work(one))).collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined.map(|done| done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

impl Cluster {
    fn open(text: &str, credentials: &Credentials) -> anyhow::Result<Cluster> {
        let has_port = plimsoll_node::address::port(text).is_some();
        let api = if has_port && !text.contains('/') {
            let named = [text.to_owned()];
            Api::with(Discovery::new(credentials, "--clusters", &named)?, Some(text.to_owned()))?
        } else if !Path::new(text).exists() {
            let why = "there is no such file; write a configuration file, or a coordinator's HTTP address as HOST:PORT";
            return Err(Coded::new(Code::CONFIG_UNREADABLE, why).into());
        } else {
            Api::with(Discovery::with_file(credentials, ConfigFile::read(Path::new(text))?)?, None)?
        };
        let status = api.status()?;
        Ok(Cluster { label: status.name.clone(), discovery: api.discovery, status })
    }

    /// Each request may take `within`.
    pub fn agents(&self, within: Duration) -> anyhow::Result<Agents> {
        Agents::known(&self.discovery, self.status.clone(), within)
    }

    /// The members, with the source first.
    pub fn members(&self) -> Vec<&MemberStatus> {
        let mut members: Vec<_> = self.status.members.iter().collect();
        members.sort_by_key(|member| member.name != self.status.source);
        members
    }

    /// Asks for its present timestamp, also after a change of source.
    pub fn heartbeats(&self) -> anyhow::Result<Heartbeats> {
        Ok(Heartbeats {
            client: self.discovery.client(CLOCK_WITHIN)?,
            agents: self.members().into_iter().filter_map(http_address).collect(),
            cluster: self.status.cluster.parse().ok().context("the cluster has no valid id")?,
        })
    }

    /// `None` if the source's agent does not answer.
    pub fn clock(&self) -> Option<Offset> {
        let (agents, source) = (self.agents(CLOCK_WITHIN).ok()?, *self.members().first()?);
        let read = |_| {
            let (before, began) = (Time::now().micros(), Instant::now());
            let WallClock { micros } = agents.get(source, "/v1/clock").ok()?;
            let uncertainty = i64::try_from(began.elapsed().as_micros() / 2).ok()?;
            Some(Offset { ahead: micros.saturating_sub(before + uncertainty), uncertainty })
        };
        (0..CLOCK_READINGS).map_while(read).min_by_key(|offset| offset.uncertainty)
    }

    fn max_clock_skew(&self) -> Option<Duration> {
        duration(self.status.max_clock_skew.as_deref()?).ok()
    }

    /// Why its commits may be out of order with those of other clusters, apart from its clock.
    pub fn disorder(&self) -> Option<String> {
        let why = match self.status.protection {
            crate::report::Protection::Unprotected => "its COMMITs do not wait for the quorum",
            _ if self.max_clock_skew().is_none() => "max_clock_skew is off",
            _ => {
                return self
                    .status
                    .alarms
                    .iter()
                    .find(|alarm| alarm.code == Code::CLOCK_WRONG)
                    .map(|alarm| format!("{}: {alarm}", self.label));
            }
        };
        Some(format!(
            "{}: {why}, so a commit there may get a later timestamp than its effect in another cluster",
            self.label
        ))
    }
}

/// Makes a cluster commit a record, which shows its readers that no earlier one can follow (I11).
pub(crate) struct Heartbeats {
    client: Client,
    /// The first one was the source's when it last answered.
    agents: Vec<String>,
    cluster: wal::ClusterId,
}

impl Heartbeats {
    /// The record's timestamp. `None` if no agent is the source now.
    pub fn ask(&mut self) -> Option<Timestamp> {
        for _ in 0..self.agents.len() {
            let answer = self.client.get(&self.agents[0], "/v1/token?closed=true").ok();
            let answer =
                answer.and_then(|answer| serde_json::from_str::<NewToken>(&answer.text).ok());
            if let Some(Ok(token)) = answer.map(|answer| Token::parse(&answer.token, self.cluster))
            {
                return Some(token.timestamp);
            }
            self.agents.rotate_left(1);
        }
        None
    }
}

/// An alarm for each cluster whose clock is certainly ahead of another's by more than its `max_clock_skew`.
pub(crate) fn clock_alarms(measured: &[(&Cluster, Offset)]) -> Vec<Coded> {
    let latest = |offset: &Offset| offset.ahead.saturating_add(offset.uncertainty);
    let Some((slow, behind)) = measured.iter().min_by_key(|(_, offset)| latest(offset)) else {
        return Vec::new();
    };
    let alarm = |(cluster, offset): &(&Cluster, Offset)| {
        let micros = offset.ahead.saturating_sub(offset.uncertainty).saturating_sub(latest(behind));
        let (least, limit) =
            (Duration::from_micros(micros.try_into().ok()?), cluster.max_clock_skew()?);
        let text = format!(
            "the clock of {}'s source is at least {least:.1?} ahead of {}'s, and its max_clock_skew is {limit:?}; \
             synchronize the hosts with NTP, or raise it",
            cluster.label, slow.label
        );
        (least > limit).then(|| Coded::new(Code::CLOCK_WRONG, text))
    };
    measured.iter().filter_map(alarm).collect()
}

/// A warning for each known condition that breaks the ordering between these clusters.
pub(crate) fn order_warnings(clusters: &[Cluster]) -> Vec<String> {
    if clusters.len() < 2 {
        return Vec::new();
    }
    let mut warnings: Vec<String> = clusters.iter().filter_map(Cluster::disorder).collect();
    let mut measured = Vec::new();
    for (one, offset) in clusters.iter().zip(in_parallel(clusters, Cluster::clock)) {
        match offset {
            Some(offset) => measured.push((one, offset)),
            None => warnings.push(format!(
                "{}: its source's agent does not tell its time, so its clock is not compared with the others",
                one.label
            )),
        }
    }
    warnings.extend(clock_alarms(&measured).iter().map(Coded::to_string));
    warnings
}
