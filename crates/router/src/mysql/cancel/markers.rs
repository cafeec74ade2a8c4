//! The user-level locks by which any router finds the server connections of a session.

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::router_lock::{id_byte, read_id_byte};
use ring::digest::{SHA256, digest};

use super::activity::Running;
use crate::fleet::Target;
use crate::mysql::backend::Backend;
use crate::mysql::routing::places::CommandContext;
use crate::mysql::session::Session;
use crate::mysql::session::literal::number;
use crate::statement::{Destination, Facts, classify};

/// Only so much of a statement is searched for function names.
const SEARCHED: usize = 4096;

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

/// The ids that a session is known by.
#[derive(Debug)]
pub struct SessionIds {
    /// The greeting's.
    id: u32,
    source: Option<Running>,
    learned: Option<u32>,
}

impl SessionIds {
    /// For a session that has no connection yet.
    pub fn new(id: u32) -> SessionIds {
        SessionIds { id, source: None, learned: None }
    }

    /// The locks that one of the session's connections is to hold.
    pub fn markers_for(&self, backend: &Backend) -> Markers {
        let thread = backend.greeting.session;
        let is_source = |(at, id): &Running| *id == thread && *at == backend.target;
        let source_thread = self.source.as_ref().is_some_and(is_source).then_some(thread);
        Markers { id: Some(self.id), source_thread, learned: self.learned }
    }
}

/// The ids that one connection holds the locks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Markers {
    id: Option<u32>,
    /// Its own thread id, if it is the source connection.
    source_thread: Option<u32>,
    learned: Option<u32>,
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
    fn change_to(&self, wanted: &Markers, user: &str) -> String {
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

fn mentions(sql: &[u8], name: &[u8]) -> bool {
    sql.windows(name.len()).take(SEARCHED).any(|word| word.eq_ignore_ascii_case(name))
}

fn concerns_markers(sql: &[u8], facts: &Facts) -> bool {
    sql[..sql.len().min(SEARCHED)].contains(&b'(')
        && (learns_id(sql, facts) || releases(sql, facts))
}

fn learns_id(sql: &[u8], _: &Facts) -> bool {
    mentions(sql, b"CONNECTION_ID")
}

fn releases(sql: &[u8], _: &Facts) -> bool {
    mentions(sql, b"RELEASE_ALL_LOCKS")
}

fn reads_diagnostics(sql: &[u8], facts: &Facts) -> bool {
    classify(sql, facts).is_ok_and(|verdict| verdict.place == Destination::Last)
}

impl Session {
    /// Brings a connection's markers up to date before it runs a command. For `RELEASE_ALL_LOCKS()`, which would
    /// count them, they are released instead, and the result is the verb for [`Session::mark_again`].
    pub(super) async fn mark(
        &mut self,
        target: &Target,
        command: &Command,
        context: &CommandContext,
    ) -> Result<Option<&'static str>, protocol::Error> {
        self.forget_ended_thread();
        let at_source = self.source_connection.as_ref().is_some_and(|(source, _)| source == target);
        let thread = self.backend(target).filter(|_| at_source).map(|b| b.greeting.session);
        if let Some(thread) = thread {
            let concerned = self.sql(command, context, concerns_markers) == Some(true);
            let learns = concerned && self.sql(command, context, learns_id) == Some(true);
            self.uses_source_thread(target, thread, learns);
            if concerned && self.sql(command, context, releases) == Some(true) {
                self.unmark(target).await?;
                // The client's next statement finds the same ROW_COUNT() as without the router.
                let selects = self.sql(command, context, |sql, _| mentions(sql, b"SELECT"));
                return Ok(Some(if selects == Some(true) { "SELECT" } else { "DO" }));
            }
        }
        let ids = &self.client.ids;
        let marked = |b: &Backend| b.target == *target && b.markers == ids.markers_for(b);
        // A statement of the router's would replace the diagnostics that the client asks for.
        if self.backends.iter().any(marked)
            || self.sql(command, context, reads_diagnostics) == Some(true)
        {
            return Ok(None);
        }
        self.mark_again(target, "DO").await.map(|()| None)
    }

    /// After a restart the server gives the same thread id to another client.
    pub(super) fn forget_ended_thread(&mut self) {
        let ids = &mut self.client.ids;
        let Some((source, thread)) = &ids.source else { return };
        if !self.backends.iter().any(|b| b.greeting.session == *thread && b.target == *source) {
            ids.source = None;
            self.client.activity.known_as(None, ids.learned);
        }
    }

    fn uses_source_thread(&mut self, target: &Target, thread: u32, learns: bool) {
        let ids = &mut self.client.ids;
        let known = ids.source.as_ref().is_some_and(|(at, id)| *id == thread && at == target);
        if known && !learns {
            return;
        }
        ids.source = Some((target.clone(), thread));
        ids.learned = learns.then_some(thread).or(ids.learned);
        self.client.activity.known_as(ids.source.clone(), ids.learned);
        self.shared.sessions.saw_source_thread(thread);
    }

    /// Takes the markers that a connection lacks, with a statement that starts with `verb`.
    pub(in crate::mysql) async fn mark_again(
        &mut self,
        target: &Target,
        verb: &str,
    ) -> Result<(), protocol::Error> {
        let Some(backend) = self.backends.iter().find(|b| b.target == *target) else {
            return Ok(());
        };
        let wanted = self.client.ids.markers_for(backend);
        if backend.markers != wanted {
            return Box::pin(self.change_markers(target, wanted, verb)).await;
        }
        Ok(())
    }

    /// Releases a connection's markers.
    pub(in crate::mysql) async fn unmark(
        &mut self,
        target: &Target,
    ) -> Result<(), protocol::Error> {
        Box::pin(self.change_markers(target, Markers::default(), "DO")).await
    }

    async fn change_markers(
        &mut self,
        target: &Target,
        wanted: Markers,
        verb: &str,
    ) -> Result<(), protocol::Error> {
        let (attributes, user) = (self.client.has_attributes(), self.client.user.clone());
        let shared = self.shared.clone();
        let is_source = self.source_connection.as_ref().is_some_and(|(source, _)| source == target);
        let Some(backend) = self.backend(target).filter(|b| b.markers != wanted) else {
            return Ok(());
        };
        let sql = format!("{verb} {}", backend.markers.change_to(&wanted, &user.name));
        backend.markers = wanted;
        let answer = tokio::select! {
            answer = backend.select(&sql, attributes) => answer,
            () = shared.fleet.replaced(target), if is_source => {
                Err(protocol::Error::Closed { during: "marking the connection" })
            }
        };
        match answer {
            // Without markers the session still works, and its own router can kill it.
            Ok(_) | Err(protocol::Error::Server { .. }) => Ok(()),
            Err(lost) => {
                self.forget(target);
                Err(lost)
            }
        }
    }
}
