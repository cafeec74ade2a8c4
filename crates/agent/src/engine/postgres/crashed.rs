//! Starts a server whose postmaster has died, if `start_after_crash` is set.

use std::time::Duration;

use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::Controls;
use tokio::time::Instant;

use super::server::Server;

/// The delay before each start, so that a service manager or a failover can act first.
const DELAY: Duration = Duration::from_secs(5);

/// Lives as long as a role.
#[derive(Default)]
pub(super) struct Restarter {
    /// When the server was first found down, or was last examined.
    since: Option<Instant>,
    /// An operator has shut it down or removed its data, and may be restoring it.
    stopped: bool,
    failure: Option<Error>,
}

impl Restarter {
    /// Call before each login. Fails with the reason why the server is down, if that is known.
    pub async fn check(&mut self, server: &Server, controls: &Controls) -> Result<(), Error> {
        if server.directory.is_running() {
            *self = Restarter::default();
        } else if self.since.get_or_insert_with(Instant::now).elapsed() > DELAY {
            self.failure = Box::pin(self.start(server, controls)).await.err();
            self.since = None;
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    async fn start(&mut self, server: &Server, controls: &Controls) -> Result<(), Error> {
        let directory = &server.directory;
        if directory.has_blank_control() {
            let text = "the server is down, and its global/pg_control is cut short or zeroed";
            return Err(Error::new(Kind::Down, text));
        }
        let reason = directory.exit_reason().await;
        let has_crashed = directory.control().await.is_ok_and(|control| !control.shut_down);
        self.stopped |= !has_crashed || directory.is_being_restored();
        if server.config().start_after_crash && !controls.paused && !self.stopped {
            if server.tail().is_none() && directory.has_standby_signal() {
                tracing::info!("starting the crashed standby");
                return directory.start().await;
            }
            // Starting a primary whose COMMITs do not wait for the agent is left to the operator.
            if directory.commits_would_wait().await {
                return server.start_as_standby().await;
            }
        }
        reason.map_or(Ok(()), |reason| {
            Err(Error::new(Kind::Down, format!("the server is down, and last logged {reason}")))
        })
    }
}
