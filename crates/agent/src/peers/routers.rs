//! Serves one router: what this member's server shows, pushed at each change; its questions answered.
//!
//! On the process's common threads, away from the shipper and the log: a COMMIT waits for no router.

use std::time::Duration;

use plimsoll_node::freshness::message::{
    self, Announcement, CommitMode, Description, NAMES_MAX, Server, ServerFreshness, decode_find,
    decode_number, encode_answer, encode_names, kind,
};
use plimsoll_node::wire::{Connection, Error, Message, Sender};
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::MemberRole;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout};
use wal::{Epoch, Find, Gtid, Timestamp};

use super::PeerParts;
use super::read_index::{self, ReadIndex};
use super::throttle::Throttle;
use super::visibility_requests::VisibilityRequests;
use crate::state::{PausedRouter, Shared};

/// A sign of life.
const ALIVE: Duration = Duration::from_millis(250);
/// A router that takes nothing for so long is given up.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Questions of one router under way; the next ones wait in its connection.
const ASKS_MAX: usize = 64;
/// A question that waits for the quorum gives up its slot after this. The router asks again.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The answer to a question: its kind and its body.
type Answer = (u8, Vec<u8>);

fn answer(kind: u8, number: u64, timestamp: Option<Timestamp>) -> Answer {
    (kind, encode_answer(number, timestamp).into())
}

/// Serves the router until its connection is over.
pub(super) async fn serve(
    connection: Connection,
    parts: PeerParts,
    read_index: ReadIndex,
) -> Result<(), Error> {
    let Some(server) = parts.server.routable() else { return Ok(()) };
    let peer = connection.peer().address.to_string();
    let (to, from) = connection.split();
    let mut from = from.with_limit(message::LIMIT);
    let at = Server { host: server.host.clone(), port: server.port };
    let to = to.with_deadline(SEND_TIMEOUT);
    let _reader = parts.shared.readers.enter();
    let mut visible_point = parts.freshness.visibility.watch();
    let mut acknowledged = parts.applied.watch();
    let mut state = parts.shared.watch();
    let mut pause = parts.shared.router_pause.watch();
    let mut session = RouterSession {
        paused: parts.shared.router_pause.router(peer.clone()),
        to,
        peer,
        at,
        announced: None,
        named: 0,
        last_sent: None,
        read_index,
        visibility: VisibilityRequests::default(),
    };
    // Reads wait for a freshness message, so those are delayed only in a flood.
    let mut throttle = Throttle::default();
    let mut answers: JoinSet<Answer> = JoinSet::new();
    loop {
        visible_point.borrow_and_update();
        let source = state.borrow_and_update().role == MemberRole::Source;
        // Before the freshness message, which must not be older than the end of a pause.
        let number = *pause.borrow_and_update();
        session.changes(&parts, number).await?;
        let (held, alive) = (throttle.sent(Instant::now()), Instant::now() + ALIVE);
        loop {
            let changed = async {
                if let Some(held) = held {
                    sleep_until(held).await;
                }
                tokio::select! {
                    _ = visible_point.changed() => {}
                    _ = state.changed() => {}
                    _ = pause.changed() => {}
                }
            };
            tokio::select! {
                () = changed => break,
                Ok(()) = acknowledged.changed(), if source => session.advanced(&parts).await?,
                () = sleep_until(alive) => {
                    session.last_sent = None;
                    break;
                }
                message = from.next(), if answers.len() < ASKS_MAX => match message? {
                    Some(message) => session.handle_message(&message, &parts, &mut answers).await?,
                    None => return Ok(()),
                },
                Some(Ok((kind, body))) = answers.join_next() => session.to.send(kind, &[&body]).await?,
            }
        }
    }
}

struct RouterSession {
    to: Sender,
    /// For errors.
    peer: String,
    /// How many transactions were named.
    named: u64,
    last_sent: Option<ServerFreshness>,
    at: Server,
    announced: Option<Announcement>,
    paused: PausedRouter,
    read_index: ReadIndex,
    visibility: VisibilityRequests,
}

impl RouterSession {
    /// The source's commit point has advanced.
    async fn advanced(&mut self, parts: &PeerParts) -> Result<(), Error> {
        if let Some(goal) = self.visibility.advanced(committed(parts), Instant::now()) {
            parts.freshness.visibility.want(goal);
        }
        self.commits(parts).await
    }

    /// Sends the GTIDs that the quorum has, and no others: the router takes them as proof (I4).
    async fn commits(&mut self, parts: &PeerParts) -> Result<(), Error> {
        let released = parts.shared.ack_state().released.map(|released| released.lsn);
        loop {
            let (names, named) =
                parts
                    .freshness
                    .names
                    .after_while(self.named, NAMES_MAX, |named| Some(named.lsn) <= released);
            if named == self.named {
                return Ok(());
            }
            self.named = named;
            self.to.send(kind::NAMED, &[&encode_names(&names)]).await?;
        }
    }

    /// The freshness message comes last: the router needs the other two to interpret it.
    async fn changes(&mut self, parts: &PeerParts, pause: u64) -> Result<(), Error> {
        let server_freshness = server_freshness(parts, 0);
        let binlog = parts.shared.watch().borrow().binlog_port.clone();
        let description =
            Description { server: self.at.clone(), commits: commit_mode(parts), binlog };
        let announcement = Announcement { description, pause, votes: true, views: None };
        self.announce(parts, announcement).await?;
        self.commits(parts).await?;
        if self.last_sent != Some(server_freshness) {
            self.last_sent = Some(server_freshness);
            self.to.send(kind::FRESHNESS, &[&server_freshness.encode()]).await?;
        }
        Ok(())
    }

