//! Moves the event scheduler with the source role.
//!
//! The operator decides at the source whether it runs. The agent reports that, the coordinator stores it, and the
//! next source starts its own scheduler only then: a failover must not wake events that were dormant.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session, scheduled_events};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use crate::Parts;
use crate::rejoin::source_marker::Tenure;
use crate::replica::role::CONNECT;

/// Between attempts to reach a former source's server.
const RETRY: Duration = Duration::from_millis(250);

/// Records whether the scheduler runs. At a read-only source that is not the operator's choice.
pub(crate) async fn record(parts: &Parts, session: &mut Session) -> Result<(), server::Error> {
    let sql = "SELECT @@GLOBAL.event_scheduler, @@GLOBAL.read_only";
    if parts.shared.now().serving {
        let row = session.row(sql).await?;
        if matches!(server::text(&row, 1).as_str(), "0" | "OFF") {
            parts
                .shared
                .change(|state| state.event_scheduler = Some(server::text(&row, 0) == "ON"));
        }
    }
    Ok(())
}

/// Before the checkpoint says "source": enables a promoted replica's events.
pub(crate) async fn take_over(session: &mut Session) -> Result<(), crate::Error> {
    let role = apply::read_checkpoint(session).await?.map(|found| found.role);
    if matches!(role, Some(Role::Replica)) {
        scheduled_events::resume(session).await?;
    }
    Ok(())
}

/// Makes the source writable, then starts its scheduler if that ran at the last writable source.
pub(crate) async fn make_writable(
    parts: &Parts,
    session: &mut Session,
) -> Result<(), server::Error> {
    let ran = parts.shared.now().event_scheduler.or(parts.link.controls().event_scheduler);
    let starts = ran == Some(true) && server::is_read_only(session).await?;
    server::set_read_only(session, false).await?;
    if starts {
        switch(session, true).await;
    }
    Ok(())
}

/// Starts or stops the scheduler. A failure must not hold up a change of source.
pub(crate) async fn switch(session: &mut Session, on: bool) {
    if let Err(error) = scheduled_events::set_scheduler(session, on).await {
        tracing::warn!(code = %Code::SCHEDULED_EVENTS, on, error = causes(&error), "cannot switch the event scheduler");
    }
}

/// Stops a former source's scheduler as soon as its server answers, even if it cannot rejoin yet.
pub(crate) async fn stop_at_former_source(parts: Parts, server: ServerConfig) {
    while matches!(Tenure::load(&parts.config.data_dir), Ok(Some(_))) {
        if let Ok(mut session) = Session::connect(&server, CONNECT).await {
            return switch(&mut session, false).await;
        }
        tokio::time::sleep(RETRY).await;
    }
}
