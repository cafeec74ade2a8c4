//! Configures the applier, and runs it up to a given record.

use plimsoll_mysql_backend::apply::{Applied, Applier, ApplierOptions, Exit, Limits, Seen};
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::freshness::Visibility;
use plimsoll_replication::log::LogHandle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::replica_binlog::logs_applied;
use crate::state::Shared;

/// How this member's server is applied to.
pub(crate) fn applier_options(shared: &Shared, server: &AgentServer) -> ApplierOptions {
    ApplierOptions {
        member: shared.now().name,
        server: server.connection.clone(),
        replica_binlog: logs_applied(shared, server),
        limits: Limits::default(),
    }
}

/// Applies up to `last`, and ends.
pub(crate) async fn apply_through(
    shared: &Shared,
    log: &LogHandle,
    server: &AgentServer,
    last: Lsn,
) -> Result<(), Error> {
    let (_visible, watched) = watch::channel(Some(last));
    let (applied_to, mut applied) = watch::channel(Applied::unknown());
    let options = applier_options(shared, server);
    let visibility = Visibility::default();
    let seen = Seen { visible: watched, written: watch::channel(None).1 };
    let applier = Applier::new(options, log.reader().clone(), seen, applied_to, visibility);
    let stop = CancellationToken::new();
    let mut applying = Box::pin(applier.run(stop.clone()));
    let reached = applied.wait_for(|applied| applied.lsn >= Some(last));
    tokio::select! {
        exit = &mut applying => match exit {
            Exit::Failed(error) => return Err(error.into()),
            Exit::Stopped => return Err(Error::task_failed()),
        },
        reached = reached => drop(reached.map_err(|_| Error::task_failed())?),
    }
    stop.cancel();
    applying.await;
    Ok(())
}
