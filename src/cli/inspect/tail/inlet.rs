//! The queue through which one cluster's lines enter a merged feed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;

use plimsoll_node::cut::parse_timestamp;
use serde_json::json;
use wal::Timestamp;

use super::head::Head;
use super::merge::{Content, Item};
use super::sink::Sink;
use crate::cli::progress::Progress;

/// Some lines, or why there are no more.
pub(super) type Batch = anyhow::Result<Vec<Item>>;

/// State shared by a cluster's threads and the merge.
#[derive(Default)]
pub(super) struct Shared {
    /// The timestamp of its latest line.
    pub received: AtomicU64,
    /// The timestamp of the latest change in any cluster.
    pub wanted: Arc<AtomicU64>,
    /// How far the merge has printed its lines.
    pub printed: Progress,
}

impl Shared {
    /// Whether another cluster's transaction waits for this one.
    pub fn is_behind(&self) -> bool {
        self.received.load(Ordering::Relaxed) < self.wanted.load(Ordering::Relaxed)
    }
}

/// Where the follower puts its lines.
pub(super) struct Inlet {
    /// `{"cluster":"NAME",`
    opening: Vec<u8>,
    lines: SyncSender<Batch>,
    shared: Arc<Shared>,
    last_xa: Option<Timestamp>,
    batch: Vec<Item>,
}

impl Inlet {
    pub fn new(label: &str, lines: SyncSender<Batch>, shared: Arc<Shared>) -> Inlet {
        let opening = format!("{{\"cluster\":{},", json!(label)).into_bytes();
        Inlet { opening, lines, shared, last_xa: None, batch: Vec::new() }
    }

    /// Drops the lines that a new connection repeats. The follower has already dropped repeated changes.
    fn add(&mut self, item: Item) {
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
}

impl Sink for Inlet {
    fn write(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        let timestamp = head.timestamp.and_then(parse_timestamp);
        let timestamp = timestamp.ok_or_else(|| io::Error::other("a line has no timestamp"))?;
        let content = match head.op {
            Some("progress") => Content::Progress,
            Some("xa") => Content::Xa(serde_json::from_slice(line)?),
            _ => Content::Change([&self.opening, line.strip_prefix(b"{").unwrap_or(line)].concat()),
        };
        self.add(Item { timestamp, end: head.end().map(str::to_owned), content });
        Ok(())
    }

    /// Passes the lines to the merge, which acknowledges them.
    fn flush(&mut self) -> io::Result<Option<String>> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() || self.lines.send(Ok(batch)).is_ok() {
            return Ok(None);
        }
        Err(io::ErrorKind::BrokenPipe.into())
    }
}
