//! Holds back the first feed of a spool that begins in the past, until the definitions of its tables are known (I32).

use axum::http::StatusCode;
use plimsoll_mysql_backend::feed::redefined_in_backlog;
use plimsoll_mysql_backend::feed::snapshot::Options;
use plimsoll_node::config::StartAt;
use plimsoll_node::explain::{Code, Coded};
use wal::Lsn;

use super::request::{Refused, broken_off};
use crate::engine::mysql::capture::gap::CAUSES;
use crate::engine::mysql::parts::MysqlParts;
use crate::state::AgentState;

/// Waits until capture has reached the binlog's end, if the feed begins with the log. Refuses it if DDL has changed a
/// table that it does not read again.
pub(super) async fn check(
    parts: &MysqlParts,
    options: &Options,
    after: Option<Lsn>,
) -> Result<(), Refused> {
    let has_backlog = parts.config.server().is_some_and(|it| it.start != StartAt::Current);
    if after.is_some() || !has_backlog || parts.config.spool.is_none() {
        return Ok(());
    }
    let (mut recorded, mut state) =
        (parts.shared.last_definitions.subscribe(), parts.shared.watch());
    let changed = loop {
        let last = *recorded.borrow_and_update();
        parts.log.written().wait_for(|written| *written >= last).await.map_err(|_| broken_off())?;
        let (log, own) = (parts.log.reader().clone(), options.clone());
        let read = move || redefined_in_backlog(&log, &own.tables, own.added.as_ref());
        if let Some(changed) = tokio::task::spawn_blocking(read).await.map_err(|_| broken_off())? {
            break changed;
        }
        let stopped = async { gap(&*state.wait_for(|it| gap(it).is_some()).await.ok()?) };
        tokio::select! {
            done = recorded.changed() => done.map_err(|_| broken_off())?,
            Some(alarm) = stopped => return Err(Refused::new(StatusCode::GONE, alarm.code, alarm.text)),
        }
    };
    // The target of a script cascades by itself, and the feed ends at a row whose columns are not known.
    if changed.is_empty() || options.sql {
        return Ok(());
    }
    let entries = changed.iter().map(|it| {
        format!("{}.{}", it.database.replace(['.', ','], "*"), it.name.replace(',', "*"))
    });
    let text = format!(
        "DDL after the position has changed some tables, or a table from which they get cascades, so their earlier \
         rows cannot be delivered. To read them again, and lose no change of the others, add --allow-missing \
         --snapshot-tables {}",
        entries.collect::<Vec<_>>().join(",")
    );
    Err(Refused::new(StatusCode::CONFLICT, Code::FEED_START, text))
}

/// The alarm that says that capture cannot go on.
fn gap(state: &AgentState) -> Option<Coded> {
    state.alarms.values().find(|alarm| CAUSES.contains(&alarm.code)).cloned()
}
