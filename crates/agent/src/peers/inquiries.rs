//! Answers the inquiries of other agents.

use plimsoll_node::wire::{self, Message, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{ANSWER, INQUIRY};
use tokio::runtime::Handle;

use super::PeerParts;

/// Answers `message` and the inquiries after it. The work runs on `runtime`, away from the log's thread.
pub(crate) async fn serve(
    (mut to, mut from): (Sender, Receiver),
    mut message: Message,
    parts: &PeerParts,
    runtime: &Handle,
) -> Result<(), wire::Error> {
    loop {
        let (server, inquiry) = (parts.server.clone(), message.json()?);
        let answering = runtime.spawn(async move { server.answer(inquiry).await });
        let Ok(Ok(answer)) = answering.await else { return Ok(()) };
        to.send(ANSWER, &[&answer]).await?;
        match from.next().await? {
            Some(next) if next.kind == INQUIRY => message = next,
            _ => return Ok(()),
        }
    }
}
