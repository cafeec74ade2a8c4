//! Keeps a shutdown from waiting for ever.
//!
//! It waits until the agent has acknowledged the last WAL, and until logical consumers have confirmed all changes.

use std::time::Duration;

use plimsoll_postgres::Error;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::{AWAITED_SLOTS, awaits_agent};
use tokio::time::sleep;

use super::server::Server;
use crate::state::Shared;

/// For logical consumers to confirm their last changes, and for the archiver.
const CONSUMERS: Duration = Duration::from_secs(5);
/// A shutdown without the quorum is left alone for at least this long.
const GRACE: Duration = Duration::from_secs(3);

/// Before a shutdown that the agent begins. Debezium, for one, confirms nothing while its tables are quiet.
pub(super) async fn limit_wait_for_consumers(
    server: &Server,
    session: &Session,
) -> Result<(), Error> {
    let sql = "SELECT active_pid FROM pg_replication_slots WHERE slot_type='logical' AND active";
    let (senders, directory) = (session.column(sql).await?, server.directory.clone());
    tokio::spawn(async move {
        sleep(CONSUMERS).await;
        senders.iter().flat_map(|pid| pid.parse()).for_each(|pid| directory.terminate(pid));
    });
    Ok(())
}

/// Stops a primary that starts again at once, and then goes on archiving. Nothing takes writes meanwhile, so a slow
/// archiver or native standby is not waited for.
pub(super) async fn stop_for_restart(server: &Server) -> Result<(), Error> {
    let directory = &server.directory;
    let hurry = async {
        while !directory.control().await.is_ok_and(|control| control.shut_down) {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(CONSUMERS).await;
        tracing::info!("not waiting any longer for the archiver or a native standby");
        directory.quit();
        std::future::pending().await
    };
    tokio::select! {
        stopped = directory.stop() => stopped,
        never = Box::pin(hurry) => never,
    }
}

/// Lets a primary shut down without the quorum. Runs in every role, until it is dropped.
pub(crate) async fn unblock(shared: Shared, server: Server) {
    let directory = &server.directory;
    let is_blocked = || {
        server.tail().is_some()
            && directory.is_stopping()
            && directory.is_running()
            && !shared.let_go().is_fresh()
    };
    loop {
        let was_blocked = is_blocked();
        sleep(GRACE).await;
        if was_blocked && is_blocked() {
            let awaited = directory.configured(AWAITED_SLOTS).await;
            let (own, logical) =
                (shared.now().shield.attached, awaited.is_some_and(|list| awaits_agent(&list)));
            if own || logical {
                tracing::info!("the server is shutting down, and the quorum lacks its last WAL");
                directory.terminate_senders(own, logical);
            }
        }
    }
}
