//! Whether this coordinator leads, and how it refuses requests if it does not.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::leader::task::{CoreHandle, LeaseDeadline, SharedReports};
use crate::store::Leader;

/// One period as leader, which starts from the stored state.
#[derive(Debug)]
pub(crate) struct Term {
    pub core: CoreHandle,
    pub reports: SharedReports,
    pub lease_deadline: LeaseDeadline,
    /// Cancelled when the term ends, which closes every agent's connection.
    pub over: CancellationToken,
    /// `coordinator.http`.
    pub http: String,
    pub began: Instant,
}

/// After a handover, agents register within this time.
const AGENTS_WITHIN: Duration = Duration::from_millis(1500);
/// An agent that tries a lost host's coordinator first needs up to three seconds more.
const SLOW_AGENTS_WITHIN: Duration = Duration::from_secs(4);

impl Term {
    /// Returns at once, except at the start of a term, when running agents would look as if they were down.
    pub async fn wait_for_agents(&self) {
        let all_report = || {
            let (snapshot, reports, now) =
                (self.core.snapshot(), self.reports.lock(), Instant::now());
            let is_live = |name| reports.member(name).is_some_and(|entry| entry.live(now));
            snapshot.state.members.iter().all(|member| is_live(&member.name))
        };
        self.wait_at_start(AGENTS_WITHIN, all_report).await;
    }

    /// The same for a status, which would otherwise report a lost quorum while commits go on.
    pub async fn wait_for_health(&self, is_known: impl Fn() -> bool) {
        self.wait_at_start(SLOW_AGENTS_WITHIN, is_known).await;
    }

    async fn wait_at_start(&self, limit: Duration, is_over: impl Fn() -> bool) {
        while self.began.elapsed() < limit && !is_over() {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// This coordinator's current role.
#[derive(Debug, Clone)]
pub(crate) enum Leadership {
    Leads(Arc<Term>),
    /// It has just started.
    Begins,
    /// Another one leads.
    Standby(Leader),
    /// The store does not answer.
    StoreUnusable(String),
    /// It has no store, and knows of no leader.
    Alone,
}

/// How long a request waits for a starting coordinator to learn which one leads.
const BEGINS_WITHIN: Duration = Duration::from_secs(1);

/// The current role. Waits briefly while that is still unknown.
pub(crate) async fn settled(mut leaderships: watch::Receiver<Leadership>) -> Leadership {
    let known = leaderships.wait_for(|leadership| !matches!(leadership, Leadership::Begins));
    match timeout(BEGINS_WITHIN, known).await {
        Ok(Ok(leadership)) => leadership.clone(),
        _ => Leadership::Begins,
    }
}

impl Leadership {
    /// The present term, or why there is none here.
    pub fn term(&self) -> Result<Arc<Term>, Coded> {
        let text = match self {
            Leadership::Leads(term) if term.lease_deadline.holds() => return Ok(term.clone()),
            Leadership::Leads(_) => {
                "this coordinator is no longer the leader: try again".to_owned()
            }
            Leadership::Begins => "this coordinator has just started: try again".to_owned(),
            Leadership::Standby(Leader { http, .. }) => {
                format!("this coordinator is a standby: send the request to the leader at {http}")
            }
            Leadership::Alone => {
                let text = "the leading coordinator does not answer, and the one on this host has no \
                     copy of its store: start Plimsoll on the other hosts";
                return Err(Coded::new(Code::COORDINATOR_UNREACHABLE, text));
            }
            Leadership::StoreUnusable(why) => {
                let text = format!(
                    "this coordinator cannot become the leader: {why}. COMMITs and reads \
                     continue; promotions, new epochs and configuration changes wait until a \
                     coordinator reaches its store"
                );
                return Err(Coded::new(Code::ETCD, text));
            }
        };
        Err(Coded::new(Code::STANDING_BY, text))
    }

    /// Where to ask instead.
    pub fn leader(&self) -> Option<&Leader> {
        match self {
            Leadership::Standby(leader) => Some(leader),
            _ => None,
        }
    }
}
