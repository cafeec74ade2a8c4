//! A temporary logical slot that exists before the user's slots do.
//!
//! A new slot begins at the standby's current position, and would lack the consumer's first changes. A copy of this one
//! begins earlier, in any database and with any plugin.

use std::time::Duration;

use plimsoll_postgres::client::Client;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::{QUIET, Slots, advance_statement};
use plimsoll_postgres::{Error, Kind, TEMPLATE_SLOT};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::engine::postgres::server::Server;

const FOLLOW_EVERY: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);
/// A slot that is created while the template is replaced is copied only when its consumer has read on.
const LIFE_MIN: Duration = Duration::from_secs(30);

/// The slot ends with this value.
#[derive(Default)]
pub(super) struct Template {
    creating: Option<AbortOnDropHandle<Result<Client, Error>>>,
    owner: Option<Client>,
    started: Option<Instant>,
    followed: Option<Instant>,
    /// Of the last creation.
    pub failure: Option<Error>,
}

impl Template {
    /// Creates or replaces the slot in the background. `listed` are the standby's slots.
    pub async fn maintain(
        &mut self,
        server: &Server,
        (own, source): (&Session, &Session),
        listed: &Slots,
        is_stale: bool,
    ) -> Result<(), Error> {
        let (slot, age) =
            (listed.get(TEMPLATE_SLOT), self.started.map_or(Duration::MAX, |at| at.elapsed()));
        if let Some(created) = self.creating.take_if(|task| task.is_finished()) {
            self.finish(created).await;
        } else if is_stale && age > LIFE_MIN || self.owner.is_some() && slot.is_none() {
            *self = Template::default();
        } else if self.creating.is_some() {
            // Creation waits for such records, which the source writes only every 15 s by itself.
            source.rows("SELECT pg_log_standby_snapshot()").await?;
        } else if self.owner.is_none() && slot.is_some() {
            own.end_sender(TEMPLATE_SLOT).await?;
        } else if self.owner.is_none() && age > RETRY {
            let database = own.value("SELECT current_database()").await?;
            self.creating =
                Some(AbortOnDropHandle::new(tokio::spawn(create(server.clone(), database))));
            self.started = Some(Instant::now());
        }
        Ok(())
    }

    async fn finish(&mut self, task: AbortOnDropHandle<Result<Client, Error>>) {
        let Ok(created) = task.await else { return };
        self.failure = created.as_ref().err().cloned();
        self.owner = created.ok();
    }

    /// As [`Template::advance`], at most every few seconds. After a failure the slot is replaced.
    pub async fn follow(&mut self, lsn: u64) {
        if self.owner.is_none() || self.followed.is_some_and(|at| at.elapsed() < FOLLOW_EVERY) {
            return;
        }
        self.followed = Some(Instant::now());
        if let Err(error) = self.advance(lsn).await {
            tracing::debug!(%error, "cannot advance the template slot");
            *self = Template::default();
        }
    }

    /// Only once the slot is listed with a position.
    pub async fn advance(&mut self, lsn: u64) -> Result<(), Error> {
        if let Some(task) = self.creating.take() {
            self.finish(task).await;
        }
        let gone = || Error::new(Kind::Server, "the template slot is being replaced");
        self.owner
            .as_mut()
            .ok_or_else(gone)?
            .run(&advance_statement(TEMPLATE_SLOT, lsn))
            .await
            .map(drop)
    }
}

/// Not by SQL: that statement's snapshot would block the replay that it waits for.
async fn create(server: Server, database: String) -> Result<Client, Error> {
    let mut client = Client::connect_to_database(&server.config().connection, &database).await?;
    client.run(&format!("SET search_path=pg_catalog; {QUIET}")).await?;
    let command = format!(
        "CREATE_REPLICATION_SLOT {TEMPLATE_SLOT} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'nothing')"
    );
    client.run(&command).await.map_err(|error| error.during("create a logical slot"))?;
    Ok(client)
}
