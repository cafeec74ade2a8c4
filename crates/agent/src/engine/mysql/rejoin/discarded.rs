//! Remembers the transactions that this member's server had and the cluster discarded (I24).
//!
//! Native replicas and CDC tools get a transaction before the quorum does, so they may still hold one. Its GTID must
//! never name another transaction, and an alarm names those readers until an operator has checked them. A source
//! cannot see what a reader holds. The record is in `data_dir`, so it outlives a rebuild of the server.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_mysql::binlog::GtidState;
use plimsoll_node::Error;
use plimsoll_node::blocking::blocking;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wall_clock::Time;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use wal::Disk;

use crate::error;
use crate::state::{Shared, Topic};

const FILE: &str = "discarded-gtids.json";
/// Readers and tails that are remembered and named (I14).
const NAMED: usize = 256;
/// A reader that connected just before a crash was never seen. It has this long to connect again.
const WATCHED: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    gtids: GtidState,
    /// Recent readers of the server's binlog.
    readers: BTreeSet<String>,
    /// `readers` was not empty when the server was last the source, or it had an account for one.
    had_readers: bool,
    /// The latest tail. One that is held is found again at each start.
    last_tail: String,
    /// The tails that `suspects` may hold.
    tails: BTreeSet<String>,
    suspects: BTreeSet<String>,
    /// Until this time, in microseconds since 1970, any reader may hold `last_tail`.
    watch_until: i64,
}

impl Stored {
    fn is_watching(&self) -> bool {
        Time::now().micros() < self.watch_until
    }

    fn suspect(&mut self, readers: BTreeSet<String>) {
        if !readers.is_empty() {
            self.suspects.extend(readers);
            self.tails.insert(self.last_tail.clone());
        }
    }
}

/// Clones share the record.
#[derive(Clone)]
pub(crate) struct Discarded {
    path: PathBuf,
    shared: Shared,
    stored: Arc<Mutex<Stored>>,
}

impl Discarded {
    pub fn new(data_dir: &Path, shared: Shared) -> Discarded {
        Discarded { path: data_dir.join(FILE), shared, stored: Arc::default() }
    }

    /// At the agent's start.
    pub async fn load(&self) -> anyhow::Result<()> {
        let Some(json) = Disk::system().read(&self.path)? else { return Ok(()) };
        let mut stored = self.stored.lock().await;
        *stored = serde_json::from_slice(&json).with_context(|| {
            format!("cannot read {:?}; delete it, and see `plimsoll explain PLM270`", self.path)
        })?;
        self.announce(&stored);
        Ok(())
    }

    pub async fn gtids(&self) -> GtidState {
        self.stored.lock().await.gtids.clone()
    }

    pub async fn readers(&self) -> BTreeSet<String> {
        self.stored.lock().await.readers.clone()
    }

    pub async fn set_readers(
        &self,
        readers: BTreeSet<String>,
        as_source: bool,
    ) -> Result<(), Error> {
        self.change(|stored| {
            if as_source {
                stored.had_readers = !readers.is_empty();
            }
            stored.readers = readers.into_iter().take(NAMED).collect();
        })
        .await
    }

    /// A former source has an account for a reader, which may connect too briefly to be seen.
    pub async fn assume_reader(&self) -> Result<(), Error> {
        self.change(|stored| stored.had_readers = true).await
    }

    /// Before the server loses `gtids`. `tail` describes them for the alarm. `as_source`: the server wrote them as the source.
    pub async fn add(
        &self,
        gtids: &GtidState,
        tail: Option<String>,
        as_source: bool,
    ) -> Result<(), Error> {
        self.change(|stored| {
            stored.gtids.merge(gtids);
            if let Some(tail) = tail.filter(|tail| stored.last_tail != *tail) {
                stored.last_tail = tail;
                stored.suspect(stored.readers.clone());
                if as_source {
                    stored.watch_until = Time::now().micros() + WATCHED.as_micros() as i64;
                }
            }
        })
        .await
    }

    /// Whether a reader that appears now may hold the latest tail.
    pub async fn is_watching(&self) -> bool {
        self.stored.lock().await.is_watching()
    }

    /// Adds `readers` to the alarm, unless it is too late for them to hold the latest tail.
    pub async fn suspect(&self, readers: BTreeSet<String>) -> Result<(), Error> {
        self.change(|stored| {
            if stored.is_watching() {
                stored.suspect(readers);
            }
        })
        .await
    }

    /// Ends the alarm. Returns the readers that it named.
    pub async fn readers_checked(&self) -> Result<BTreeSet<String>, Error> {
        self.change(|stored| {
            stored.tails.clear();
            stored.watch_until = 0;
            std::mem::take(&mut stored.suspects)
        })
        .await
    }

    /// Durable on return.
    async fn change<T>(&self, change: impl FnOnce(&mut Stored) -> T) -> Result<T, Error> {
        let mut stored = self.stored.lock().await;
        let mut new = stored.clone();
        let result = change(&mut new);
        if new != *stored {
            let (path, json) = (self.path.clone(), serde_json::to_vec(&new).expect("plain data"));
            let written = blocking(move || Disk::system().replace(&path, &json)).await;
            let written = written.map_err(|_| Error::task_failed())?;
            written.map_err(|error| error::state_file(std::io::Error::other(error)))?;
            *stored = new;
            self.announce(&stored);
        }
        Ok(result)
    }

    fn announce(&self, stored: &Stored) {
        let alarm = (!stored.suspects.is_empty()).then(|| {
            let text = format!(
                "these binlog readers may hold transactions that the cluster does not have: {}. Check \
                 them for {}, then run `plimsoll rejoin --replica {} --readers-checked`",
                list(&stored.suspects),
                list(&stored.tails),
                self.shared.now().name
            );
            Coded::new(Code::READER_AHEAD, text)
        });
        self.shared.alarm(Topic::Discarded, alarm);
        self.shared.change(|state| state.had_readers = stored.had_readers);
    }
}

/// For an alarm.
pub(crate) fn list(names: &BTreeSet<String>) -> String {
    let first = names.iter().take(NAMED).map(|name| format!("{name:.200}"));
    let more = (names.len() > NAMED).then(|| format!("and {} more", names.len() - NAMED));
    first.chain(more).collect::<Vec<_>>().join(", ")
}
