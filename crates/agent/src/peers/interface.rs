//! What the member port needs of this member's database server.

use async_trait::async_trait;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::wire::{Message, Receiver, Sender};
use wal::Timestamp;

use crate::inquiry::Inquiry;

#[async_trait]
pub(crate) trait LocalServer: Send + Sync {
    /// The server, if routers can send clients to it.
    fn routable(&self) -> Option<&ServerConfig>;

    /// A committed timestamp that covers every commit that returned before this call. Without a quorum it may
    /// never return. Cancel-safe.
    async fn confirm_commits(&self) -> Option<Timestamp>;

    /// The answer, as JSON.
    async fn answer(&self, inquiry: Inquiry) -> serde_json::Result<Vec<u8>>;

    /// Serves a SEED or EXPORT request.
    async fn send_snapshot(&self, connection: (Sender, Receiver), request: Message);
}
