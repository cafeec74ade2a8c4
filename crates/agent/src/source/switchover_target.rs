//! Whether the target of a switchover could take writes now: the source's question and the target's answer.

use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_node::cluster::{MemberName, causes};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use wal::Lsn;

use crate::Parts;
use crate::eligibility::Event;
use crate::inquiry::{Inquiry, Peer};
use crate::mysql::locks;

/// A target that needs longer to apply its backlog would stop writes for too long.
const APPLY_WITHIN: Duration = Duration::from_secs(2);
/// How long a lagging target may catch up while the source still takes writes.
const CATCH_UP: Duration = Duration::from_secs(20);
/// How long a read-only source waits for the target's confirmation.
const CONFIRM_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[doc(hidden)]
pub enum Readiness {
    Ready,
    /// Nothing blocks it, but so many records are still to be applied.
    Lagging(u64),
    Refused(String),
}

/// At the target: waits briefly until `through` is applied, and checks for findings and locks.
pub(crate) async fn of(parts: &Parts, through: Option<Lsn>) -> Readiness {
    check(parts, through).await.unwrap_or_else(|error| Readiness::Refused(causes(&error)))
}

async fn check(parts: &Parts, through: Option<Lsn>) -> Result<Readiness, server::Error> {
    let Some(server) = parts.config.server.as_ref().map(|server| &server.connection) else {
        return Ok(Readiness::Refused("it has no server".to_owned()));
    };
    parts.eligibility.notify(Event::Check).await;
    if let Some(reason) = parts.shared.now().eligibility.reasons.into_iter().next() {
        return Ok(Readiness::Refused(reason.text));
    }
    let mut session = locks::yielding_session(server).await?;
    let mut applied = parts.applied.watch();
    let reached = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= through);
    let reached = timeout(APPLY_WITHIN, reached).await.is_ok();
    let mut lock = locks::backup_lock(&mut session).await?;
    if lock.is_none() {
        lock = match reached {
            true => locks::table_lock(&mut session).await?,
            false => locks::applier_wait(&mut session).await?,
        };
    }
    let readiness = match lock {
        Some(lock) => Readiness::Refused(lock.describe(&mut session, &server.user).await?),
        None if reached => Readiness::Ready,
        None => {
            let applied = parts.applied.now().map_or(0, |(lsn, _)| lsn.get());
            Readiness::Lagging(through.map_or(0, Lsn::get).saturating_sub(applied))
        }
    };
    session.close().await;
    Ok(readiness)
}

/// At the source: the member that is to take over.
pub(crate) struct Target {
    name: MemberName,
    /// `None` for an agent of an older build, which cannot be asked.
    peer: Option<Peer>,
}

impl Target {
    /// Waits until the target has nearly caught up, while the source still takes writes.
    ///
    /// # Errors
    /// Why it cannot take writes soon.
    pub async fn prepare(parts: &Parts, name: MemberName) -> Result<Target, String> {
        let peer = Peer::connect(parts, &name).await;
        let peer = peer.map_err(|why| format!("the agent of {name} cannot be reached: {why}"))?;
        let mut target = Target { name, peer };
        let deadline = Instant::now() + CATCH_UP;
        loop {
            match target.ask(parts).await {
                Readiness::Lagging(_) if Instant::now() < deadline => {}
                answer => return target.judge(answer).map(|()| target),
            }
        }
    }

    /// Asks again once the source is read-only: the last transactions may have run into a lock.
    ///
    /// # Errors
    /// Why it cannot take writes now.
    pub async fn confirm(&mut self, parts: &Parts) -> Result<(), String> {
        let answer = timeout(CONFIRM_WITHIN, self.ask(parts)).await;
        let late = "it has not applied the last transactions in time";
        self.judge(answer.unwrap_or_else(|_| Readiness::Refused(late.to_owned())))
    }

    async fn ask(&mut self, parts: &Parts) -> Readiness {
        let Some(peer) = &mut self.peer else { return Readiness::Ready };
        let released = parts.shared.let_go().released.map(|released| released.lsn);
        // Replicas learn late that a heartbeat is committed, and do not need it.
        let last = released.and_then(|lsn| parts.freshness.names.last(lsn));
        let through = last.map(|last| last.lsn).or(released);
        let answer = peer.ask(Inquiry::Ready { through }).await;
        answer.unwrap_or_else(|why| Readiness::Refused(format!("its agent was asked, but {why}")))
    }

    fn judge(&self, answer: Readiness) -> Result<(), String> {
        let why = match answer {
            Readiness::Ready => return Ok(()),
            Readiness::Lagging(records) => {
                format!(
                    "it still has {records} records to apply; try again when `plimsoll status` shows no lag"
                )
            }
            Readiness::Refused(why) => why,
        };
        Err(format!("{} cannot take writes now: {why}", self.name))
    }
}
