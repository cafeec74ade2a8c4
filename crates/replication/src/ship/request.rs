//! Connects to a member's log port, sends a request, and reads the answer or the refusal.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberAddress, MemberName};
use plimsoll_node::explain::Code;
use plimsoll_node::wire::{self, Connection, Identity, Message, PeerRole, Receiver, Sender};
use tokio::time::timeout;

use super::error;
use super::message::{Ask, MemberLog, kind};
use crate::log::Refusal;

/// Timeouts for connecting to a member and for its answer. A promise takes at most two fsyncs.
const CONNECT: Duration = Duration::from_secs(2);
const ANSWER: Duration = Duration::from_secs(10);

/// Connects to a member's log port, and checks that the peer has the expected name.
pub(super) async fn connect(
    member: &MemberAddress,
    identity: &Identity,
) -> Result<Connection, Error> {
    let connection = wire::connect(&member.listen, identity, PeerRole::Member, CONNECT)
        .await
        .map_err(|source| error::connection(&member.member, source))?;
    let answered = &connection.peer().name;
    if answered != member.member.as_str() {
        let answered = answered.clone();
        return Err(Error::reconnect(
            Code::MEMBER_NAME,
            format!("the member at {}'s address identifies itself as {answered:?}", member.member),
        ));
    }
    Ok(connection)
}

/// Sends one request on behalf of a shipper. The member answers with the state of its log.
pub(super) async fn ask(
    member: &MemberAddress,
    to: &mut Sender,
    from: &mut Receiver,
    question: u8,
    answer: u8,
    asked: Ask,
) -> Result<MemberLog, Error> {
    let name = &member.member;
    let wire = |source| error::connection(name, source);
    to.send_json(question, &asked).await.map_err(wire)?;
    let silent = |_| error::silent(name, ANSWER.as_secs());
    let message = timeout(ANSWER, from.next()).await.map_err(silent)?.map_err(wire)?;
    let message = message.ok_or_else(|| error::closed(name))?;
    if message.kind == kind::REFUSED {
        return Err(refusal(name, &message));
    }
    let bad = |reason| error::invalid_message(name, message.kind, reason);
    if message.kind != answer {
        return Err(bad(format!("expected {answer}")));
    }
    let member_log: MemberLog =
        serde_json::from_slice(&message.body).map_err(|error| bad(error.to_string()))?;
    if member_log.voter.member != *name {
        return Err(bad(format!("it identifies itself as {}", member_log.voter.member)));
    }
    Ok(member_log)
}

/// A REFUSED message as an error.
pub(super) fn refusal(member: &MemberName, message: &Message) -> Error {
    let member = member.clone();
    match serde_json::from_slice::<Refusal>(&message.body) {
        Ok(Refusal::Fenced { promised }) => error::Fenced { member, promised }.into(),
        Ok(refusal) => Error::from(crate::log::Error::Refused(refusal)),
        Err(error) => error::invalid_message(&member, kind::REFUSED, error),
    }
}
