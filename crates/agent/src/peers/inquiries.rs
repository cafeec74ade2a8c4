//! Answers the inquiries of other agents.

use std::time::Duration;

use plimsoll_node::wire::{self, Message, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{ANSWER, INQUIRY};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{PeerParts, readiness};
use crate::inquiry::Inquiry;

/// The source waits this long for a new inventory before it answers that there is none.
const LONG_POLL: Duration = Duration::from_secs(5);
/// Answers `message` and the inquiries after it. The work runs on `runtime`, away from the log's thread.
pub(crate) async fn serve(
    (mut to, mut from): (Sender, Receiver),
    mut message: Message,
    parts: &PeerParts,
    runtime: &Handle,
) -> Result<(), wire::Error> {
    loop {
        let answering = runtime.spawn(answer(parts.clone(), message.json()?));
        let Ok(Ok(answer)) = answering.await else { return Ok(()) };
        to.send(ANSWER, &[&answer]).await?;
        match from.next().await? {
            Some(next) if next.kind == INQUIRY => message = next,
            _ => return Ok(()),
        }
    }
}

async fn answer(parts: PeerParts, inquiry: Inquiry) -> serde_json::Result<Vec<u8>> {
    match inquiry {
        Inquiry::Hello => serde_json::to_vec(&()),
        Inquiry::Inventory { known } => {
            let mut published = parts.eligibility.published();
            let new =
                published.wait_for(|now| now.as_ref().is_some_and(|now| Some(now.id) != known));
            let new = timeout(LONG_POLL, new).await.ok().and_then(|new| new.ok()?.clone());
            serde_json::to_vec(&new.as_deref())
        }
        Inquiry::Feedback => serde_json::to_vec(&parts.shared.standby.borrow().feedback),
        Inquiry::Ready { through } => {
            serde_json::to_vec(&Box::pin(readiness::of(&parts, through)).await)
        }
    }
}
