//! The user-level locks by which any router finds the server connections of a session. [pure]

use plimsoll_mysql::server::router_lock::{id_byte, read_id_byte};
use ring::digest::{SHA256, digest};

use super::literal::number;

/// Held by every connection of the session with this greeting id.
pub fn session(id: u32) -> String {
    format!("plimsoll.session.{id}")
}

/// Held instead of [`session`] if another connection has that, as when two routers have drawn one id.
pub fn duplicate(id: u32) -> String {
    format!("plimsoll.duplicate.{id}")
}

/// Tells router users apart that share an account.
pub fn owner(id: u32, user: &str) -> String {
    format!("plimsoll.owner.{id}.{:x}", tag(user.as_bytes()))
}

/// The query for the [`id_byte`] locks of a thread. Each column is one more than the byte, or 0 without a lock.
pub fn session_of_thread(thread: u32) -> String {
    format!("SELECT {} LIMIT 1", [0, 1, 2, 3].map(|index| read_id_byte(thread, index)).join(","))
}

/// The greeting id in the row of [`session_of_thread`].
pub fn read_session(row: &[Option<Vec<u8>>]) -> Option<u32> {
    let byte = |value: &Option<Vec<u8>>| number(value.as_deref()?)?.checked_sub(1)?.try_into().ok();
    let bytes: Vec<u8> = row.iter().map(byte).collect::<Option<_>>()?;
    bytes.try_into().ok().map(u32::from_be_bytes)
}

/// Held by every connection of the session to which `CONNECTION_ID()` has returned this. The client may keep
/// that id when the source changes.
pub fn learned(thread: u32) -> String {
    format!("plimsoll.learned.{thread}")
}

/// Held briefly by the router that kills this connection, to signal that its session must end.
pub fn killed(thread: u32) -> String {
    format!("plimsoll.killed.{thread}")
}

/// MySQL limits the name of a lock to 64 characters.
pub fn tag(text: &[u8]) -> u64 {
    digest(&SHA256, text).as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The ids that one connection holds the locks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Markers {
    pub id: Option<u32>,
    /// Its own thread id, if it is the source connection.
    pub source_thread: Option<u32>,
    pub learned: Option<u32>,
}

impl Markers {
    /// The statement that takes these locks on a connection that has none.
    pub fn statement(&self, user: &str) -> String {
        format!("DO {}", Markers::default().change_to(self, user))
    }

    fn locks(&self, user: &str) -> Vec<String> {
        let Some(id) = self.id else { return Vec::new() };
        let mut names = vec![session(id), owner(id, user)];
        names.extend(self.learned.map(learned));
        if let Some(thread) = self.source_thread {
            let bytes = id.to_be_bytes().into_iter().enumerate();
            names.extend(bytes.map(|(index, value)| id_byte(thread, index, value)));
        }
        names
    }

    /// One expression that leads from these locks to the `wanted` ones.
    pub fn change_to(&self, wanted: &Markers, user: &str) -> String {
        let (mut held, names) = (self.locks(user), wanted.locks(user));
        held.extend(self.id.filter(|_| wanted.id.is_none()).map(duplicate));
        let release = |name| format!("RELEASE_LOCK('{name}')");
        let take = |name: &String| match wanted.id {
            // The session's previous connection may still be closing.
            Some(id) if *name == session(id) => {
                format!("GET_LOCK('{name}', 1) OR GET_LOCK('{}', 0)", duplicate(id))
            }
            _ => format!("GET_LOCK('{name}', 0)"),
        };
        let released = held.iter().filter(|name| !names.contains(name)).map(release);
        let taken = names.iter().filter(|name| !held.contains(name)).map(take);
        format!("CONCAT_WS('', {})", released.chain(taken).collect::<Vec<_>>().join(", "))
    }
}
