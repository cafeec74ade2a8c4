//! Stops writes for a switchover. PostgreSQL cannot become read-only while it runs, so the agent shuts it down.

use std::time::Duration;

use plimsoll_node::cluster::Shipper;
use plimsoll_postgres::physical::session::Session;
use plimsoll_postgres::physical::{self, Kind};
use tokio::time::{sleep, timeout};
use wal::postgres::position;

use super::server::Server;
use crate::error::{Error, Failure};
use crate::source::SourceParts;
use crate::source::progress::Progress;
use crate::source::switchover::{self, Writes};

/// The server exits only after our acknowledgement, so the log has its last WAL at once or never.
const LOGGED: Duration = Duration::from_secs(1);
/// For the view that names the successor, which ends this role.
const SUCCESSOR: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

struct Shutdown {
    server: Server,
    progress: Progress,
}

/// A switchover that is called off ends the epoch, and the next one starts the server again.
pub(super) async fn hand_over(
    parts: SourceParts,
    server: Server,
    shipper: Shipper,
    progress: Progress,
) -> Result<(), Failure> {
    let shutdown = Shutdown { server, progress };
    if Box::pin(switchover::hand_over(&parts, shipper, &shutdown)).await? {
        sleep(SUCCESSOR).await;
    }
    match shutdown.server.step() {
        Some(_) => Err(Error::Restarted.into()),
        None => Ok(()),
    }
}

impl Writes for Shutdown {
    async fn close(&self) -> Result<(), Failure> {
        let (server, _watching) = (&self.server, self.progress.reached.subscribe());
        // Before anything is stopped: it proves that the programs can be run.
        server.directory.control().await?;
        // While clients still write, so that the shutdown has little left to flush.
        Session::connect(server.config()).await?.checkpoint().await?;
        if let Err(error) = server.stop().await {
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
            _ => {
                Err(physical::Error::new(Kind::Server, "the log lacks its shutdown checkpoint")
                    .into())
            }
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
