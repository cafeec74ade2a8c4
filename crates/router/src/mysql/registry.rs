//! The registry of connected sessions: the router's own connection ids, and what KILL needs of each.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio_util::sync::CancellationToken;

use super::activity::{Activity, Running};
use super::error::Error;
use crate::mutex::lock;

#[derive(Debug, Clone, Default)]
pub(super) struct Entry {
    pub id: u32,
    pub user: String,
    pub end: CancellationToken,
    pub activity: Arc<Activity>,
}

/// All sessions of a router.
#[derive(Debug, Default)]
pub struct Sessions {
    entries: Mutex<HashMap<u32, Entry>>,
    /// A thread id that the source has given out lately.
    source_thread: AtomicU32,
}

/// A session's slot, freed on drop.
#[derive(Debug)]
pub struct SessionSlot<'a> {
    sessions: &'a Sessions,
    pub id: u32,
    /// Cancelled when the session is killed.
    pub end: CancellationToken,
    pub(super) activity: Arc<Activity>,
}

/// The router's ids start here. Only a server that has had two billion connections gives out such an id.
const FIRST: u32 = 1 << 31;

/// An id with 30 random bits, because routers do not know one another's ids. It is at least 2^29 connections
/// before and after the source's current thread ids.
fn draw(source_thread: u32, random: u32) -> u32 {
    source_thread.wrapping_add((1 << 29) + (random >> 2)) | FIRST
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, HashMap<u32, Entry>> {
        lock(&self.entries)
    }

    /// A slot for a client that has not logged in yet. `None` if `limit` is reached.
    pub fn enter(&self, limit: usize) -> Option<SessionSlot<'_>> {
        let mut all = self.lock();
        if all.len() >= limit {
            return None;
        }
        let id = loop {
            let id = draw(self.source_thread.load(Ordering::Relaxed), rand::random());
            if !all.contains_key(&id) {
                break id;
            }
        };
        let Entry { end, activity, .. } =
            all.entry(id).or_insert(Entry { id, ..Entry::default() }).clone();
        Some(SessionSlot { sessions: self, id, end, activity })
    }

    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Whether an id can be one of ours.
    pub fn is_own(id: u64) -> bool {
        id >= u64::from(FIRST)
    }

    /// Records a session's user.
    pub fn is(&self, id: u32, user: &str) {
        if let Some(entry) = self.lock().get_mut(&id) {
            user.clone_into(&mut entry.user);
        }
    }

    /// Records where a session's command is running.
    pub fn runs(&self, id: u32, running: Option<Running>) {
        if let Some(entry) = self.lock().get(&id) {
            entry.activity.runs(running);
        }
    }

    /// Ends a session, or only its command. Returns the thread to kill at a server.
    pub fn kill(&self, id: u64, by: &str, query: bool) -> Result<Option<Running>, Error> {
        let entry = u32::try_from(id).ok().and_then(|id| self.get(id));
        let entry = entry.ok_or(Error::NoSuchSession { id })?;
        if entry.user != by {
            return Err(Error::NotOwner { id });
        }
        Ok(entry.kill(query))
    }

    pub(super) fn get(&self, id: u32) -> Option<Entry> {
        self.lock().get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Entry> {
        self.lock().values().cloned().collect()
    }

    /// The sessions of a user that pass a test.
    pub(super) fn find(&self, user: &str, test: impl Fn(&Activity) -> bool) -> Vec<Entry> {
        let all = self.lock();
        all.values().filter(|entry| entry.user == user && test(&entry.activity)).cloned().collect()
    }

    pub(super) fn saw_source_thread(&self, thread: u32) {
        self.source_thread.store(thread, Ordering::Relaxed);
    }
}

impl Entry {
    /// Ends the session, or only its command; returns what is to be killed at a server.
    pub fn kill(&self, query: bool) -> Option<Running> {
        let running = self.activity.cancel();
        if !query {
            self.end.cancel();
        }
        running
    }
}

impl Drop for SessionSlot<'_> {
    fn drop(&mut self) {
        self.sessions.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_far_from_the_sources() {
        for thread in [7, FIRST - 1, FIRST + 7, u32::MAX] {
            for random in [0, 1 << 31, u32::MAX] {
                let id = draw(thread, random);
                let distance = id.wrapping_sub(thread).min(thread.wrapping_sub(id));
                assert!(Sessions::is_own(id.into()) && distance >= 1 << 29, "{thread} {id}");
            }
        }
    }
}
