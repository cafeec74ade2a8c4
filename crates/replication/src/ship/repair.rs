//! Rebuilds a corrupt segment of this member's log from another member's log (I13).

use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberAddress, MemberName};
use plimsoll_node::wire::{Connection, Identity};
use tokio::task::spawn_blocking;
use wal::{Damage, Frame, RepairedSegment};

use super::error;
use super::fetch::Fetching;
use super::message::{Fetch, LIMIT, kind};
use super::request;
use crate::log;

/// Fetches the records of a corrupt segment from `member`. The result is not yet part of the log.
///
/// # Errors
/// The member is unreachable, has different records, or its copy is corrupt too.
pub async fn fetch(
    member: &MemberAddress,
    identity: &Identity,
    damage: Damage,
) -> Result<RepairedSegment, Error> {
    receive(request::connect(member, identity).await?, &member.member, damage).await
}

/// As [`fetch`], over a connection to member `name`.
pub async fn receive(
    connection: Connection,
    name: &MemberName,
    damage: Damage,
) -> Result<RepairedSegment, Error> {
    let not_repaired = |source| error::not_repaired(name, source);
    let (mut to, from) = connection.split();
    let mut fetching = Fetching::new(from.with_limit(LIMIT), name.clone());
    let (first, last) = damage.records();
    let wanted = Fetch { from: first, to: last, begin: false };
    let sent = to.send_json(kind::FETCH, &wanted).await;
    sent.map_err(|source| error::connection(name, source))?;
    let mut repair = damage.begin().map_err(not_repaired)?;
    loop {
        let message = fetching.next().await?;
        match message.kind {
            kind::FRAME => {
                let taken = Frame::decode(message.body).and_then(|frame| repair.take(&frame));
                taken.map_err(not_repaired)?;
            }
            kind::FETCHED => break,
            other => {
                let reason = "expected frames".to_owned();
                return Err(error::invalid_message(name, other, reason));
            }
        }
    }
    // Fsyncing a whole segment must not block the runtime's thread.
    let finished = spawn_blocking(|| repair.finish()).await;
    finished.map_err(|_| log::Error::Stopped)?.map_err(not_repaired)
}
