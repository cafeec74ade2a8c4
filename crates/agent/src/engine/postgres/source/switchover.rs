//! Stops writes for a switchover. PostgreSQL cannot become read-only while it runs, so the agent shuts it down.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::Shipper;
use plimsoll_postgres::Kind;
use plimsoll_postgres::session::Session;
use tokio::time::{Instant, sleep, timeout};
use wal::postgres::position;

use crate::engine::postgres::server::Server;
use crate::engine::postgres::shutdown;
use crate::error;
use crate::source::SourceParts;
use crate::source::progress::Progress;
use crate::source::switchover::{self, Writes};

/// The server exits only after our acknowledgement, so the log has its last WAL at once or never.
const LOGGED: Duration = Duration::from_secs(1);
/// For the view that names the successor, which ends this role.
const SUCCESSOR: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// How often a slow shutdown is checked.
const SLOW: Duration = Duration::from_millis(250);
/// `/v1/role` fails for so long before the shutdown. Clients that poll it finish their writes, and hold back new ones.
const DRAIN: Duration = Duration::from_millis(400);

struct Shutdown<'a> {
    parts: &'a SourceParts,
    server: Server,
    progress: Progress,
}

/// A switchover that is called off ends the epoch, and the next one starts the server again.
pub(super) async fn hand_over(
    parts: SourceParts,
    server: Server,
    shipper: Shipper,
    progress: Progress,
) -> Result<(), Error> {
    let shutdown = Shutdown { parts: &parts, server, progress };
    if Box::pin(switchover::hand_over(&parts, shipper, &shutdown)).await? {
        sleep(SUCCESSOR).await;
    }
    match shutdown.server.step() {
        Some(_) => Err(error::restarted()),
        None => Ok(()),
    }
}

impl Shutdown<'_> {
    /// Returns when the log has the shutdown checkpoint. The server exits only after it has archived all its WAL, and
    /// sent it to its native standbys.
    async fn checkpoint_is_logged(&self) {
        let directory = &self.server.directory;
        loop {
            sleep(SLOW).await;
            if let Ok(control) = directory.control().await
                && control.shut_down
                && self
                    .progress
                    .released(&position(control.timeline, control.reached))
                    .await
                    .is_ok()
            {
                return;
            }
        }
    }
}

impl Writes for Shutdown<'_> {
    async fn close(&self) -> Result<(), Error> {
        let (server, _watching) = (&self.server, self.progress.watch());
        // Before anything is stopped: it proves that the programs can be run.
        server.directory.control().await?;
        // While clients still write, so that the shutdown has little left to flush.
        let session = Session::connect(server.config()).await?;
        session.checkpoint().await?;
        self.parts
            .shared
            .change(|state| state.in_role.drains_until = Some(Instant::now() + 4 * DRAIN));
        sleep(DRAIN).await;
        shutdown::limit_wait_for_consumers(server, &session).await?;
        let stopped = tokio::select! {
            stopped = server.stop() => stopped,
            () = Box::pin(self.checkpoint_is_logged()) => Ok(()),
        };
        if let Err(error) = stopped {
            if Session::connect(server.config()).await.is_ok() {
                server.set_step(None)?;
            }
            return Err(error.into());
        }
        let control = server.directory.control().await?;
        let end = position(control.timeline, control.reached);
        match timeout(LOGGED, self.progress.released(&end)).await {
            Ok(lsn) if control.shut_down => {
                tracing::info!(lsn = %lsn?, "the primary is shut down, and all its WAL is acknowledged");
                Ok(())
            }
            _ => Err(plimsoll_postgres::Error::new(
                Kind::Server,
                "the log lacks its shutdown checkpoint",
            )
            .into()),
        }
    }

    async fn reopened(&self) {
        loop {
            sleep(POLL).await;
            if let Ok(session) = Session::connect(self.server.config()).await
                && session.in_recovery().await == Ok(false)
            {
                return;
            }
        }
    }

    async fn open_again(&self) {}
}
