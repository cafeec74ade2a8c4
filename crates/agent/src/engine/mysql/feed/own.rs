//! The feed for a reader in the agent's own process, which is `plimsoll tail --source`.

use axum::extract::Query;
use axum::http::Uri;
use bytes::Bytes;
use plimsoll_replication::report::ConsumerAsk;
use tokio::runtime::Handle;

use super::request::{Refused, bad, no_answer};
use super::start::UNFINISHED;
use crate::engine::mysql::parts::MysqlParts;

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

    /// What `GET` of this path and query would stream. A long line comes in several chunks.
    ///
    /// # Errors
    /// As the route.
    pub fn open(&self, path: &str) -> Result<impl Iterator<Item = Bytes> + use<>, Refused> {
        let asked = Query::try_from_uri(&path.parse::<Uri>().map_err(bad)?);
        let mut feed = self.runtime.block_on(Box::pin(super::begin(&self.parts, asked)))?;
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
