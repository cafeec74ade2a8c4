//! Serves one router: what this member's server shows, pushed at each change; its questions answered.
//!
//! On the process's common threads, away from the shipper and the log: a COMMIT waits for no router.

use std::time::Duration;

use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use wal::{Epoch, Find, Gtid, Timestamp};

use super::Parts;
use crate::freshness::message::{
    self, NAMES_MAX, Server, Standing, decode_find, decode_number, encode_answer, encode_names,
    kind,
};
use crate::report::MemberRole;
use crate::wire::{Connection, Error, Message, Sender};

/// Changes within so short a time are told together. Under load a router is told a thousand times a
/// second at most, and nobody who makes a change wakes this task in between.
const PAUSE: Duration = Duration::from_millis(1);
/// A sign of life.
const ALIVE: Duration = Duration::from_millis(250);
/// A router that takes nothing for so long is given up.
const PATIENCE: Duration = Duration::from_secs(2);
/// Questions of one router under way; the next ones wait in its connection.
const ASKS_MAX: usize = 64;

/// The answer to a question: its kind, its number, and the timestamp.
type Answer = (u8, u64, Option<Timestamp>);

/// Serves the router until its connection is over.
pub(super) async fn serve(connection: Connection, parts: Parts) -> Result<(), Error> {
    let Some(server) = &parts.config.server else { return Ok(()) };
    let peer = connection.peer().address.to_string();
    let (to, from) = connection.split();
    let mut from = from.with_limit(message::LIMIT);
    let at = Server { host: server.connection.host.clone(), port: server.connection.port };
    let mut to = to.with_deadline(PATIENCE);
    to.send_json(kind::SERVER, &at).await?;
    let mut shows = parts.freshness.shown.watch();
    let mut names = parts.freshness.names.watch();
    let mut state = parts.shared.watch();
    let mut telling = Telling { to, peer, named: 0, said: None };
    let mut answers: JoinSet<Answer> = JoinSet::new();
    loop {
        shows.borrow_and_update();
        names.borrow_and_update();
        state.borrow_and_update();
        telling.changes(&parts).await?;
        let (told, alive) = (Instant::now() + PAUSE, Instant::now() + ALIVE);
        loop {
            let changed = async {
                sleep_until(told).await;
                tokio::select! {
                    _ = shows.changed() => {}
                    _ = names.changed() => {}
                    _ = state.changed() => {}
                }
            };
            tokio::select! {
                () = changed => break,
                () = sleep_until(alive) => {
                    telling.said = None;
                    break;
                }
                message = from.next(), if answers.len() < ASKS_MAX => match message? {
                    Some(message) => telling.hear(&message, &parts, &mut answers).await?,
                    None => return Ok(()),
                },
                Some(Ok((kind, number, timestamp))) = answers.join_next() => {
                    telling.to.send(kind, &[&encode_answer(number, timestamp)]).await?;
                }
            }
        }
    }
}

struct Telling {
    to: Sender,
    /// For errors.
    peer: String,
    /// How many transactions were named.
    named: u64,
    said: Option<Standing>,
}

impl Telling {
    /// Names first: who learns that a COMMIT is shown may ask for its timestamp.
    async fn changes(&mut self, parts: &Parts) -> Result<(), Error> {
        loop {
            let (names, named) = parts.freshness.names.behind(self.named, NAMES_MAX);
            if named == self.named {
                break;
            }
            self.named = named;
            self.to.send(kind::NAMED, &[&encode_names(&names)]).await?;
        }
        let standing = standing(parts, 0);
        if self.said != Some(standing) {
            self.said = Some(standing);
            self.to.send(kind::STANDING, &[&standing.encode()]).await?;
        }
        Ok(())
    }

    async fn hear(
        &mut self,
        message: &Message,
        parts: &Parts,
        answers: &mut JoinSet<Answer>,
    ) -> Result<(), Error> {
        let source = parts.shared.watch().borrow().role == MemberRole::Source;
        let (which, number) = (message.kind, decode_number(&message.body));
        match (which, number, decode_find(&message.body)) {
            (kind::ASK, Some(number), _) => {
                let standing = standing(parts, number).encode();
                return self.to.send(kind::STANDING, &[&standing]).await;
            }
            (kind::CLOSE, Some(number), _) if source => {
                let closed = parts.freshness.closings.ask();
                answers.spawn(async move { (kind::CLOSED, number, closed.await.ok()) });
            }
            (kind::CLOSE, Some(number), _) => {
                return self.to.send(kind::CLOSED, &[&encode_answer(number, None)]).await;
            }
            (kind::FIND, _, Some((number, gtid))) => {
                let parts = parts.clone();
                answers.spawn(async move {
                    let found = find(&parts, gtid).await;
                    (kind::FOUND, number, found.map(|(_, timestamp)| timestamp))
                });
            }
            (kind::SHOW, Some(timestamp), _) => {
                if let Some(timestamp) = Timestamp::from_bits(timestamp).filter(|_| source) {
                    parts.freshness.shown.want(timestamp);
                }
            }
            _ => return Err(Error::Garbage { peer: self.peer.clone() }),
        }
        Ok(())
    }
}

/// What this member's server is and shows now.
fn standing(parts: &Parts, answers: u64) -> Standing {
    let (source, serving) = {
        let state = parts.shared.watch();
        let state = state.borrow();
        (state.role == MemberRole::Source, state.serves_reads())
    };
    let shows = parts.freshness.shown.now();
    let epoch = parts.log.progress().borrow().promised.map(|shipper| shipper.epoch);
    // After the life: a ceiling is never too low for the life that it is said with.
    let ceiling = parts.freshness.shown.ceiling();
    Standing { answers, source, serving, epoch, life: shows.life, up_to: shows.up_to, ceiling }
}

/// When the transaction was committed, by this member's log; nothing that is not is handed out (I4).
pub(super) async fn find(parts: &Parts, gtid: Gtid) -> Option<(Epoch, Timestamp)> {
    let (reader, visible) = (parts.log.reader().clone(), *parts.log.visible().borrow());
    let released = parts.shared.let_go().released.map(|released| released.lsn);
    let committed = visible.max(released);
    let find = move || {
        let lsn = reader.find(&Find::Gtid(gtid)).ok()?.filter(|lsn| Some(*lsn) <= committed)?;
        let (point, record) = (reader.point_at(lsn).ok()??, reader.record_at(lsn).ok()??);
        Some((point.epoch, record.timestamp))
    };
    spawn_blocking(find).await.ok()?
}
