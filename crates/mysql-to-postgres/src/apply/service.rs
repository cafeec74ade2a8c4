//! The applier as a service: one session after another, until it is dropped or needs an operator.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::changes;
use plimsoll_mysql_backend::feed::{self, Committed};
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, MemberName, causes};
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::token::GivenUp;
use plimsoll_node::wire::Identity;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use wal::{LogReader, Lsn};

use super::replica::Replica;
use super::status::Status;
use crate::layout::Selection;
use crate::store::Position;
use crate::{Error, store};

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// During catch-up, a PostgreSQL transaction ends after the source's transaction that takes it over one of these.
const COMMIT_BYTES: usize = 4 << 20;
const COMMIT_AFTER: Duration = Duration::from_millis(250);
/// Stale tables that an alarm names.
const NAMED_MAX: usize = 3;

/// What the applier gets from its agent.
pub struct Inputs {
    pub config: PostgresConfig,
    pub member: MemberName,
    pub identity: Identity,
    pub log: LogReader,
    /// What may be applied (I4).
    pub visible: watch::Receiver<Option<Lsn>>,
    /// The name and member address of the agent to copy tables from.
    pub donor: Box<dyn Fn() -> Option<(MemberName, String)> + Send + Sync>,
    /// The donor's settings are the source's.
    pub donor_is_source: bool,
    /// Bytes of rows per second for a copy.
    pub max_rate: Option<u64>,
    /// The writes that forced failovers have lost, whose tokens are refused. `None` until the coordinator has answered.
    pub given_up: Box<dyn Fn() -> Option<Vec<GivenUp>> + Send + Sync>,
}

/// The applier of one PostgreSQL replica. It reads the log on the thread that polls it.
pub struct Applier {
    pub(super) inputs: Inputs,
    pub(super) status: watch::Sender<Status>,
    /// At the record after the session's position.
    reader: Option<Committed>,
    /// No copy starts earlier, so that repeated copies load the source for at most half of the time.
    next_copy: Instant,
    /// The last snapshot was older than the replica, which applies nothing until the donor has caught up with it.
    pub(super) awaits_donor: bool,
}

/// Whether the log lacks something that a new copy of all tables replaces.
fn is_gap(error: &Error) -> bool {
    matches!(
        error,
        Error::OtherHistory
            | Error::Log(
                feed::Error::Log(wal::Error::Gone { .. })
                    | feed::Error::NotPrepared { .. }
                    | feed::Error::NoBeginning { .. }
                    | feed::Error::Changes { source: changes::Error::Untellable { .. }, .. }
            )
    )
}

impl Applier {
    pub fn new(inputs: Inputs, status: watch::Sender<Status>) -> Applier {
        Applier { inputs, status, reader: None, next_copy: Instant::now(), awaits_donor: false }
    }

    /// Returns only if an operator must act. Dropping it at any point is safe.
    pub async fn run(mut self) -> Error {
        let (mut pause, mut gap) = (Backoff::new(PAUSE_MIN, PAUSE_MAX), None);
        loop {
            let before = self.status.borrow().needed;
            let Err(error) = Box::pin(self.session(&mut gap)).await;
            // A server that is held up by a lock still has what it had.
            if ![Code::POSTGRES_BLOCKED, Code::POSTGRES_VALUE].contains(&error.code()) {
                self.status.send_modify(|status| status.applied = None);
            }
            if is_gap(&error) {
                gap = Some(causes(&error));
            } else if error.class() == ErrorClass::Fatal {
                tracing::error!(code = %error.code(), %error, "the PostgreSQL replica has stopped");
                self.status.send_modify(|status| status.error = Some(error.coded()));
                return error;
            } else {
                self.report(&error);
            }
            if self.status.borrow().needed != before
                && !matches!(error, Error::Copy(_) | Error::Refused(_))
            {
                pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            }
            pause.wait().await;
        }
    }

