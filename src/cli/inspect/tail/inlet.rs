//! The queue through which one cluster's lines enter a merged feed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::json;
use wal::Timestamp;

use super::merge::{Content, Item};

/// Some lines, or why there are no more.
pub(super) type Batch = anyhow::Result<Vec<Item>>;

/// State shared by a cluster's threads and the merge.
#[derive(Default)]
pub(super) struct Shared {
    /// The timestamp of its latest line.
    pub received: AtomicU64,
    /// The timestamp of the latest change in any cluster.
    pub wanted: Arc<AtomicU64>,
    pub owed: Mutex<Option<String>>,
}

impl Shared {
    /// Whether another cluster's transaction waits for this one.
    pub fn is_behind(&self) -> bool {
        self.received.load(Ordering::Relaxed) < self.wanted.load(Ordering::Relaxed)
    }

    /// Has `token` acknowledged in the background.
    pub fn acknowledge(&self, token: String) {
        *self.owed.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }
}

/// Where the follower puts its lines.
pub(super) struct Inlet {
    pub label: String,
    /// `{"cluster":"NAME",`
    opening: Vec<u8>,
    lines: SyncSender<Batch>,
    shared: Arc<Shared>,
    last_xa: Option<Timestamp>,
    batch: Vec<Item>,
}

impl Inlet {
    pub fn new(label: String, lines: SyncSender<Batch>, shared: Arc<Shared>) -> Inlet {
        let opening = format!("{{\"cluster\":{},", json!(label)).into_bytes();
        Inlet { label, opening, lines, shared, last_xa: None, batch: Vec::new() }
    }

    /// A JSON line with the cluster's name in it.
    pub fn labeled(&self, line: &[u8]) -> Vec<u8> {
        [&self.opening, line.strip_prefix(b"{").unwrap_or(line)].concat()
    }

    /// Drops the lines that a new connection repeats. The follower has already dropped repeated changes.
    pub fn add(&mut self, item: Item) {
        let (bits, received) =
            (item.timestamp.bits(), self.shared.received.load(Ordering::Relaxed));
        match item.content {
            Content::Progress if bits < received => return,
            Content::Xa(_) if bits < received || Some(item.timestamp) <= self.last_xa => {
                return;
            }
            Content::Xa(_) => self.last_xa = Some(item.timestamp),
            Content::Progress | Content::Change(_) => {}
        }
        self.shared.received.store(bits, Ordering::Relaxed);
        if !matches!(item.content, Content::Progress) {
            self.shared.wanted.fetch_max(bits, Ordering::Relaxed);
        }
        self.batch.push(item);
    }

    /// Passes the lines to the merge.
    pub fn flush(&mut self) -> std::io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() || self.lines.send(Ok(batch)).is_ok() {
            return Ok(());
        }
        Err(std::io::ErrorKind::BrokenPipe.into())
    }
}
