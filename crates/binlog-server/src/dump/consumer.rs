//! Moves the offset of the consumer that makes retention wait for a reader.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::ConsumerName;
use plimsoll_node::token::Token;
use tokio::time::Instant;

use super::stream::{Passed, Stream};
use crate::server::BinlogServer;

/// A reader never acknowledges. What was sent this long ago is taken to be stored, and so is the position that it asks for.
const STORED_AFTER: Duration = Duration::from_secs(60);

/// The consumer for the reader with this `server_id`.
pub fn consumer_name(server_id: u32) -> ConsumerName {
    ConsumerName::new(format!("binlog-{server_id}")).expect("letters, a dash and digits")
}

pub struct Consumer {
    name: ConsumerName,
    /// What was sent, and when.
    sent: Option<(Instant, Option<Passed>)>,
}

impl Consumer {
    pub fn new(server_id: u32) -> Consumer {
        Consumer { name: consumer_name(server_id), sent: None }
    }

    /// Call it after each write.
    pub fn sent(&mut self, server: &Arc<BinlogServer>, stream: &Stream) {
        let stored = match self.sent {
            None if stream.sender.has_begun() => stream.resumed_after,
            Some((at, passed)) if at.elapsed() >= STORED_AFTER => passed,
            _ => return,
        };
        self.sent = Some((Instant::now(), stream.passed));
        let Some((point, timestamp)) = stored else { return };
        let token = Token { cluster: server.log.cluster(), epoch: point.epoch, timestamp };
        let (server, name) = (server.clone(), self.name.clone());
        // A dump does not wait for a coordinator.
        tokio::spawn(async move { server.member.acknowledge(&name, point.lsn, token).await });
    }
}
