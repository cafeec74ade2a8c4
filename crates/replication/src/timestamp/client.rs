//! The timestamp client: adds timeouts and configuration changes to `link`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Code;
use plimsoll_node::wire::{Identity, PeerRole};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use wal::Timestamp;

use super::clock::Reading;
use super::error;
use super::link::{Panel, QUEUE};
use super::{RUN_COUNT_MAX, Roster, RunOfTimestamps, Server};

/// The limit on concurrent takes; further ones wait. It is below a link's queue size, so no request is rejected.
const TAKES_MAX: usize = 64;
const _: () = assert!(TAKES_MAX * 2 <= QUEUE);
/// The default timeout of a take. Servers are retried until it expires.
const TAKE_DEADLINE: Duration = Duration::from_secs(3);

/// A client of the cluster's timestamp servers. Share it in an `Arc`. It keeps one connection to each server, and
/// reconnects indefinitely.
#[derive(Debug)]
pub struct TimestampClient {
    panel: watch::Receiver<Option<Arc<Panel>>>,
    takes: Semaphore,
    /// The greatest timestamp returned.
    last: Mutex<Option<Timestamp>>,
    deadline: Duration,
    /// Aborted when the client is dropped.
    _tasks: JoinSet<()>,
}

impl TimestampClient {
    /// A client of the servers that `rosters` names, now and later; `None`: not known yet. `own` is the
    /// one that this process hosts, which it then asks without a connection. Connects in the background;
    /// must be called inside a tokio runtime.
    pub fn new(
        rosters: watch::Receiver<Option<Roster>>,
        own: Option<Server>,
        me: &Identity,
    ) -> TimestampClient {
        let (panels, panel) = watch::channel(None);
        let mut tasks = JoinSet::new();
        tasks.spawn(follow(rosters, own, me.in_role(PeerRole::TimestampClient), panels));
        TimestampClient {
            panel,
            takes: Semaphore::new(TAKES_MAX),
            last: Mutex::new(None),
            deadline: TAKE_DEADLINE,
            _tasks: tasks,
        }
    }

    /// Gives each take this long, instead of 3 s.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> TimestampClient {
        self.deadline = deadline;
        self
    }

    /// `count` consecutive timestamps, all greater than whatever any client was given before this
    /// call began (I10). Cancel-safe: what was reserved is lost, which is harmless. It takes one round
    /// trip to M of the N = 2M - 1 servers; sometimes two, where one of those M is down.
    ///
    /// # Errors
    /// Too few servers answered, which the caller may retry; or timestamps went backwards, which needs an operator.
    pub async fn take(&self, count: u32) -> Result<RunOfTimestamps, Error> {
        if count == 0 || count > RUN_COUNT_MAX {
            return Err(Error::fatal(
                Code::DEFECT,
                format!(
                    "{count} timestamps were requested; the count must be 1 to {RUN_COUNT_MAX}"
                ),
            ));
        }
        self.take_above(None, count).await
    }

    /// Raises a majority of the servers above `counter`, and above all that this client has returned.
    pub(super) async fn raise(&self, counter: u64) -> Result<Timestamp, Error> {
        let above = Timestamp::new(counter.clamp(1, Timestamp::MAX_COUNTER), 0).max(*self.last());
        Ok(self.take_above(above, 1).await?.last())
    }

    /// The latest reading of each server's wall clock.
    pub(super) fn clocks(&self) -> Vec<(MemberName, Option<Reading>)> {
        self.panel.borrow().as_ref().map(|panel| panel.clocks()).unwrap_or_default()
    }

    async fn take_above(
        &self,
        above: Option<Timestamp>,
        count: u32,
    ) -> Result<RunOfTimestamps, Error> {
        let deadline = Instant::now() + self.deadline;
        let taking = async {
            let _place = self.takes.acquire().await.expect("the semaphore is never closed");
            let floor = *self.last();
            (self.session(above, count).await, floor)
        };
        let taken = tokio::time::timeout_at(deadline, taking).await;
        let (run, floor) = taken.map_err(|_| self.unavailable())?;
        if Some(run.first()) <= floor {
            return Err(error::Backwards.into());
        }
        let mut last = self.last();
        *last = (*last).max(Some(run.last()));
        Ok(run)
    }

    /// Runs a session with the current servers, and repeats it if the configuration changes meanwhile.
    async fn session(&self, above: Option<Timestamp>, count: u32) -> RunOfTimestamps {
        let mut panels = self.panel.clone();
        loop {
            let panel = panels.borrow_and_update().clone();
            let taking = async {
                match panel {
                    Some(panel) => panel.take(above, count).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                run = taking => return run,
                Ok(()) = panels.changed() => {}
            }
        }
    }

    fn unavailable(&self) -> Error {
        let waited = self.deadline;
        match &*self.panel.borrow() {
            None => Error::retry(
                Code::NO_TIMESTAMP,
                format!(
                    "no timestamp in {waited:?}: the coordinator has not yet sent the list of timestamp servers"
                ),
            ),
            Some(panel) => {
                let (needed, servers, silent) = panel.silent();
                error::Unavailable { waited, needed, servers, silent }.into()
            }
        }
    }

    fn last(&self) -> MutexGuard<'_, Option<Timestamp>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Nothing known about one configuration's servers is carried over to the next, because it could vouch for a server
/// that has been replaced.
async fn follow(
    mut rosters: watch::Receiver<Option<Roster>>,
    own: Option<Server>,
    me: Identity,
    panels: watch::Sender<Option<Arc<Panel>>>,
) {
    // Links of the configuration in use. Dropped with the next one, or with this task: aborts them all.
    let mut known: Option<(u64, JoinSet<()>)> = None;
    loop {
        let roster = rosters.borrow_and_update().clone();
        let older = |number| known.as_ref().is_some_and(|(known, _)| *known > number);
        match roster {
            Some(roster) if !roster.is_whole() => {
                tracing::error!(code = %Code::TIMESTAMP_PROTOCOL, ?roster,
                    "invalid timestamp server configuration; keeping the previous one");
            }
            // An outdated configuration from a lagging coordinator. The servers would refuse it.
            Some(roster) if older(roster.number) => {}
            Some(roster) => {
                let (number, mut links) = (roster.number, JoinSet::new());
                panels.send_replace(Some(Panel::new(roster, own.as_ref(), &me, &mut links)));
                known = Some((number, links));
            }
            None => {}
        }
        if rosters.changed().await.is_err() {
            // No more updates will come, so keep the current configuration.
            std::future::pending::<()>().await;
        }
    }
}
