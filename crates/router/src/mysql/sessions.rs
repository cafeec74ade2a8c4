//! Who is connected: the router's own connection ids, and what KILL needs of each.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;

use super::error::Error;
use crate::fleet::Target;

/// What a session runs now: at which server, under which of its connection ids.
pub type Running = (Target, u32);

/// One session.
#[derive(Debug)]
struct Entry {
    user: String,
    end: CancellationToken,
    running: Option<Running>,
}

/// All of a router.
#[derive(Debug, Default)]
pub struct Sessions(Mutex<(u32, HashMap<u32, Entry>)>);

/// A session's place, until it is dropped.
#[derive(Debug)]
pub struct Seat<'a> {
    sessions: &'a Sessions,
    pub id: u32,
    /// Cancelled when somebody kills it.
    pub end: CancellationToken,
}

/// Ids of the servers' own sessions are below: whoever asks `CONNECTION_ID()` and gives that to KILL does
/// not meet somebody else's.
const FIRST: u32 = 1 << 31;

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, (u32, HashMap<u32, Entry>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A place for somebody who has not said who he is; `None` if `limit` are there.
    pub fn enter(&self, limit: usize) -> Option<Seat<'_>> {
        let mut all = self.lock();
        if all.1.len() >= limit {
            return None;
        }
        let id = loop {
            all.0 = all.0.wrapping_add(1);
            let id = all.0 | FIRST;
            if !all.1.contains_key(&id) {
                break id;
            }
        };
        let end = CancellationToken::new();
        let entry = Entry { user: String::new(), end: end.clone(), running: None };
        all.1.insert(id, entry);
        Some(Seat { sessions: self, id, end })
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.lock().1.len()
    }

    /// Whether an id can be one of ours.
    pub fn is_own(id: u64) -> bool {
        id >= u64::from(FIRST)
    }

    /// He is this user.
    pub fn is(&self, id: u32, user: &str) {
        if let Some(entry) = self.lock().1.get_mut(&id) {
            user.clone_into(&mut entry.user);
        }
    }

    /// What a session runs now.
    pub fn runs(&self, id: u32, running: Option<Running>) {
        if let Some(entry) = self.lock().1.get_mut(&id) {
            entry.running = running;
        }
    }

    /// Ends a session, or only what it runs; gives what is to be killed at a server.
    ///
    /// # Errors
    /// [`Error::NoSuchSession`], [`Error::NotOwner`].
    pub fn kill(&self, id: u64, by: &str, query: bool) -> Result<Option<Running>, Error> {
        let all = self.lock();
        let entry = u32::try_from(id).ok().and_then(|id| all.1.get(&id));
        let entry = entry.ok_or(Error::NoSuchSession { id })?;
        if entry.user != by {
            return Err(Error::NotOwner { id });
        }
        if !query {
            entry.end.cancel();
        }
        Ok(entry.running.clone())
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.sessions.lock().1.remove(&self.id);
    }
}
