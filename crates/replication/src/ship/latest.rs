//! Asks the source's agent for a timestamp that covers every commit so far (I11). A read waits for it when its header has
//! no token of this cluster. A member's own commit point would not do, because it may lag.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::wire::{self, Identity, PeerRole, Receiver, Sender};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wal::Timestamp;

use super::message::kind;
use crate::report::View;

/// The error's text when the source's agent has not answered in time.
pub const UNANSWERED: &str = "the header has no token of this cluster, and the source's agent has not confirmed its \
    latest commit; it may be down, lack a quorum or need an upgrade. Retry, or read from the source";

/// The source's agent gives up a little earlier.
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// Between attempts, and between checks for a new source.
const PAUSE: Duration = Duration::from_millis(50);
/// How long [`LatestCommit::find_replica`] waits, and how often it checks.
const REPLICA_WITHIN: Duration = Duration::from_secs(1);
const REPLICA_POLL: Duration = Duration::from_millis(10);

/// The member address of the source's agent.
pub fn source_address(view: &View) -> Option<String> {
    Some(view.member(&view.source)?.listen.clone())
}

/// Clones share one connection, and concurrent callers one inquiry.
#[derive(Clone)]
pub struct LatestCommit {
    identity: Identity,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// An idle connection, with its address.
    connection: Option<(String, (Sender, Receiver))>,
    /// The last answer, and when its inquiry began.
    answer: Option<(Instant, Timestamp)>,
}

impl LatestCommit {
    pub fn new(identity: &Identity) -> LatestCommit {
        LatestCommit { identity: identity.clone(), state: Arc::default() }
    }

    /// Covers every COMMIT that returned before this call. `source` gives the current [`source_address`].
    pub async fn get(
        &self,
        source: impl Fn() -> Option<String>,
        deadline: Instant,
    ) -> Option<Timestamp> {
        let called = Instant::now();
        let retrying = async {
            let mut state = self.state.lock().await;
            if let Some((_, timestamp)) = state.answer.filter(|(asked, _)| *asked > called) {
                return timestamp;
            }
            loop {
                let address = source();
                let replaced = async {
                    while source() == address {
                        sleep(PAUSE).await;
                    }
                };
                let asking = timeout(ANSWER_WITHIN, self.ask(&mut state, address.clone()));
                let answer = tokio::select! {
                    answer = asking => answer.ok().flatten(),
                    () = replaced => None,
                };
                match answer {
                    Some(timestamp) => return timestamp,
                    None => sleep(PAUSE).await,
                }
            }
        };
        timeout_at(deadline, Box::pin(retrying)).await.ok()
    }

    /// Repeats `find` with that timestamp for a moment: under load, no replica has reported it yet.
    pub async fn find_replica<T, E>(
        &self,
        source: impl Fn() -> Option<String>,
        find: impl Fn(Timestamp) -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        let deadline = Instant::now() + REPLICA_WITHIN;
        let latest = self.get(source, deadline).await?;
        while find(latest).is_err() && Instant::now() < deadline {
            sleep(REPLICA_POLL).await;
        }
        Some(find(latest))
    }

    /// Cancelling it closes the connection, so that no later inquiry gets this one's answer.
    async fn ask(&self, state: &mut State, address: Option<String>) -> Option<Timestamp> {
        let (address, asked) = (address?, Instant::now());
        let (mut to, mut from) = match state.connection.take() {
            Some((known, connection)) if known == address => connection,
            _ => wire::connect(&address, &self.identity, PeerRole::Member, ANSWER_WITHIN)
                .await
                .ok()?
                .split(),
        };
        to.send_json(kind::INQUIRY, &"latest_commit").await.ok()?;
        let answer = from.next().await.ok()?.filter(|answer| answer.kind == kind::ANSWER)?;
        state.connection = Some((address, (to, from)));
        let timestamp = answer.json::<Option<Timestamp>>().ok()??;
        state.answer = Some((asked, timestamp));
        Some(timestamp)
    }
}
