//! Requests closed timestamps. All waiting reads share one request at a time.
//!
//! It asks the source's agent for its read index, and at the same time the other agents whether that is still the
//! source. If they are no quorum, as with witnesses, the source's agent asks the members itself, which takes a second
//! round trip.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use plimsoll_replication::quorum::read_index::ReadIndex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use wal::Timestamp;

use super::server::AgentRequest;
use super::server::Server;
use super::topology::Known;
use super::{Shared, Wanted};

/// A request costs the cluster as much CPU as several reads. So it is delayed by up to this long, until about as many
/// reads share it as were in flight during the last one. A single client never waits.
const GATHER_FOR: Duration = Duration::from_millis(1);
/// The agent may first have to commit a record, and in observe mode to let the log catch up with the server.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long the other agents' votes may take after the source's.
const VOTES_WITHIN: Duration = Duration::from_millis(20);
/// After a failed poll, only the source's agent is asked for this long.
const POLL_PAUSE: Duration = Duration::from_secs(1);
/// Between checks for a source.
const PAUSE: Duration = Duration::from_millis(5);

/// Runs until `stop` is cancelled.
pub(super) async fn run(shared: Arc<Shared>, stop: CancellationToken) {
    stop.run_until_cancelled(close(shared)).await;
}

async fn close(shared: Arc<Shared>) {
    let (mut wanted, mut before, mut expected) = (shared.wanted.subscribe(), 0, 0);
    let mut polls_from = Instant::now();
    loop {
        let newest = shared.state().closed.newest();
        if wanted.wait_for(|wanted| wanted.from > newest).await.is_err() {
            return;
        }
        // `reads` misses a read that another one overtakes.
        let enough = |wanted: &Wanted| wanted.reads.wrapping_sub(before) >= expected - expected / 8;
        drop(timeout(GATHER_FOR, wanted.wait_for(enough)).await);
        let first = std::mem::replace(&mut before, wanted.borrow().reads);
        let asked = Instant::now();
        let source = shared.shipper(asked);
        let Some(source) = source else {
            sleep(PAUSE).await;
            continue;
        };
        let mut has_failed = false;
        let asking = async {
            let polled =
                if asked >= polls_from { Some(poll(&shared, &source).await) } else { None };
            has_failed = polled == Some(None);
            match polled.flatten() {
                None => ask(&source).await,
                confirmed => confirmed,
            }
        };
        let answer = tokio::select! {
            answer = timeout(ANSWER_WITHIN, asking) => answer.ok().flatten(),
            () = is_replaced(&shared, &source) => None,
        };
        if has_failed {
            polls_from = Instant::now() + POLL_PAUSE;
        }
        let late = wanted.borrow().reads;
        match answer {
            Some(timestamp) => {
                shared.change(|state, _| {
                    state.closed.note(asked, timestamp);
                    state.topology.acknowledged.closed(asked, timestamp);
                });
            }
            None => sleep(PAUSE).await,
        }
        expected = late.wrapping_sub(first);
    }
}

async fn ask(source: &Server) -> Option<Timestamp> {
    let (answer, answered) = oneshot::channel();
    source.requests.try_send(AgentRequest::Close(answer)).ok()?;
    answered.await.ok().flatten()
}

async fn poll(shared: &Shared, source: &Server) -> Option<Timestamp> {
    let ask = |server: &Server| {
        let (answer, answered) = oneshot::channel();
        server.requests.try_send(AgentRequest::Poll(answer)).ok().map(|()| answered)
    };
    let index = ask(source)?;
    let mut others: FuturesUnordered<_> = {
        let (state, now) = (shared.state(), Instant::now());
        let is_other =
            |known: &&Known| known.server.name != source.name && known.freshness(now).is_some();
        state
            .topology
            .servers
            .values()
            .filter(is_other)
            .filter_map(|known| ask(&known.server))
            .collect()
    };
    let mut votes = vec![index.await.ok().filter(|vote| vote.index.is_some())?];
    let confirming = async {
        loop {
            if let Some(timestamp) = ReadIndex::confirmed_in(&votes) {
                return Some(timestamp);
            }
            votes.extend(others.next().await?.ok());
        }
    };
    timeout(VOTES_WITHIN, confirming).await.ok()?
}

