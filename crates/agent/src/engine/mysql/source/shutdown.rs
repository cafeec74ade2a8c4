//! Keeps the source's agent running while its server shuts down.
//!
//! A server that shuts down answers OK to waiting COMMITs: MySQL to all, MariaDB to some. So the agent keeps shipping.
//! If the server keeps running, the agent has the coordinator record that before it exits (I19).

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::{Commits, MemberRole};
use tokio::time::timeout;

use crate::source::SourceParts;
use crate::source::shutdown::{ANSWER, has_coordinator, protects, until};

/// A server that was signalled together with the agent has closed its port by then.
const SIGNAL_SKEW: Duration = Duration::from_millis(500);
/// Within systemd's default stop timeout of 90 s.
const SERVER_SHUTDOWN: Duration = Duration::from_secs(60);

pub(crate) async fn before_exit(parts: &SourceParts, server: &ServerConfig) {
    until(parts, SIGNAL_SKEW, |state| !protects(state)).await;
    if protects(&parts.shared.now()) {
        match Session::open(server, ANSWER).await {
            Err(server::Error::Connect { .. } | server::Error::Lost { .. }) => {
                tracing::info!("the server is shutting down: shipping until it is done");
                if !until(parts, SERVER_SHUTDOWN, |state| {
                    !state.in_epoch.protection.attached || state.in_role.gone
                })
                .await
                {
                    return record_stop(parts).await;
                }
            }
            _ => return record_stop(parts).await,
        }
    }
    // The successor adopts from this log too, which leaves less to undo at rejoin.
    until(parts, ANSWER, |state| state.role != MemberRole::Source).await;
    tokio::time::sleep(SIGNAL_SKEW).await;
}

async fn record_stop(parts: &SourceParts) {
    parts.shared.change(|state| {
        if state.in_role.commits == Some(Commits::Protected) {
            state.in_role.commits = Some(Commits::AgentStopped);
        }
    });
    if has_coordinator(parts) {
        let mut controls = parts.link.watch_controls();
        let stored =
            controls.wait_for(|now| now.commits_at(&parts.config.name) != Commits::Protected);
        // If it is not stored, rejoin still keeps whatever the server answered OK for.
        let _ = timeout(ANSWER, stored).await;
    }
    tracing::info!(
        "COMMITs wait until this agent is back or another server is promoted; `plimsoll release` frees them"
    );
}
