//! Brings the replicas of a hold to one timestamp at which no XA transaction is half committed (I27).

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_agent::{HoldAnswer, HoldRequest, HoldStep};
use plimsoll_coordinator::MemberStatus;
use plimsoll_mysql_backend::xa_branches::{Branches, Event};
use plimsoll_node::cut::Cut;
use plimsoll_replication::report::MemberRole;
use tokio_util::sync::CancellationToken;

use crate::client::agents::Agents;
use crate::client::clusters::{Cluster, Heartbeats, in_parallel};
use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// Less than the lease, so that one agent's silence does not end the others' leases unnoticed.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

pub(super) struct Replicas {
    id: String,
    all: Vec<Replica>,
    stop: CancellationToken,
}

struct Replica {
    cluster: String,
    member: MemberStatus,
    address: String,
    /// The cluster's log is a binlog.
    has_xa: bool,
    agents: Agents,
    heartbeats: Mutex<Heartbeats>,
}

impl Replica {
    fn choose(cluster: &Cluster, name: Option<&String>) -> anyhow::Result<Replica> {
        let members = cluster.status.members.iter();
        let candidates = members.filter(|member| match name {
            Some(name) => member.name == *name,
            None => {
                member.role == MemberRole::Replica
                    && member.live
                    && member.serving
                    && member.postgres.is_none()
            }
        });
        let found = candidates.filter_map(|member| {
            let own = member.server.as_ref().map(|server| (&server.host, server.port));
            let (host, port) =
                member.postgres.as_ref().map(|server| (&server.host, server.port)).or(own)?;
            Some((member, plimsoll_node::address::join(host, port)))
        });
        let (member, address) =
            found.min_by_key(|(member, _)| member.lag_records).ok_or_else(|| {
                let what =
                    name.map_or("that serves reads".to_owned(), |name| format!("named {name}"));
                Coded::new(
                    Code::HOLD,
                    format!(
                        "cluster {} has no replica {what}; see its `plimsoll status`",
                        cluster.label
                    ),
                )
            })?;
        Ok(Replica {
            cluster: cluster.label.clone(),
            member: member.clone(),
            address,
            has_xa: !cluster.status.log_format.is_postgres(),
            agents: cluster.agents(ANSWER_WITHIN)?,
            heartbeats: Mutex::new(cluster.heartbeats()?),
        })
    }

    fn heartbeat(&self) -> Option<Cut> {
        self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner).ask().map(Cut)
    }
}

fn parse(text: Option<&String>) -> anyhow::Result<Option<Cut>> {
    text.map(|text| text.parse().map_err(anyhow::Error::msg)).transpose()
}

impl Replicas {
    pub fn choose(
        clusters: &[Cluster],
        names: &[String],
        stop: CancellationToken,
    ) -> anyhow::Result<Replicas> {
        let choose = |(at, cluster)| Replica::choose(cluster, names.get(at).or(names.first()));
        let all = clusters.iter().enumerate().map(choose).collect::<anyhow::Result<_>>()?;
        Ok(Replicas { id: format!("hold-{:016x}", rand::random::<u64>()), all, stop })
    }

    pub fn addresses(&self) -> Vec<&str> {
        self.all.iter().map(|one| &*one.address).collect()
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.all
            .iter()
            .map(|one| format!("  {}  {}  {}", one.cluster, one.member.name, one.address))
    }

    /// Fails unless all have been held without a break.
    pub fn renew(&self) -> anyhow::Result<()> {
        self.ask_all(|_| (HoldStep::Renew, None)).map(drop)
    }

    fn ask_all(
        &self,
        step: impl Fn(&Replica) -> (HoldStep, Option<Cut>) + Sync,
    ) -> anyhow::Result<Vec<HoldAnswer>> {
        let ask = |one: &Replica| {
            let (step, at) = step(one);
            let request =
                HoldRequest { id: self.id.clone(), step, at: at.map(|at| at.to_string()) };
            let answer = one.agents.post(&one.member, "/v1/hold", &request);
            answer.with_context(|| format!("cluster {}", one.cluster))
        };
        in_parallel(&self.all, ask).into_iter().collect()
    }

