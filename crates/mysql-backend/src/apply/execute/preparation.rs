//! The overrides that must be in place before a transaction with statements begins.
//!
//! They cannot wait for an error: by then the statement may have changed a non-transactional table or used up
//! AUTO_INCREMENT values. They are DDL, so they are made and reverted outside the transaction.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_node::cluster::ErrorClass;

use super::worker::Worker;
use crate::apply::Error;
use crate::apply::ddl::overrides::{self, Override};
use crate::apply::plan::changes::Changes;
use crate::apply::statements::definers::{self, Definer};
use crate::apply::statements::failed_load::FailedLoad;
use crate::apply::statements::programs::StoredPrograms;

/// What some transactions need.
#[derive(Debug, Default)]
pub struct Preparation {
    definers: Vec<Definer>,
    loads: Vec<FailedLoad>,
}

impl Preparation {
    /// `None` if they need nothing.
    pub async fn of(
        session: &mut Session,
        programs: &mut StoredPrograms,
        all: &[&Changes],
    ) -> Result<Option<Preparation>, Error> {
        let (mut needed, mut names) = (Preparation::default(), BTreeSet::new());
        for statements in all.iter().filter_map(|changes| changes.statements.as_ref()) {
            names.extend(programs.definers(session, statements).await?);
            needed.loads.extend(statements.failed_loads.iter().cloned());
        }
        for name in names {
            needed.definers.extend(Definer::restricted(session, &name).await?);
        }
        needed.definers.sort();
        needed.definers.dedup();
        Ok((!needed.definers.is_empty() || !needed.loads.is_empty()).then_some(needed))
    }

    /// The session has no open transaction and no binlog. [`overrides::revert`] must follow, also after an error.
    pub async fn enable(&self, session: &mut Session) -> Result<(), Error> {
        if session.flavor() == Flavor::Mysql {
            session.execute("SET gtid_next='AUTOMATIC'").await?;
        }
        Override::Objects.enable(session, "").await?;
        for (number, load) in self.loads.iter().enumerate() {
            load.add_trigger(session, number).await?;
        }
        if !self.definers.is_empty() {
            definers::bypass_read_only(session, &self.definers).await?;
        }
        Ok(())
    }
}

impl Worker<'_> {
    /// Enables the overrides that the transactions need. [`Worker::after_statements`] must follow.
    pub async fn before_statements(&mut self, all: &[&Changes]) -> Result<(), Error> {
        if all.iter().all(|changes| changes.statements.is_none()) {
            return Ok(());
        }
        let enabled = async {
            // An earlier attempt may have left some.
            self.after_statements(Ok(())).await?;
            let needed = Preparation::of(&mut self.session, &mut self.programs, all).await?;
            let Some(needed) = needed else { return Ok(()) };
            self.overriding = Some(self.parts.uninterrupted.lock().await);
            needed.enable(&mut self.session).await
        };
        Box::pin(enabled).await
    }

    /// Reverts the overrides, and passes on the outcome of the transactions.
    pub async fn after_statements(&mut self, done: Result<(), Error>) -> Result<(), Error> {
        if self.overriding.is_none() {
            return done;
        }
        if let Err(error) = &done {
            let lost =
                error.class() == ErrorClass::Reconnect && !matches!(error, Error::Joined { .. });
            // DDL would commit the half-done transaction. The next session reverts what this one cannot.
            if lost || self.abandon().await.is_err() {
                return done;
            }
        }
        let reverted = Box::pin(overrides::revert(&mut self.session)).await;
        if reverted.is_ok() {
            self.overriding = None;
        }
        done.and(reverted.map_err(Error::from))
    }
}
