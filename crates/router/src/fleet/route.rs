//! Chooses the server for a client's read, over the MySQL protocol or HTTP.

use std::time::Duration;

use plimsoll_node::token::Token;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use wal::Timestamp;

use super::delay::REPLICA_WAIT;
use super::search::Search;
use super::{Fleet, Need, Reading, Seen, Target, Unserved};
use crate::level::{BadReadOptions, Level};

/// A read that loses this many connections fails. It may itself be the cause.
pub(crate) const READ_ATTEMPTS: u32 = 3;

/// In observe mode an application must not depend on the log keeping up. A read waits no longer for it.
const OBSERVED_WAIT: Duration = Duration::from_millis(200);

/// What a read must see.
#[derive(Debug, Clone)]
pub(crate) struct Requirement {
    pub need: Need,
    /// What its session has seen.
    pub seen: Seen,
    /// Also every write that this router has acknowledged.
    pub acknowledged: bool,
}

impl Need {
    /// For a read at `level` that must also see `token`.
    pub(crate) fn of(level: Level, token: Option<Token>) -> Need {
        match (level, token) {
            // A strong read satisfies both the bound and the token.
            (Level::Strong, _) | (Level::Bounded(_), Some(_)) => Need::Strong,
            (Level::Bounded(age), None) => Need::Within(age),
            (_, Some(token)) => Need::After(token.timestamp),
            (_, None) => Need::Any,
        }
    }
}

impl Requirement {
    /// For a client that has seen nothing but `token`. Fails if the level needs one, and there is none.
    pub fn new(level: Level, token: Option<Token>) -> Result<Requirement, BadReadOptions> {
        if level == Level::Token && token.is_none() {
            return Err(BadReadOptions::NoToken);
        }
        let (need, acknowledged) = (Need::of(level, token), level == Level::Session);
        Ok(Requirement { need, seen: Seen::default(), acknowledged })
    }

    fn search(&self, deadline: Instant) -> Search {
        let search = Search::new(self.need, &self.seen, Instant::now(), deadline);
        search.source_after(REPLICA_WAIT).with_acknowledged(self.acknowledged)
    }
}

impl Fleet {
    /// The level and token of a read whose client has sent `after`. Fails for an invalid token.
    pub(crate) fn level_and_token(
        &self,
        level: Level,
        after: Option<&str>,
    ) -> Result<(Level, Option<Token>), Unserved> {
        Ok(match after.map(|text| self.entry(text)).transpose()? {
            // The placeholder, or a list without this cluster.
            Some(None) => (Level::Strong, None),
            entry => (level, entry.flatten()),
        })
    }

    /// A server that meets the requirement. `None` in observe mode, if the read should go to the source without proof.
    ///
    /// # Errors
    /// As [`Fleet::reader`].
    pub(crate) async fn route(
        &self,
        requirement: &Requirement,
        deadline: Instant,
    ) -> Result<Option<Reading>, Unserved> {
        if !self.is_observing() {
            return self
                .unless_released(self.proven_reader(requirement, deadline))
                .await
                .transpose();
        }
        let Some(deadline) = self.observed_deadline(deadline) else { return Ok(None) };
        let found = self.proven_reader(requirement, deadline).await;
        if found.is_err() {
            self.shared.state().topology.acknowledged.note_timeout();
            // A closed timestamp sends reads back to the replicas. The closer retries until it has one.
            self.shared.want_closed(Instant::now());
        }
        Ok(found.ok())
    }

    /// A server whose agent confirms that it meets the requirement, also in observe mode.
    pub(crate) async fn proven_reader(
        &self,
        requirement: &Requirement,
        deadline: Instant,
    ) -> Result<Reading, Unserved> {
        self.run(requirement.need, requirement.search(deadline)).await
    }

    /// Waits until the source may serve a read that no other server can.
    pub(crate) async fn wait_at_source(
        &self,
        need: Need,
        deadline: Instant,
    ) -> Result<(), Unserved> {
        let Some(deadline) = self.observed_deadline(deadline) else { return Ok(()) };
        let shown = self.unless_released(self.shown_by_source(need, deadline)).await;
        shown.filter(|_| !self.is_observing()).unwrap_or(Ok(()))
    }

    /// `None` if the source is released meanwhile.
    async fn unless_released<T>(&self, waiting: impl Future<Output = T>) -> Option<T> {
        let released = async {
            sleep(OBSERVED_WAIT).await;
            while !self.is_observing() {
                sleep(OBSERVED_WAIT).await;
            }
        };
        tokio::select! {
            biased;
            done = waiting => Some(done),
            () = released => None,
        }
    }

    /// Until when a statement may wait for the log. `None`: not at all. In observe mode the source has every write
    /// and is not replaced automatically, so it can serve every level without the log.
    pub(crate) fn observed_deadline(&self, deadline: Instant) -> Option<Instant> {
        let (state, now) = (self.shared.state(), Instant::now());
        if state.topology.observed.source().is_none() {
            return Some(deadline);
        }
        let behind = state.topology.log_is_stalled(now) || state.topology.acknowledged.is_overdue();
        (!behind).then(|| deadline.min(now + OBSERVED_WAIT))
    }

    /// A read at the source in observe mode, unless one has just failed there.
    pub(crate) fn observed_reader(&self) -> Option<Reading> {
        let found = {
            let topology = &self.shared.state().topology;
            topology.observed_source().filter(|found| !topology.is_avoided(found, Instant::now()))
        };
        found.map(|found| Reading::new(found, self.clone()))
    }

    /// Whether this replica meets the requirement now or, if the read may `wait`, soon.
    pub(crate) async fn is_fresh(
        &self,
        replica: &Target,
        requirement: &Requirement,
        wait: bool,
    ) -> bool {
        let deadline = Instant::now() + if wait { REPLICA_WAIT } else { Duration::ZERO };
        let search = requirement.search(deadline).at_replica(replica.name.clone());
        self.find_server(requirement.need, search).await.is_ok()
    }

    /// A slot for an idle session's connection to this server, if one is free.
    pub(crate) fn spare_connection(&self, target: &Target) -> Option<OwnedSemaphorePermit> {
        let slots = self.shared.state().topology.servers.get(&target.name)?.server.spare.clone();
        slots.try_acquire_owned().ok()
    }

    /// A timestamp up to which the server is known to have applied everything.
    pub(crate) fn applied_at(&self, target: &Target) -> Option<Timestamp> {
        let state = self.shared.state();
        state.topology.servers.get(&target.name)?.freshness(Instant::now())?.up_to
    }

    /// Whether it is certain that nothing has been committed after `timestamp`.
    pub(crate) async fn is_latest(&self, timestamp: Timestamp, deadline: Instant) -> bool {
        self.closed_since(Instant::now(), deadline).await.is_ok_and(|closed| closed <= timestamp)
    }
}
