//! Keeps a shutdown from waiting for ever.
//!
//! It waits until the agent has acknowledged the last WAL, and until logical consumers have confirmed all changes.

use std::time::Duration;

use plimsoll_postgres::Error;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::{AWAITED_SLOTS, awaits_agent};
use tokio::time::sleep;

use super::server::Server;
use super::stored::Step;
use crate::state::Shared;

/// How long to wait for logical consumers to confirm their last changes, and for the archiver.
const CONSUMERS: Duration = Duration::from_secs(5);
/// How many periods of [`CONSUMERS`] to wait for the shutdown to begin.
const LATE_ROUNDS: u32 = 12;
/// A shutdown without the quorum is left alone for at least this long.
const GRACE: Duration = Duration::from_secs(3);
/// Of [`GRACE`], for a fast shutdown that the agent has begun. It can hang if it meets the restart after a crash, as
/// when the successor has just closed this server.
const ROUNDS_MAX: u32 = 4;

/// Call before the agent begins a shutdown. Debezium, for one, confirms nothing while its tables are quiet.
pub(super) async fn limit_wait_for_consumers(
    server: &Server,
    session: &Session,
) -> Result<(), Error> {
    let sql = "SELECT active_pid FROM pg_replication_slots WHERE slot_type='logical' AND active";
    let (senders, directory) = (session.column(sql).await?, server.directory.clone());
    tokio::spawn(async move {
        // The shutdown may begin late, or never.
        for _ in 0..LATE_ROUNDS {
            sleep(CONSUMERS).await;
            if directory.is_stopping() {
                return senders
                    .iter()
                    .flat_map(|pid| pid.parse())
                    .for_each(|pid| directory.terminate(pid));
            }
        }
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
            && !shared.ack_state().is_fresh()
    };
    let mut rounds = 0;
    loop {
        sleep(GRACE).await;
        rounds = if is_blocked() { rounds + 1 } else { 0 };
        if rounds > ROUNDS_MAX
            && server.step() == Some(Step::Stopped)
            && directory.control().await.is_ok_and(|control| !control.shut_down)
        {
            tracing::info!("the former primary does not shut down; stopping it in immediate mode");
            directory.quit();
        } else if rounds > 1 {
            let awaited = directory.configured(AWAITED_SLOTS).await;
            let (own, logical) = (
                shared.now().in_epoch.protection.attached,
                awaited.is_some_and(|list| awaits_agent(&list)),
            );
            if own || logical {
                tracing::info!("the server is shutting down, and the quorum lacks its last WAL");
                directory.terminate_senders(own, logical);
            }
        }
    }
}
