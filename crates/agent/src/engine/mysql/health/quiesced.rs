//! Tells early when a MySQL source that shuts down can commit nothing more.
//!
//! MySQL closes its port at once, but keeps dump connections for eight more seconds. Failing over sooner
//! is safe only if no transaction is still on its way to COMMIT, because without the agent it would get
//! an OK. During a shutdown each open session can run one last statement, and the control session is idle.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::reach::LocalProbe;
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::config::ServerConfig;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::engine::mysql::session::CONNECT;

/// Busy sessions have met the shutdown and rolled back by then.
const SETTLE: Duration = Duration::from_secs(1);

/// The source's control session, once it is open.
pub(crate) type Control = watch::Sender<Option<Arc<Mutex<Session>>>>;

/// After another session was lost: whether a MySQL server is shutting down with no write in progress.
pub(crate) async fn server_has_quiesced(control: &Control, server: &ServerConfig) -> bool {
    let Some(control) = control.borrow().clone() else { return false };
    sleep(SETTLE).await;
    match timeout(CONNECT, LocalProbe::connect(server)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            let Ok(mut session) = control.try_lock() else { return false };
            // Queries on tables, including SHOW STATUS, are refused during a shutdown.
            let status = session.row("SHOW ENGINE INNODB STATUS").await;
            return status.is_ok_and(|row| lists_no_writer(&server::text(&row, 2)));
        }
        Ok(Ok(probe)) => probe.finish(),
        _ => {}
    }
    false
}

fn lists_no_writer(status: &str) -> bool {
    let Some((_, list)) = status.split_once("LIST OF TRANSACTIONS FOR EACH SESSION") else {
        return false;
    };
    !["undo log entries", "PREPARED", "truncated"].iter().any(|sign| list.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_list_without_changes_counts() {
        let list = |rest: &str| {
            format!("LIST OF TRANSACTIONS FOR EACH SESSION:\n---TRANSACTION 7, {rest}")
        };
        assert!(lists_no_writer(&list("not started\n0 lock struct(s)")));
        assert!(lists_no_writer(&format!("DEADLOCK undo log entries 1\n{}", list("not started"))));
        assert!(!lists_no_writer(&list("ACTIVE 1 sec\n1 lock struct(s), undo log entries 1")));
        assert!(!lists_no_writer(&list("ACTIVE (PREPARED) 3 sec")));
        assert!(!lists_no_writer(&list("not started\n... truncated...")));
        assert!(!lists_no_writer(""));
    }
}