/// Returns when another server is the source. A deposed one never answers.
async fn is_replaced(shared: &Shared, source: &Server) {
    loop {
        sleep(PAUSE).await;
        if shared.shipper(Instant::now()).is_some_and(|now| now.name != source.name) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::sync::{mpsc, watch};
    use wal::{ClusterId, Epoch};

    use super::*;
    use crate::fleet::closed::Closed;
    use crate::fleet::names::Names;
    use crate::fleet::topology::Topology;
    use crate::fleet::{Fleet, Need, Seen, State};
    use plimsoll_node::cluster::{GrantId, MemberName, QuorumConfig, QuorumPolicy, Shipper, Voter};
    use plimsoll_node::freshness::message::{self, ServerFreshness};
    use plimsoll_replication::quorum::read_index::Vote;

    fn freshness(source: bool, epoch: u32) -> ServerFreshness {
        let (up_to, epoch) = (Timestamp::from_bits(u64::MAX), Epoch::new(epoch));
        ServerFreshness { answers: 0, source, serving: true, epoch, life: 1, up_to, ceiling: up_to }
    }

    /// With agents that are not polled, as older ones are not.
    fn fleet() -> (Fleet, mpsc::Receiver<AgentRequest>) {
        let ((fleet, mut all), (to, others)) = (polled_fleet(), mpsc::channel(9));
        tokio::spawn(async move {
            while let Some(ask) = all.recv().await {
                if !matches!(ask, AgentRequest::Poll(_)) {
                    drop(to.send(ask).await);
                }
            }
        });
        (fleet, others)
    }

    /// A source and a replica that are up to date. The receiver plays their agents.
    fn polled_fleet() -> (Fleet, mpsc::Receiver<AgentRequest>) {
        let (now, (requests, asked)) = (Instant::now(), mpsc::channel(9));
        let mut topology = Topology::new(String::new(), now);
        topology.cluster = Some(ClusterId::from_bytes([1; 16]));
        for name in ["s1", "s2"] {
            let name = MemberName::new(name.to_owned()).unwrap();
            topology.add(Arc::new(Server::new(name.clone(), requests.clone())), String::new(), now);
            topology.set_address(&name, &message::Server { host: String::new(), port: 1 });
            topology.note_report(&name, freshness(name.as_str() == "s1", 1), now);
        }
        let state = State { topology, closed: Closed::default(), names: Names::default() };
        let (changes, wanted) = (watch::Sender::new(0), watch::Sender::default());
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            changes,
            wanted,
            reachability: Default::default(),
        });
        let stop = CancellationToken::new();
        tokio::spawn(run(shared.clone(), stop.clone()));
        (
            Fleet {
                lookups: None,
                shared,
                postgres: CancellationToken::new(),
                _tasks: Arc::new(stop.drop_guard()),
            },
            asked,
        )
    }

    async fn strong_read(fleet: Fleet) {
        let deadline = Instant::now() + Duration::from_millis(1500);
        drop(fleet.reader(Need::Strong, &Seen::default(), deadline).await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn all_agents_are_asked_at_once_and_the_source_again_if_they_do_not_confirm() {
        let shipper = |epoch| Shipper { epoch: Epoch::new(epoch).unwrap(), grant: GrantId(1) };
        let voters = ["s1", "s2"].map(|name| Voter {
            member: MemberName::new(name).unwrap(),
            incarnation: wal::Incarnation::from_bytes([1; 16]),
        });
        for promised in [1, 2] {
            let (fleet, mut asked) = polled_fleet();
            let read = tokio::spawn(strong_read(fleet));
            let (Some(AgentRequest::Poll(source)), Some(AgentRequest::Poll(replica))) =
                (asked.recv().await, asked.recv().await)
            else {
                panic!("both are asked before either answers")
            };
            let configs = vec![QuorumConfig {
                generation: 1,
                rule: QuorumPolicy::Any { k: 2 },
                voters: voters.to_vec(),
            }];
            let index =
                ReadIndex { timestamp: 7, shipper: shipper(1), configs, excluded: Vec::new() };
            let vote = |at: usize, epoch, index| Vote {
                number: 1,
                voter: voters[at].clone(),
                promised: Some(shipper(epoch)),
                index,
            };
            replica.send(vote(1, promised, None)).unwrap();
            source.send(vote(0, 1, Some(index))).unwrap();
            if promised == 2 {
                let Some(AgentRequest::Close(question)) = asked.recv().await else {
                    panic!("no question")
                };
                question.send(Timestamp::new(7, 0)).unwrap();
            }
            read.await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_quorum_is_waited_for() {
        let (fleet, mut asked) = fleet();
        let read = tokio::spawn(strong_read(fleet));
        let Some(AgentRequest::Close(question)) = asked.recv().await else { panic!("no question") };
        sleep(Duration::from_secs(1)).await;
        question.send(Timestamp::new(7, 0)).unwrap();
        read.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_deposed_source_is_not_waited_for() {
        let (fleet, mut asked) = fleet();
        let read = tokio::spawn(strong_read(fleet.clone()));
        let _unanswered = asked.recv().await;
        let successor = MemberName::new("s2".to_owned()).unwrap();
        fleet.shared.state().topology.note_report(&successor, freshness(true, 2), Instant::now());
        let again = timeout(Duration::from_millis(100), asked.recv()).await;
        let Ok(Some(AgentRequest::Close(question))) = again else {
            panic!("the successor is not asked")
        };
        question.send(Timestamp::new(7, 0)).unwrap();
        read.await.unwrap();
    }

    #[tokio::test]
    async fn strong_reads_share_a_question_unless_it_was_asked_before_them() {
        let (fleet, mut asked) = fleet();
        let deadline = Instant::now() + Duration::from_secs(10);
        let reads = || -> Vec<_> {
            let read = |fleet: Fleet| async move {
                fleet.reader(Need::Strong, &Seen::default(), deadline).await.map(drop)
            };
            (0..100).map(|_| tokio::spawn(read(fleet.clone()))).collect()
        };
        let early = reads();
        let Some(AgentRequest::Close(first)) = asked.recv().await else { panic!("no question") };
        let late = reads();
        sleep(Duration::from_millis(20)).await;
        assert!(asked.try_recv().is_err(), "one question at a time");
        first.send(Timestamp::new(7, 0)).unwrap();
        for read in early {
            read.await.unwrap().unwrap();
        }
        let Some(AgentRequest::Close(second)) = asked.recv().await else {
            panic!("no second question")
        };
        assert!(late.iter().all(|read| !read.is_finished()), "an answer from before them");
        second.send(Timestamp::new(8, 0)).unwrap();
        for read in late {
            read.await.unwrap().unwrap();
        }
        sleep(Duration::from_millis(20)).await;
        assert!(asked.try_recv().is_err(), "a question that nobody needs");
    }
}
