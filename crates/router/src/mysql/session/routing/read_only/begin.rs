//! Begins a read-only transaction on a replica that is fresh enough.

use plimsoll_mysql::protocol::server::command::Command;

use super::Open;
use super::source::{ROLLBACK, set_isolation};
use crate::defaults::ISOLATION;
use crate::level::ReadOptions;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::mysql::session::connections::is_outage;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::{Session, Stopped};
use crate::statement::Transaction;
use crate::statement::read_only::{Characteristics, Isolation, Usage};

impl Session {
    /// Runs the statement on a replica if it begins a read-only transaction.
    pub(super) async fn begin_read_only(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        usage: Usage,
        options: &ReadOptions,
    ) -> Result<Option<Outcome>, Stopped> {
        // `None` if the source connection has characteristics for the next transaction that are not known here.
        let known = self.read_only.next.take();
        let next = if self.next_at_source { known } else { Some(Characteristics::default()) };
        let Some(next) = next.filter(|_| self.facts.transaction == Transaction::None) else {
            return Ok(None);
        };
        let own = match usage {
            Usage::Next(more) if !more.snapshot => {
                self.read_only.next = Some(more.or(next));
                return Ok(None);
            }
            Usage::Begin(own) => own,
            Usage::Read { tables: true } if !self.facts.autocommit => Characteristics::default(),
            _ => return Ok(None),
        };
        let all = own.or(next).or(self.session_characteristics());
        // SERIALIZABLE takes row locks, which would block the applier.
        let by_default =
            self.state.initial().and_then(|all| all.get(ISOLATION)) == Some("SERIALIZABLE");
        let serializable =
            all.isolation.map_or(by_default, |level| level == Isolation::Serializable);
        let suits = all.read_only == Some(true) && !serializable;
        let allowed =
            self.shared.config.transactions_on_replicas && !self.read_only.avoids_replicas;
        if !suits || !allowed || self.is_pinned().await {
            return Ok(None);
        }
        if !self.open_at_replica(next.isolation, all.isolation, options).await? {
            return Ok(None);
        }
        if matches!(usage, Usage::Read { .. })
            && let Some(replica) = self.read_only.open.as_ref().map(|open| open.replica.clone())
            && self.hidden_by_views(&replica, command, context).await.is_some()
        {
            self.end_read_only(false).await;
            return Ok(None);
        }
        match self.at_replica(command, context, usage, options).await {
            Ok(Ok(outcome)) => {
                // The source connection must not apply SET TRANSACTION to a later transaction.
                if std::mem::take(&mut self.next_at_source)
                    && let Some((_, source)) = self.source_connection
                {
                    self.run_quietly(source, &[ROLLBACK.into()]).await;
                }
                Ok(Some(outcome))
            }
            Ok(Err(next)) => {
                let Some(Open { replica, .. }) = self.read_only.open.take() else {
                    return Ok(None);
                };
                self.forget(&replica);
                let lost = Error::RolledBack { server: replica.name.to_string() };
                if next.is_some() { Err(Stopped::WithError(lost, next)) } else { Ok(None) }
            }
            Err(stopped) => Err(stopped),
        }
    }

    /// Chooses a replica and prepares its connection. `false`: the transaction runs on the source.
    async fn open_at_replica(
        &mut self,
        next: Option<Isolation>,
        isolation: Option<Isolation>,
        options: &ReadOptions,
    ) -> Result<bool, Stopped> {
        let (fleet, mut deadline) = (self.shared.fleet.clone(), self.deadline(options));
        let killable = self.interruptible();
        let required = self.reads.requirement(options, &fleet, &mut deadline);
        let Some(required) = killable.wait(required).await?? else {
            return Ok(false);
        };
        let reading = killable.wait(fleet.route(&required, deadline)).await??;
        let Some(reading) = reading.filter(|reading| !reading.source) else { return Ok(false) };
        let replica = reading.target.clone();
        // The session may not have noticed yet that its source has become a replica.
        if self
            .source_connection
            .as_ref()
            .is_some_and(|(source_target, _)| *source_target == replica)
        {
            if self.next_at_source {
                return Ok(false);
            }
            self.leave_source().await?;
        }
        let connection = match self.connect(&replica, true).await {
            Ok(connection) => connection,
            Err(error) => {
                if is_outage(&error) {
                    reading.failed();
                }
                return Ok(false);
            }
        };
        if let Some(level) = next
            && !self.run_quietly(connection, &[set_isolation(level)]).await
        {
            return Ok(false);
        }
        self.read_only.open = Some(Open {
            replica,
            connection,
            options: options.clone(),
            isolation: next,
            repeatable: isolation.map(|level| level == Isolation::RepeatableRead),
            has_snapshot: false,
            snapshot_from: None,
            logs_savepoints: false,
            savepoints: Some(Vec::new()),
            at_source_too: false,
        });
        Ok(true)
    }
}
