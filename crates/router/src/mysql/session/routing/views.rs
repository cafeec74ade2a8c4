//! Keeps a read off a replica if a view in it depends on the session or on the server.

use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;

use crate::fleet::{Reading, Target};
use crate::level::ReadOptions;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::{Session, Stopped};
use crate::statement::cannot_write;
use crate::statement::views::Hidden;

impl Session {
    /// Why a plain read cannot simply be sent to the server that was chosen for it.
    pub async fn hidden_at(
        &mut self,
        reading: &Reading,
        command: &Command,
        context: &CommandContext,
    ) -> Option<Hidden> {
        if !reading.source {
            return self.hidden_by_views(&reading.target, command, context).await;
        }
        // A new source gets `LAST_INSERT_ID()` only when the session moves there.
        let has_moved = self
            .source_connection
            .as_ref()
            .is_some_and(|(source_target, _)| *source_target != reading.target);
        let may_ask = context.expected == Expected::Results && self.last_insert_id.is_some();
        (has_moved && may_ask && self.sql(command, context, cannot_write) == Some(false))
            .then_some(Hidden::UNKNOWN)
    }

    /// What the views in a read keep from running at `replica`, if anything.
    pub async fn hidden_by_views(
        &mut self,
        replica: &Target,
        command: &Command,
        context: &CommandContext,
    ) -> Option<Hidden> {
        if context.expected != Expected::Results {
            return None;
        }
        let views = self.shared.fleet.views(replica, self.facts.flavor).await;
        if views.as_ref().is_some_and(|views| views.is_empty())
            || self.sql(command, context, cannot_write) != Some(false)
        {
            return None;
        }
        let Some(views) = views else { return Some(Hidden::UNKNOWN) };
        self.sql(command, context, |sql, facts| views.named_in(sql, facts))?
    }

    /// Runs such a read at the source, as if it had the views' definitions in its text.
    pub async fn read_views_at_source(
        &mut self,
        hidden: Hidden,
        command: &mut Command,
        context: &CommandContext,
        options: &ReadOptions,
    ) -> Result<Outcome, Stopped> {
        let destination = hidden.destination();
        let changes = match context.statement {
            Some(_) => self.changes_of_execution(command, context, &destination)?,
            None => self.changes_of_query(command, &destination)?,
        };
        self.wait_fresh_at_source(&CommandContext { may_write: false, ..*context }, options)
            .await?;
        let outcome =
            self.route_to_source(command, &context.with_destination(&destination)).await?;
        self.record(changes, &outcome).await;
        Ok(outcome)
    }
}
