//! Serves this source's read index, and has the other members confirm it for clients that cannot ask them directly.
//!
//! That takes one round trip, no timestamp, and no fsync of its own. `quorum::read_index` has the rule.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::cluster::{MemberAddress, Shipper, Voter};
use plimsoll_node::wire::{self, Identity, PeerRole, Receiver, Sender};
use plimsoll_replication::quorum::read_index::{self, Vote};
use plimsoll_replication::report::MemberView;
use plimsoll_replication::ship::message::{Ask, MemberLog, kind};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use wal::{Lsn, Timestamp};

use super::PeerParts;

/// Without a quorum by then, the request is answered with a heartbeat.
const QUORUM_WITHIN: Duration = Duration::from_millis(50);
/// After that, and after a member has failed to answer, it is not tried for so long.
const PAUSE: Duration = Duration::from_secs(1);
/// A member that takes longer gets a new connection.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A connection that is unused for this long is closed.
const IDLE: Duration = Duration::from_secs(10);

/// The last round that each member has answered with its promise.
type Answers = BTreeMap<Voter, u64>;

/// One for all routers.
#[derive(Clone, Default)]
pub(crate) struct ReadIndex(Arc<Mutex<Option<Poll>>>);

/// Asks the other members in the name of one shipper.
struct Poll {
    shipper: Shipper,
    members: Vec<MemberAddress>,
    round: watch::Sender<u64>,
    answers: watch::Receiver<Answers>,
    paused_until: Instant,
    _tasks: JoinSet<()>,
}

impl ReadIndex {
    /// A timestamp that covers everything committed before this call. `None` if only the shipper can give one.
    pub async fn take(&self, parts: &PeerParts) -> Option<Timestamp> {
        let index = unconfirmed(parts)?;
        let members = {
            let view = parts.view.borrow();
            let others =
                view.as_ref()?.members.iter().filter(|one| one.member != parts.config.name);
            others.map(MemberView::address).collect()
        };
        let (round, mut answers) = self.begin_round(index.shipper, members, &parts.identity)?;
        let (own, mut confirmed) = (voter(parts), None);
        let quorum = answers.wait_for(|answers| {
            confirmed =
                index.confirmed_by(|voter| *voter == own || answers.get(voter) >= Some(&round));
            confirmed.is_some()
        });
        if timeout(QUORUM_WITHIN, quorum).await.is_ok_and(|quorum| quorum.is_ok()) {
            return confirmed;
        }
        self.poll().as_mut()?.paused_until = Instant::now() + PAUSE;
        None
    }

    fn begin_round(
        &self,
        shipper: Shipper,
        members: Vec<MemberAddress>,
        identity: &Identity,
    ) -> Option<(u64, watch::Receiver<Answers>)> {
        let mut poll = self.poll();
        poll.take_if(|poll| poll.shipper != shipper || poll.members != members);
        let poll = poll.get_or_insert_with(|| Poll::start(shipper, members, identity));
        if Instant::now() < poll.paused_until {
            return None;
        }
        poll.round.send_modify(|round| *round += 1);
        Some((*poll.round.borrow(), poll.answers.clone()))
    }

    fn poll(&self) -> MutexGuard<'_, Option<Poll>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn voter(parts: &PeerParts) -> Voter {
    Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() }
}

/// `None` unless this member ships, and has shipped a transaction.
fn unconfirmed(parts: &PeerParts) -> Option<read_index::ReadIndex> {
    let epoch = Some(parts.shared.ack_state()).filter(|sent| sent.is_fresh())?.released?.epoch;
    let timestamp = parts.freshness.names.last(Lsn::new(u64::MAX)?)?.timestamp.bits();
    let shipper = parts.log.progress().borrow().promised.filter(|own| own.epoch == epoch)?;
    // The shipper takes changes of the policy from this view, so the view is never behind it.
    let (configs, mut excluded) = {
        let view = parts.view.borrow();
        let view = view.as_ref().filter(|view| view.shipper == Some(shipper))?;
        (view.config.clone(), Vec::from_iter(view.shortened.iter().map(|one| one.member.clone())))
    };
    excluded.extend(parts.shared.watch().borrow().in_epoch.peers.keys().cloned());
    Some(read_index::ReadIndex { timestamp, shipper, configs, excluded })
}

/// The answer for a router that asks the members itself. A source's index covers COMMITs that did not wait for the log too.
pub(super) async fn vote(parts: &PeerParts, number: u64, is_source: bool) -> Vote {
    let caught_up = async || timeout(ANSWER_WITHIN, parts.catch_up.wait_for_clients()).await;
    let has_index = is_source && matches!(caught_up().await, Ok(Ok(_)));
    let index = has_index.then(|| unconfirmed(parts)).flatten();
    Vote { number, voter: voter(parts), promised: parts.log.progress().borrow().promised, index }
}

impl Poll {
    fn start(shipper: Shipper, members: Vec<MemberAddress>, identity: &Identity) -> Poll {
        let (round, (answer, answers)) = (watch::Sender::new(0), watch::channel(Answers::new()));
        let mut tasks = JoinSet::new();
        for member in &members {
            let (member, identity) = (member.clone(), identity.clone());
            let probe = Probe { member, identity, shipper, connection: None };
            tasks.spawn(probe.run(round.subscribe(), answer.clone()));
        }
        Poll { shipper, members, round, answers, paused_until: Instant::now(), _tasks: tasks }
    }
}

/// Asks one member. A slow one skips rounds.
struct Probe {
    member: MemberAddress,
    identity: Identity,
    shipper: Shipper,
    connection: Option<(Sender, Receiver)>,
}

impl Probe {
    async fn run(mut self, mut rounds: watch::Receiver<u64>, answers: watch::Sender<Answers>) {
        loop {
            match timeout(IDLE, rounds.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                Err(_) => {
                    self.connection = None;
                    continue;
                }
            }
            let round = *rounds.borrow_and_update();
            match timeout(ANSWER_WITHIN, self.ask()).await {
                Ok(Some(voter)) => answers.send_modify(|answers| {
                    answers.insert(voter, round);
                }),
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// The voter that keeps the promise. Repeating a promise only flushes pending appends, and members of every
    /// release answer it.
    async fn ask(&mut self) -> Option<Voter> {
        let (mut to, mut from) = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let (address, role) = (&self.member.listen, PeerRole::Member);
                wire::connect(address, &self.identity, role, ANSWER_WITHIN).await.ok()?.split()
            }
        };
        let ask = Ask { shipper: self.shipper, applied_at_once: false };
        to.send_json(kind::PROMISE, &ask).await.ok()?;
        let answer = from.next().await.ok()?.filter(|answer| answer.kind == kind::PROMISED)?;
        let member_log: MemberLog = answer.json().ok()?;
        self.connection = Some((to, from));
        Some(member_log.voter)
    }
}
