//! Keeps the markers of a session's server connections up to date.

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::Command;

use crate::fleet::Target;
use crate::mysql::backend::Backend;
use crate::mysql::backend::markers::Markers;
use crate::mysql::session::Session;
use crate::mysql::session::context::CommandContext;
use crate::statement::{Destination, Facts, classify};

/// Only so much of a statement is searched for function names.
const SEARCHED: usize = 4096;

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
    pub async fn mark_again(&mut self, target: &Target, verb: &str) -> Result<(), protocol::Error> {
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
    pub async fn unmark(&mut self, target: &Target) -> Result<(), protocol::Error> {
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
    classify(sql, facts).is_ok_and(|verdict| verdict.destination == Destination::Last)
}
