//! Questions from one agent to another about its server, over the member port (`schemas/wire.md`).

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::wire::{self, Message, PeerRole, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{ANSWER, INQUIRY};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wal::Lsn;

use crate::Parts;
use crate::eligibility::Inventory;
use crate::source::switchover_target;

const CONNECT: Duration = Duration::from_secs(3);
/// The source waits this long for a new inventory before it answers that there is none.
const LONG_POLL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(15);
/// The largest inventory, with names of the greatest length (I14).
const ANSWER_MAX: usize = 128 << 20;
const RETRY: Duration = Duration::from_millis(500);
/// An older agent logs each inquiry as an error.
const RETRY_UNSUPPORTED: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[doc(hidden)]
pub enum Inquiry {
    /// Answered with `null` at once. An older agent closes the connection instead.
    Hello,
    /// To the source. Answer: an [`Inventory`] with another id than `known`, or `null`.
    Inventory { known: Option<u32> },
    /// To the target of a switchover. Answer: [`switchover_target::Readiness`].
    Ready { through: Option<Lsn> },
}

/// Answers `message` and the inquiries after it. The work runs on `runtime`, away from the log's thread.
pub(crate) async fn serve(
    (mut to, mut from): (Sender, Receiver),
    mut message: Message,
    parts: &Parts,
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

async fn answer(parts: Parts, inquiry: Inquiry) -> serde_json::Result<Vec<u8>> {
    match inquiry {
        Inquiry::Hello => serde_json::to_vec(&()),
        Inquiry::Inventory { known } => {
            let mut published = parts.eligibility.published();
            let new =
                published.wait_for(|now| now.as_ref().is_some_and(|now| Some(now.id) != known));
            let new = timeout(LONG_POLL, new).await.ok().and_then(|new| new.ok()?.clone());
            serde_json::to_vec(&new.as_deref())
        }
        Inquiry::Ready { through } => {
            serde_json::to_vec(&Box::pin(switchover_target::of(&parts, through)).await)
        }
    }
}

/// A connection to another member's agent.
pub(crate) struct Peer(Sender, Receiver);

impl Peer {
    /// `None`: the agent is of an older build, which takes no inquiries.
    ///
    /// # Errors
    /// Why it cannot be reached.
    pub async fn connect(parts: &Parts, member: &MemberName) -> Result<Option<Peer>, String> {
        let listen =
            |view: &plimsoll_replication::report::View| Some(view.member(member)?.listen.clone());
        let address = parts.view.borrow().as_ref().and_then(listen).ok_or("it is not a member")?;
        // Twice, because an agent that is stopping closes its connections too.
        for _ in 0..2 {
            let connected =
                wire::connect(&address, &parts.identity, PeerRole::Member, CONNECT).await;
            let (to, from) = connected.map_err(|error| causes(&error))?.split();
            let mut peer = Peer(to, from.with_limit(ANSWER_MAX));
            match timeout(CONNECT, peer.exchange(Inquiry::Hello)).await {
                Ok(Ok(Some(_))) => return Ok(Some(peer)),
                Ok(_) => {}
                Err(_) => return Err("it does not answer".to_owned()),
            }
        }
        Ok(None)
    }

    /// # Errors
    /// Why there is no answer. The connection is of no more use.
    pub async fn ask<T: DeserializeOwned>(&mut self, inquiry: Inquiry) -> Result<T, String> {
        let answer =
            timeout(TIMEOUT, self.exchange(inquiry)).await.map_err(|_| "it does not answer")?;
        let answer = answer.map_err(|error| causes(&error))?.ok_or("it closed the connection")?;
        answer.json().map_err(|error| causes(&error))
    }

    async fn exchange(&mut self, inquiry: Inquiry) -> Result<Option<Message>, wire::Error> {
        self.0.send_json(INQUIRY, &inquiry).await?;
        self.1.next().await
    }
}

/// What a replica last got from the source.
#[derive(Clone)]
pub(crate) enum Fetched {
    Nothing,
    /// The source's agent is of an older build.
    Unsupported,
    Inventory(Arc<Inventory>),
}

/// Fetches each new inventory from whichever other member is the source.
pub(crate) async fn fetch_inventories(parts: Parts, fetched: watch::Sender<Fetched>) {
    let mut view = parts.view.clone();
    loop {
        let source = view.borrow().as_ref().map(|view| view.source.clone());
        let fetching = async {
            while let Some(source) = source.as_ref().filter(|source| **source != parts.config.name)
            {
                if let Err(error) = fetch_from(&parts, source, &fetched).await {
                    tracing::debug!(error, "no inventory from the source");
                }
                sleep(RETRY).await;
            }
            std::future::pending::<()>().await;
        };
        let moved = view.wait_for(|view| view.as_ref().map(|view| &view.source) != source.as_ref());
        tokio::select! {
            () = fetching => {}
            moved = moved => if moved.is_err() { return },
        }
    }
}

async fn fetch_from(
    parts: &Parts,
    source: &MemberName,
    fetched: &watch::Sender<Fetched>,
) -> Result<(), String> {
    let Some(mut peer) = Peer::connect(parts, source).await? else {
        fetched.send_replace(Fetched::Unsupported);
        sleep(RETRY_UNSUPPORTED).await;
        return Ok(());
    };
    let mut known = None;
    loop {
        if let Some(inventory) = peer.ask::<Option<Inventory>>(Inquiry::Inventory { known }).await?
        {
            known = Some(inventory.id);
            fetched.send_replace(Fetched::Inventory(Arc::new(inventory)));
        }
    }
}
