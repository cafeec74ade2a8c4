//! What agents and the coordinator say about named consumers of the change feed.

use plimsoll_node::cluster::ConsumerName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Lsn, Timestamp};

/// A consumer of the change feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Consumer {
    /// Its name.
    pub name: ConsumerName,
    /// Its offset: the last LSN that it has processed, or `null` for none.
    pub acknowledged: Option<Lsn>,
    /// The token that it last acknowledged.
    pub token: Option<String>,
    /// If its offset trails on purpose: the timestamp up to which it has delivered the changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivered: Option<Timestamp>,
    /// When it last acknowledged or was created, in Unix microseconds.
    pub since: i64,
    /// What its offset belongs to. A consumer from release 0.3.0 or earlier gets it when its feed is next opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<Subscription>,
}

/// The options with which a consumer reads the feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Subscription {
    /// Its filters, as options of `plimsoll tail`. A long list is shortened, and ends with its checksum.
    pub filters: String,
    /// Where it began.
    pub start: FeedStart,
    /// Where its reader delivers the changes, if it has said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
}

/// Where a feed is asked to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FeedStart {
    /// With the existing rows.
    Snapshot,
    /// At the oldest record.
    Earliest,
    /// At the next change.
    Latest,
    /// After a token or a timestamp.
    Position,
    /// After a GTID set or a position in the source's binlog, whose text has this checksum.
    Binlog(u32),
}

impl Consumer {
    /// The lowest record that it still needs.
    pub fn needs(&self) -> Lsn {
        self.acknowledged.map_or(Lsn::FIRST, Lsn::next)
    }
}

/// An agent's wish, on behalf of somebody at its HTTP. Answered by [`super::Reply::Consumers`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerAsk {
    /// All of them.
    List,
    /// This one; none if it is not there.
    Find {
        /// Whom.
        name: ConsumerName,
        /// Replaces [`Consumer::delivered`]. An older coordinator ignores a field, but disconnects at an unknown request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delivered: Option<Timestamp>,
    },
    /// Creates it if necessary, and notes that it is running.
    Open {
        /// Whom.
        name: ConsumerName,
        /// Where a new one begins: behind this record.
        behind: Option<Lsn>,
        /// Replaces the stored one. With it, an offset beyond `behind` moves back there.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        subscription: Option<Subscription>,
    },
    /// It has everything up to here. What lies before what it acknowledged already changes nothing.
    Acknowledge {
        /// Who.
        name: ConsumerName,
        /// The last record of it.
        lsn: Lsn,
        /// That record's token.
        token: String,
    },
    /// Nothing is kept for it any more.
    Remove {
        /// Whom.
        name: ConsumerName,
    },
}