    /// Call it between reading the freshness and sending it, so that the router knows each view that it reflects.
    async fn announce(
        &mut self,
        parts: &PeerParts,
        announcement: Announcement,
    ) -> Result<(), Error> {
        let views = Some(parts.freshness.visibility.views_version());
        let announcement = Announcement { views, ..announcement };
        if self.announced.as_ref() != Some(&announcement) {
            self.to.send_json(kind::SERVER, &announcement).await?;
            (self.announced, self.last_sent) = (Some(announcement), None);
        }
        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: &Message,
        parts: &PeerParts,
        answers: &mut JoinSet<Answer>,
    ) -> Result<(), Error> {
        let source = parts.shared.watch().borrow().role == MemberRole::Source;
        let (which, number) = (message.kind, decode_number(&message.body));
        match (which, number, decode_find(&message.body)) {
            (kind::ASK, Some(number), _) => {
                let server_freshness = server_freshness(parts, number).encode();
                if let Some(last) = self.announced.clone() {
                    self.announce(parts, last).await?;
                }
                return self.to.send(kind::FRESHNESS, &[&server_freshness]).await;
            }
            (kind::CLOSE, Some(number), _) if source => {
                let (parts, read_index) = (parts.clone(), self.read_index.clone());
                answers.spawn(async move {
                    answer(kind::CLOSED, number, close(&parts, &read_index).await)
                });
            }
            (kind::POLL, Some(number), _) => {
                let parts = parts.clone();
                answers.spawn(async move {
                    let vote = read_index::vote(&parts, number, source).await;
                    (kind::VOTE, serde_json::to_vec(&vote).expect("plain data"))
                });
            }
            (kind::CONFIRM, Some(number), _) => {
                let server = parts.server.clone();
                answers.spawn(async move {
                    let confirmed = timeout(ANSWER_WITHIN, server.confirm_commits()).await;
                    answer(kind::FOUND, number, confirmed.ok().flatten())
                });
            }
            (kind::CLOSE, Some(number), _) => {
                return self.to.send(kind::CLOSED, &[&encode_answer(number, None)]).await;
            }
            (kind::FIND, _, Some((number, gtid))) => {
                let parts = parts.clone();
                answers.spawn(async move {
                    let found = find(&parts.log, &parts.shared, gtid).await;
                    answer(kind::FOUND, number, found.map(|(_, timestamp)| timestamp))
                });
            }
            (kind::PAUSING | kind::PAUSED, Some(number), _) => {
                self.paused.replied(number, which == kind::PAUSED);
            }
            (kind::SHOW, Some(timestamp), _) => {
                if let Some(timestamp) = Timestamp::from_bits(timestamp).filter(|_| source)
                    && let Some(goal) =
                        self.visibility.request(timestamp, committed(parts), Instant::now())
                {
                    parts.freshness.visibility.want(goal);
                }
            }
            _ => return Err(Error::Garbage { peer: self.peer.clone() }),
        }
        Ok(())
    }
}

/// A timestamp that covers every COMMIT that has returned, even one that did not wait for the log.
pub(crate) async fn close(parts: &PeerParts, read_index: &ReadIndex) -> Option<Timestamp> {
    let closing = async {
        parts.catch_up.wait_for_clients().await.ok()?;
        match read_index.take(parts).await {
            Some(timestamp) => Some(timestamp),
            None => parts.freshness.closings.ask().await.ok(),
        }
    };
    timeout(ANSWER_WITHIN, closing).await.ok()?
}

/// The newest timestamp that the source's quorum has committed.
fn committed(parts: &PeerParts) -> Option<Timestamp> {
    parts.applied.now().map(|(_, timestamp)| timestamp)
}

fn commit_mode(parts: &PeerParts) -> CommitMode {
    let state = parts.shared.watch();
    let state = state.borrow();
    CommitMode {
        observing: state.in_role.observing,
        stalled: !state.in_epoch.waiting_for.is_empty(),
    }
}

/// What this member's server is and shows now.
fn server_freshness(parts: &PeerParts, answers: u64) -> ServerFreshness {
    let (source, serving, granted) = {
        let state = parts.shared.watch();
        let state = state.borrow();
        (state.role == MemberRole::Source, state.serves_reads(), state.granted)
    };
    let visible_point = parts.freshness.visibility.now();
    let promised = parts.log.progress().borrow().promised.map(|shipper| shipper.epoch);
    // A member is the source only of the epoch that it was granted. Without a coordinator it keeps that role even
    // after it has promised its successor's epoch.
    let epoch = if source { granted } else { promised };
    let serving = serving && epoch == promised;
    // After the life: a ceiling is never too low for the life that it is said with.
    // A source whose COMMITs do not wait may show more than the log has.
    let ceiling = if source && parts.shared.server_may_be_ahead() {
        None
    } else {
        parts.freshness.visibility.ceiling()
    };
    ServerFreshness {
        answers,
        source,
        serving,
        epoch,
        life: visible_point.life,
        up_to: visible_point.up_to,
        ceiling,
    }
}

/// When the transaction was committed, by this member's log; nothing that is not is handed out (I4).
pub(crate) async fn find(
    log: &LogHandle,
    shared: &Shared,
    gtid: Gtid,
) -> Option<(Epoch, Timestamp)> {
    let (reader, visible) = (log.reader().clone(), *log.visible().borrow());
    let released = shared.ack_state().released.map(|released| released.lsn);
    let committed = visible.max(released);
    let find = move || {
        let lsn = reader.find(&Find::Gtid(gtid)).ok()?.filter(|lsn| Some(*lsn) <= committed)?;
        let (point, record) = (reader.point_at(lsn).ok()??, reader.record_at(lsn).ok()??);
        Some((point.epoch, record.timestamp))
    };
    spawn_blocking(find).await.ok()?
}
