//! Lets a primary shut down without the quorum.
//!
//! It waits until the agent has acknowledged its last WAL, and for logical consumers, which may wait for that too.

use std::time::Duration;

use plimsoll_postgres::slots::{AWAITED_SLOTS, awaits_agent};
use tokio::time::sleep;

use super::server::Server;
use crate::state::Shared;

/// Such a shutdown is left alone for at least this long.
const GRACE: Duration = Duration::from_secs(3);

/// Runs in every role, until it is dropped.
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
            tracing::info!("the server is shutting down, and the quorum lacks its last WAL");
            let awaited = directory.configured(AWAITED_SLOTS).await;
            directory.terminate_senders(awaited.is_some_and(|list| awaits_agent(&list)));
        }
    }
}
