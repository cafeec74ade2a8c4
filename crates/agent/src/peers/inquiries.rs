//! Answers the inquiries of other agents.

use std::net::IpAddr;

use plimsoll_node::wire::{self, Message, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{ANSWER, INQUIRY};
use tokio::runtime::Handle;
use tokio::time::timeout;
use wal::Timestamp;

use super::read_index::ReadIndex;
use super::{PeerParts, routers};
use crate::inquiry::Inquiry;

/// Answers `message` and the inquiries after it. The work runs on `runtime`, away from the log's thread.
pub(crate) async fn serve(
    (mut to, mut from): (Sender, Receiver),
    (mut message, peer): (Message, IpAddr),
    (parts, read_index): (&PeerParts, &ReadIndex),
    runtime: &Handle,
) -> Result<(), wire::Error> {
    loop {
        let (parts, read_index, inquiry) = (parts.clone(), read_index.clone(), message.json()?);
        let answering = runtime.spawn(async move {
            match inquiry {
                Inquiry::LatestCommit => {
                    serde_json::to_vec(&latest_commit(&parts, &read_index).await)
                }
                Inquiry::Accounts { user, addresses, .. } => {
                    parts
                        .server
                        .answer(Inquiry::Accounts { user, addresses, asker: Some(peer) })
                        .await
                }
                other => parts.server.answer(other).await,
            }
        });
        let Ok(Ok(answer)) = answering.await else { return Ok(()) };
        to.send(ANSWER, &[&answer]).await?;
        match from.next().await? {
            Some(next) if next.kind == INQUIRY => message = next,
            _ => return Ok(()),
        }
    }
}

/// As for a router's strong read. `None` unless this member is the source, and a quorum confirms that.
async fn latest_commit(parts: &PeerParts, read_index: &ReadIndex) -> Option<Timestamp> {
    parts.shared.ack_state().released?;
    let _reader = parts.shared.readers.enter();
    // Any PostgreSQL session can switch `synchronous_commit` off.
    if parts.config.postgres_server().is_some() {
        timeout(routers::ANSWER_WITHIN, parts.catch_up.wait_always()).await.ok()?;
    }
    let acknowledged = parts.shared.ack_state().released?.timestamp;
    Some(routers::close(parts, read_index).await?.max(acknowledged))
}