    /// Shows an error that may pass, and logs it once.
    pub(super) fn report(&self, error: &Error) {
        let now = Some(error.coded());
        if self
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.error, now.clone()) != now)
        {
            tracing::warn!(code = %error.code(), %error, "the PostgreSQL replica is blocked");
        }
    }

    /// `gap`: why the log cannot be applied from the checkpoint on.
    async fn session(&mut self, gap: &mut Option<String>) -> Result<Infallible, Error> {
        let Inputs { config, member, log, .. } = &self.inputs;
        let session = Box::pin(store::open(config, member, log.cluster())).await?;
        self.status.send_modify(|status| {
            status.version = Some(session.version.clone());
            status.error.take_if(|error| error.code == Code::POSTGRES_UNAVAILABLE);
        });
        let mut replica = Box::new(Replica::load(session, Arc::new(Selection::new(config))).await?);
        self.reader = None;
        replica.drop_staging().await?;
        Box::pin(replica.reconfigure()).await?;
        if let Some(reason) = gap.as_deref() {
            tracing::warn!(code = %Code::POSTGRES_COPYING, table = "*", reason, "a table must be copied again");
            replica.position = None;
        }
        self.store(&mut replica).await?;
        *gap = None;
        loop {
            let visible = *self.inputs.visible.borrow_and_update();
            if let Some(visible) = visible.filter(|_| replica.is_complete || !self.awaits_donor) {
                self.apply_through(&mut replica, visible).await?;
            }
            if replica.is_complete || Instant::now() < self.next_copy {
                tokio::select! {
                    Ok(()) = self.inputs.visible.changed() => {}
                    // Heartbeats can cease, and the connection must still be watched.
                    () = sleep_until(if replica.is_complete { Instant::now() + COMMIT_AFTER } else { self.next_copy }) => {
                        replica.session.check_connection().await?;
                    }
                }
                continue;
            }
            let started = Instant::now();
            let copied = Box::pin(self.copy(&mut replica)).await;
            self.next_copy = Instant::now() + started.elapsed();
            copied?;
        }
    }

    /// Applies and commits the records up to `last`, which is visible.
    pub(super) async fn apply_through(
        &mut self,
        replica: &mut Replica,
        last: Lsn,
    ) -> Result<(), Error> {
        let Some(at) = replica.position.filter(|at| at.lsn < last) else { return Ok(()) };
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => {
                let log = &self.inputs.log;
                // After a forced failover the log can have another history than the replica.
                if log.first_lsn() <= Some(at.lsn)
                    && log.record_at(at.lsn)?.map(|record| record.timestamp) != Some(at.timestamp)
                {
                    return Err(Error::OtherHistory);
                }
                Committed::new(log.clone(), at.lsn, at.unfinished)
            }
        };
        let mut started = Instant::now();
        while let Some(step) = reader.next(last)? {
            if step.is_ddl {
                // DDL takes exclusive locks, and may have to wait for them.
                self.commit(replica).await?;
            }
            if step.starts_epoch {
                // A new source may have another system time zone and version.
                let context = &mut replica.catalog.schema.context;
                context.system_utc_offset = None;
                context.version = if context.mariadb { context.version } else { 0 };
                replica.catalog.touch(None);
            }
            if let Some(changes) = step.changes {
                replica.transaction(step.lsn, changes).await?;
            }
            replica.position = Some(Position {
                lsn: step.lsn,
                timestamp: step.timestamp,
                unfinished: reader.unfinished(),
            });
            if step.is_ddl
                || replica.sent_bytes >= COMMIT_BYTES
                || started.elapsed() >= COMMIT_AFTER
            {
                self.commit(replica).await?;
                started = Instant::now();
            }
        }
        self.reader = Some(reader);
        self.commit(replica).await
    }

    /// Commits at the end of a transaction of the source. Progress clears the last error.
    pub(super) async fn commit(&mut self, replica: &mut Replica) -> Result<(), Error> {
        let (before, was_complete) = (replica.checkpoint.position, replica.is_complete);
        self.store(replica).await?;
        if replica.is_complete && (replica.position != before || !was_complete) {
            self.status.send_if_modified(|status| status.error.take().is_some());
        }
        Ok(())
    }

    async fn store(&mut self, replica: &mut Replica) -> Result<(), Error> {
        replica.flush().await?;
        if !replica.would_be_complete() {
            let stale = Some(Coded::new(Code::POSTGRES_COPYING, describe_stale(replica)));
            self.status.send_modify(|status| (status.applied, status.stale) = (None, stale));
        }
        replica.commit((self.inputs.given_up)().as_deref()).await?;
        let (at, is_complete) = (replica.position, replica.is_complete);
        self.status.send_modify(|status| {
            status.applied = at.filter(|_| is_complete).map(|at| (at.lsn, at.timestamp));
            status.needed = at.map(|at| at.unfinished.unwrap_or(at.lsn));
            status.stale.take_if(|_| is_complete);
        });
        Ok(())
    }
}

fn describe_stale(replica: &Replica) -> String {
    if replica.position.is_none() {
        return "all tables are being copied".to_owned();
    }
    let mut stale = replica.catalog.stale(&replica.selection);
    let named = stale
        .by_ref()
        .take(NAMED_MAX)
        .map(|table| format!("{} ({})", table.name, table.stale.as_deref().unwrap_or_default()));
    let mut parts: Vec<String> = named.collect();
    parts.extend(Some(stale.count()).filter(|more| *more > 0).map(|more| format!("{more} more")));
    parts.extend(replica.catalog.incomplete.iter().map(|why| format!("the definitions ({why})")));
    format!("no token is honored until these are copied: {}", parts.join(", "))
}
