//! Moves the embedded store to another host, for a cluster without etcd.
//!
//! The sender saves a [`Transfer`], and then renames the store's file. After that commit point it never uses the store
//! again, and sends the transfer until another coordinator leads. The receiver keeps a directory named after each
//! transfer, so that a repeated one cannot bring back an old store.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::causes;
use plimsoll_node::wire::{self, Identity, PeerRole};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::store::{
    Configured, Document, DocumentStore, EMBEDDED_FILE, EmbeddedStore, replace_file,
};

/// Coordinator to coordinator, unanswered: [`Transfer`].
pub(super) const STORE: u8 = 72;
const FILE: &str = "transfer.json";
const INCOMING: &str = "incoming";
const SEND_EVERY: Duration = Duration::from_millis(500);
const SENT_WITHIN: Duration = Duration::from_secs(5);

/// A store's content in transit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Transfer {
    id: u64,
    /// The receiver's `coordinator.listen`.
    to: String,
    document: Document,
    history: Option<String>,
}

impl Transfer {
    /// The content of `store`, which nothing may use any more.
    pub async fn read(store: &Configured, to: String) -> anyhow::Result<Transfer> {
        let (_, document) = store.load_document().await?.context("the store is empty")?;
        let history = store.load_history().await?.and_then(|bytes| String::from_utf8(bytes).ok());
        Ok(Transfer { id: rand::random(), to, document, history })
    }

    /// Reads and saves it.
    pub async fn prepare(store: &Configured, folder: &Path, to: String) -> anyhow::Result<()> {
        let transfer = Transfer::read(store, to).await?;
        let path = folder.join(FILE);
        replace_file(&path, &serde_json::to_vec(&transfer)?)
            .and_then(|()| sync(folder))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// The transfer that this host has begun. It is committed only if the store's file is gone.
    pub fn pending(folder: &Path) -> anyhow::Result<Option<Transfer>> {
        let path = folder.join(FILE);
        let read = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        read.map(Some).with_context(|| format!("cannot read {}", path.display()))
    }

    pub fn forget(folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(FILE);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            done => done
                .and_then(|()| sync(folder))
                .with_context(|| format!("cannot delete {}", path.display())),
        }
    }

    /// Sends the transfer repeatedly, until the future is dropped.
    pub async fn send(&self, identity: &Identity) {
        let mut logged = None;
        loop {
            let sending = async {
                let connection =
                    wire::connect(&self.to, identity, PeerRole::Coordinator, SENT_WITHIN).await?;
                let (sender, receiver) = connection.split();
                let mut sender = sender.with_deadline(SENT_WITHIN);
                sender.send_json(STORE, self).await.map(|()| (sender, receiver))
            };
            let open = Box::pin(sending).await;
            let error = open.as_ref().err().map(|error| causes(error));
            if error.is_some() && error != logged {
                tracing::info!(
                    to = self.to,
                    error,
                    "cannot send the store yet; no coordinator leads until it arrives"
                );
            }
            logged = error;
            sleep(SEND_EVERY).await;
            drop(open);
        }
    }

    /// Installs the content as the embedded store of a host that has none. `false` if it was installed before.
    pub async fn install(&self, folder: &Path) -> anyhow::Result<bool> {
        let received = folder.join(format!("received-{:016x}", self.id));
        if !received.exists() {
            let incoming = folder.join(INCOMING);
            if incoming.exists() {
                fs::remove_dir_all(&incoming)?;
            }
            let store = Configured::Embedded(EmbeddedStore::open(&incoming)?);
            store.save_document(None, &self.document).await?;
            if let Some(history) = &self.history {
                store.save_history(history.clone().into_bytes()).await?;
            }
            drop(store);
            sync(&incoming)?;
            fs::rename(incoming, &received)?;
            sync(folder)?;
        }
        if !received.join(EMBEDDED_FILE).exists() {
            return Ok(false);
        }
        let mut names = fs::read_dir(&received)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<std::io::Result<Vec<_>>>()?;
        names.sort_by_key(|name| name == EMBEDDED_FILE);
        for name in names {
            fs::rename(received.join(&name), folder.join(&name))?;
        }
        sync(folder).and_then(|()| sync(&received))?;
        Ok(true)
    }
}

pub(super) fn sync(directory: &Path) -> std::io::Result<()> {
    fs::File::open(directory)?.sync_all()
}
