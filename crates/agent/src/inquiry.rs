//! Questions from one agent to another about its server, over the member port (`schemas/wire.md`).

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::wire::{self, Identity, Message, PeerRole, Receiver, Sender};
use plimsoll_replication::report::View;
use plimsoll_replication::ship::message::kind::INQUIRY;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use wal::Lsn;

const CONNECT: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(15);
/// The largest inventory, with names of the greatest length (I14).
const ANSWER_MAX: usize = 128 << 20;
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inquiry {
    /// Answered with `null` at once.
    Hello,
    /// To the source. Answer: an `Inventory` with another id than `known`, or `null`.
    Inventory { known: Option<u32> },
    /// To the target of a switchover. Answer: [`Readiness`].
    Ready { through: Option<Lsn> },
    /// To the member of a PostgreSQL standby. Answer: its `hot_standby_feedback`.
    Feedback,
    /// Answer: the server's GTID state, or `null` without a server.
    Gtids,
    /// Answer: the names of the other clients that read the server's binlog, or `null` without a server.
    BinlogReaders,
    /// From a router. Answer: the accounts with this name, or `null` without a server.
    Accounts {
        user: String,
        /// The clients to list the accounts for, besides the router itself.
        #[serde(default)]
        addresses: Vec<IpAddr>,
        /// Set by the agent that answers.
        #[serde(skip)]
        asker: Option<IpAddr>,
    },
    /// From a binlog server. Answer: whether the server's own binlog has or had this position, or `null` without a server.
    HasPosition { file: String, offset: u64 },
    /// From a binlog server to the source. Answer: its last committed and its last written LSN, or `null`.
    LogEnd,
    /// From a binlog server with readers to the source, which then sends commit points sooner. Answer: `null`.
    HasReaders,
    /// To the source, from `ship::latest`. Answer: a timestamp that covers every commit so far, or `null`.
    LatestCommit,
    /// From a member that may replace its log, to the source. Answer: `SourceLog`, or `null`.
    SourceLog,
    /// From a replica that would leave service for a repair. Answer: whether a copy is requested or running.
    IsSeeding,
    /// To the source. Answer: the rows of its time zone tables, or `null`.
    TimeZones,
    /// From a router. Answer: the name and definition of each of the server's views, or `null` without a server.
    Views,
    /// From a change feed. Answer: the server's definitions once it has applied `applied`, or `null`.
    Definitions { question: serde_json::Value, applied: Option<Lsn> },
}

/// The answer to [`Inquiry::SourceLog`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SourceLog {
    pub first: Option<Lsn>,
    pub committed: Lsn,
    /// `plimsoll pause`.
    pub paused: bool,
}

/// Asks on a connection of its own. `None` if there is no answer soon.
pub(crate) async fn ask_once<T: DeserializeOwned>(
    view: &watch::Receiver<Option<View>>,
    identity: &Identity,
    member: &MemberName,
    inquiry: Inquiry,
) -> Option<T> {
    let ask = async { Peer::connect(view, identity, member).await.ok()?.ask(inquiry).await.ok() };
    timeout(CONNECT, Box::pin(ask)).await.ok()?
}

/// A connection to another member's agent.
pub(crate) struct Peer(Sender, Receiver);

impl Peer {
    /// # Errors
    /// Why it cannot be reached.
    pub async fn connect(
        view: &watch::Receiver<Option<View>>,
        identity: &Identity,
        member: &MemberName,
    ) -> anyhow::Result<Peer> {
        let listen = |view: &View| Some(view.member(member)?.listen.clone());
        let address = view.borrow().as_ref().and_then(listen).context("it is not a member")?;
        let (to, from) =
            wire::connect(&address, identity, PeerRole::Member, CONNECT).await?.split();
        let mut peer = Peer(to, from.with_limit(ANSWER_MAX));
        peer.greet().await.map(|()| peer)
    }

    /// # Errors
    /// Why the connection is of no use.
    pub async fn greet(&mut self) -> anyhow::Result<()> {
        let greeted = timeout(CONNECT, self.ask::<()>(Inquiry::Hello)).await;
        greeted.ok().context("it does not answer")?
    }

    /// # Errors
    /// Why there is no answer. The connection is of no more use.
    pub async fn ask<T: DeserializeOwned>(&mut self, inquiry: Inquiry) -> anyhow::Result<T> {
        let answer = timeout(TIMEOUT, self.exchange(inquiry)).await.ok();
        let answer = answer.context("it does not answer")??;
        Ok(answer.context("it closed the connection")?.json()?)
    }

    async fn exchange(&mut self, inquiry: Inquiry) -> Result<Option<Message>, wire::Error> {
        self.0.send_json(INQUIRY, &inquiry).await?;
        self.1.next().await
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    Ready,
    /// Nothing blocks it, but so many records are still to be applied.
    Lagging(u64),
    Refused(String),
}
