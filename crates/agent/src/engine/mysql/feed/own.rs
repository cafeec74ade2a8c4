//! The feed for a reader in the agent's own process, which is `plimsoll tail --source`.

use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;
use bytes::Bytes;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::ConsumerAsk;
use tokio::runtime::Handle;
use wal::Lsn;

use super::commit_times::{self, CommitTime};
use super::request::{Refused, bad, no_answer};
use super::start::UNFINISHED;
use crate::engine::mysql::parts::MysqlParts;

const HEARTBEAT_WITHIN: Duration = Duration::from_secs(5);

/// Its methods block, so call them outside the agent's runtime.
#[derive(Clone)]
pub struct OwnFeeds {
    parts: MysqlParts,
    runtime: Handle,
}

impl OwnFeeds {
    pub(crate) fn new(parts: MysqlParts) -> OwnFeeds {
        OwnFeeds { parts, runtime: Handle::current() }
    }

    /// What `GET` of this path and query would stream, with this value of the key's header. A long line comes in several chunks.
    ///
    /// # Errors
    /// As the route.
    pub fn open(
        &self,
        path: &str,
        hash_key: Option<&[u8]>,
    ) -> Result<impl Iterator<Item = Bytes> + use<>, Refused> {
        let asked = Query::try_from_uri(&path.parse::<Uri>().map_err(bad)?);
        let mut feed =
            self.runtime.block_on(Box::pin(super::begin(&self.parts, asked, hash_key)))?;
        let chunks = std::iter::from_fn(move || feed.chunks.blocking_recv());
        Ok(chunks.map(|chunk| chunk.unwrap_or_else(super::last_line)))
    }

    /// As `POST /v1/consumers/NAME`.
    ///
    /// # Errors
    /// As the route.
    pub fn acknowledge(&self, consumer: String, token: Option<String>) -> Result<(), Refused> {
        self.runtime.block_on(Box::pin(super::acknowledge(&self.parts, consumer, token))).map(drop)
    }

    /// The record up to which the log has everything that the source has committed now. Waits until there is one.
    pub fn source_end(&self) -> Lsn {
        self.runtime.block_on(Box::pin(super::end::wait_for_capture(&self.parts)))
    }

    /// Whether capture has waited for disk space for a while.
    pub fn is_disk_full(&self) -> bool {
        self.parts.shared.now().alarms.values().any(|alarm| alarm.code == Code::DISK_FULL)
    }

    /// For the lag of a reader at this token or timestamp, or else at its stored position. `None` if the log cannot be read.
    pub fn commit_time(&self, position: Option<&str>) -> Option<CommitTime> {
        let (position, last) = self.runtime.block_on(Box::pin(async {
            // If retention has deleted it meanwhile, the stored position is a later one.
            let position = super::position_of(&self.parts, None, position).await.ok();
            let context = self.parts.log.current_state().await.ok()?.context;
            let last = context.and_then(|context| Some(context.last_transaction?.0));
            Some((position.and_then(|(lsn, _)| lsn), last))
        }))?;
        // Retention may delete a segment while it is read.
        (0..2).find_map(|_| commit_times::around(&self.parts, position, last).ok())
    }

    /// Tries to append a record, so that a feed sends a line also while heartbeats pause on a full disk.
    pub fn heartbeat(&self) {
        let closings = &self.parts.freshness.closings;
        self.runtime.block_on(async {
            let _ = tokio::time::timeout(HEARTBEAT_WITHIN, closings.ask()).await;
        });
    }

    /// Frees the log up to `token`. The consumer's snapshot stays unfinished, so its next feed takes a new one.
    ///
    /// # Errors
    /// As [`OwnFeeds::acknowledge`].
    pub fn release_log(&self, consumer: String, token: &str) -> Result<(), Refused> {
        self.runtime.block_on(Box::pin(async {
            let Some(lsn) = super::position_of(&self.parts, None, Some(token)).await?.0 else {
                return Ok(());
            };
            let (name, token) = (super::name(consumer)?, UNFINISHED.to_owned());
            let ask = ConsumerAsk::Acknowledge { name, lsn, token };
            self.parts.link.consumer(ask).await.map(drop).map_err(no_answer)
        }))
    }
}
