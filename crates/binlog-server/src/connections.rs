//! The connections of a binlog port: their limit, their ids for KILL, and each reader's progress.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use wal::Lsn;

use crate::binlog::Position;
use crate::error::Error;

/// Connection ids start at a random point of this range, far from the servers' own and from other members'. Some
/// drivers read them as signed.
const IDS: std::ops::Range<u32> = 1 << 30..1 << 31;

/// What a reader has been sent.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    pub position: Position,
    /// The last record that the reader no longer needs.
    pub through: Option<Lsn>,
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub address: SocketAddr,
    /// `None` during the login.
    pub login: Option<Login>,
    /// The `server_id` of its dump.
    pub server_id: Option<u32>,
    pub progress: Option<Progress>,
    /// Ends the connection.
    pub killed: CancellationToken,
    /// Ends its dump with an error, because another reader has its `server_id`.
    replaced: CancellationToken,
}

#[derive(Debug, Clone)]
pub struct Login {
    pub user: String,
    /// The id of its connection at the local server.
    pub server_connection: u32,
}

#[derive(Debug)]
struct State {
    entries: BTreeMap<u32, Entry>,
    next_id: u32,
}

#[derive(Debug)]
pub struct Connections {
    state: Mutex<State>,
    limit: usize,
}

/// One connection's slot, released when it is dropped.
#[derive(Debug)]
pub struct Slot {
    all: Arc<Connections>,
    pub id: u32,
    pub address: SocketAddr,
    /// Our address, as the client has reached it.
    pub local: IpAddr,
    pub killed: CancellationToken,
    pub replaced: CancellationToken,
}

impl Connections {
    pub fn new(limit: usize) -> Arc<Connections> {
        let state = State { entries: BTreeMap::new(), next_id: rand::random_range(IDS) };
        Arc::new(Connections { state: Mutex::new(state), limit })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn enter(self: &Arc<Self>, address: SocketAddr, local: IpAddr) -> Result<Slot, Error> {
        let mut state = self.state();
        if state.entries.len() >= self.limit {
            return Err(Error::Full(self.limit));
        }
        let mut ids = (state.next_id..IDS.end).chain(IDS);
        let id = ids.find(|id| !state.entries.contains_key(id)).ok_or(Error::Full(self.limit))?;
        let (killed, replaced) = (CancellationToken::new(), CancellationToken::new());
        let entry = Entry {
            address,
            login: None,
            server_id: None,
            progress: None,
            killed: killed.clone(),
            replaced: replaced.clone(),
        };
        state.entries.insert(id, entry);
        state.next_id = id + 1;
        Ok(Slot { all: self.clone(), id, address, local, killed, replaced })
    }

    /// A connection of this user.
    pub fn find(&self, id: u64, user: &str) -> Result<Entry, Error> {
        let entry = u32::try_from(id).ok().and_then(|id| self.state().entries.get(&id).cloned());
        let is_own = |entry: &Entry| entry.login.as_ref().is_some_and(|login| login.user == user);
        entry.filter(is_own).ok_or(Error::NoSuchSession(id))
    }

    pub fn entries(&self) -> Vec<Entry> {
        self.state().entries.values().cloned().collect()
    }
}

impl Slot {
    fn change(&self, change: impl FnOnce(&mut Entry)) {
        self.all.state().entries.get_mut(&self.id).map(change);
    }

    pub fn logged_in(&self, login: Login) {
        self.change(|entry| entry.login = Some(login));
    }

    /// Ends an earlier dump with this `server_id`, as a server does. Its reader has usually lost the connection.
    pub(crate) fn starts_dump(&self, server_id: u32) {
        let is_earlier = |entry: &&Entry| server_id != 0 && entry.server_id == Some(server_id);
        self.all
            .state()
            .entries
            .values()
            .filter(is_earlier)
            .for_each(|entry| entry.replaced.cancel());
        self.change(|entry| entry.server_id = Some(server_id));
    }

    pub fn advanced(&self, progress: Progress) {
        self.change(|entry| entry.progress = Some(progress));
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.all.state().entries.remove(&self.id);
    }
}