    /// Without `at`, the timestamp covers every COMMIT that returned before this call.
    pub fn stop_at(
        &self,
        at: Option<Cut>,
        one_phase: bool,
        within: Duration,
    ) -> anyhow::Result<Cut> {
        let deadline = Instant::now() + within;
        let mut lowest = Vec::new();
        if at.is_none() {
            for (one, now) in self.all.iter().zip(in_parallel(&self.all, Replica::heartbeat)) {
                let text = format!(
                    "cluster {} has no source that answers; see its `plimsoll status`",
                    one.cluster
                );
                lowest.push(now.ok_or_else(|| Coded::new(Code::HOLD, text))?);
            }
        }
        for answer in self.ask_all(|_| (HoldStep::Begin, None))? {
            lowest.extend(parse(answer.at.as_ref())?);
        }
        let cut = at.or(lowest.into_iter().max()).context("no agent has named a timestamp")?;
        let Some(oldest_prepared) = self.reach(cut, deadline)? else { return Ok(cut) };
        let later = self.after_xa_commits((oldest_prepared, cut), one_phase, deadline)?;
        self.reach(later, deadline).map(|_| later)
    }

    /// Returns the timestamp of the oldest XA branch that is prepared there.
    fn reach(&self, cut: Cut, deadline: Instant) -> anyhow::Result<Option<Cut>> {
        loop {
            let answers = self.ask_all(|_| (HoldStep::Until, Some(cut)))?;
            let late = self.all.iter().zip(&answers).filter(|(_, answer)| answer.at.is_none());
            let late: Vec<&Replica> = late.map(|(one, _)| one).collect();
            let Some(first) = late.first() else {
                let prepared = answers.iter().map(|answer| parse(answer.oldest_prepared.as_ref()));
                return Ok(prepared
                    .collect::<anyhow::Result<Vec<_>>>()?
                    .into_iter()
                    .flatten()
                    .min());
            };
            let (name, cluster) = (&first.member.name, &first.cluster);
            self.pause(deadline, || format!("{name} of cluster {cluster} has not reached {cut}"))?;
            in_parallel(&late, |one| one.heartbeat());
        }
    }

    /// The first timestamp from `cut` on at which no XA transaction is half committed. The agents' logs are ahead of their servers.
    fn after_xa_commits(
        &self,
        (mut from, cut): (Cut, Cut),
        one_phase: bool,
        deadline: Instant,
    ) -> anyhow::Result<Cut> {
        let (mut branches, mut found) = (Branches::default(), cut);
        loop {
            let answers = self.ask_all(|one| {
                (if one.has_xa { HoldStep::Xa } else { HoldStep::Renew }, Some(from))
            })?;
            let ends = answers.iter().map(|answer| parse(answer.at.as_ref()));
            let known = ends
                .collect::<anyhow::Result<Vec<_>>>()?
                .into_iter()
                .flatten()
                .min()
                .unwrap_or(from);
            let events = answers.into_iter().enumerate();
            let events = events
                .flat_map(|(at, answer)| answer.events.into_iter().map(move |event| (at, event)));
            let mut events: Vec<(usize, Event)> =
                events.filter(|(_, event)| event.timestamp <= known.0).collect();
            events.sort_by_key(|(_, event)| event.timestamp);
            for (cluster, event) in events {
                if event.timestamp > found.0 && branches.half_committed().is_empty() {
                    return Ok(warn_of_prepared(&branches, found));
                }
                found = found.max(Cut(event.timestamp));
                branches.follow(cluster, event, one_phase);
            }
            if known >= found && branches.half_committed().is_empty() {
                return Ok(warn_of_prepared(&branches, found));
            }
            from = from.max(
                wal::Timestamp::from_bits(known.0.bits().saturating_add(1)).map_or(known, Cut),
            );
            self.pause(deadline, || match branches.half_committed().first() {
                Some(id) if one_phase => format!("the XA transaction {id} has a prepared branch"),
                Some(id) => {
                    format!("the XA transaction {id} has a committed branch and a prepared one")
                }
                None => "the XA transactions since the oldest prepared one are still being read"
                    .to_owned(),
            })?;
        }
    }

    fn pause(&self, deadline: Instant, obstacle: impl Fn() -> String) -> anyhow::Result<()> {
        if self.stop.is_cancelled() {
            return Err(Coded::new(Code::STOPPING, "interrupted").into());
        }
        if Instant::now() >= deadline {
            return Err(Coded::new(
                Code::HOLD,
                format!("{}; resolve that, or allow more time with --wait", obstacle()),
            )
            .into());
        }
        std::thread::sleep(POLL);
        Ok(())
    }
}

fn warn_of_prepared(branches: &Branches, cut: Cut) -> Cut {
    if let Some(id) = branches.prepared().next() {
        note(format!(
            "the XA transaction {id} is only prepared, and is left out. If one of its branches commits in one phase, use --one-phase"
        ));
    }
    cut
}

impl Drop for Replicas {
    fn drop(&mut self) {
        // If an agent misses this request, its lease expires anyway.
        drop(self.ask_all(|_| (HoldStep::End, None)));
    }
}
