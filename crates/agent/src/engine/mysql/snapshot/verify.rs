//! Opens snapshots of the source and of a replica at the same record of the log.

use std::time::Duration;

use plimsoll_mysql_backend::snapshot_position::{begin, read_log, same_data};
use plimsoll_mysql_backend::verify::{self, Reading};
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{MemberRole, Protection};
use wal::Lsn;

use super::SnapshotParts;
use super::position::{at_source, reading_session};
use crate::engine::mysql::eligibility::handle::Event;

/// How often the lease is renewed while the source's snapshot is opened.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Stops the applier where it is.
pub(crate) async fn hold(parts: &SnapshotParts, id: &str) -> Result<Option<Lsn>, Error> {
    let member = parts.config.name.as_str();
    role(parts, MemberRole::Replica, "only a replica's applier can be held")?;
    parts.verifications.begin(id, member, &parts.hold)?;
    parts.eligibility.notify(Event::Verifying(id.to_owned())).await;
    parts.verifications.renew_and(id, member, || parts.hold.here())?;
    let held = parts.hold.held_at().await;
    held.ok_or_else(|| not_in_order(parts, "its applier must be running"))
}

/// Opens the source's snapshot at the record `at_least` or a later one.
pub(crate) async fn source_snapshot(
    parts: &SnapshotParts,
    id: &str,
    at_least: Option<Lsn>,
) -> Result<Lsn, Error> {
    let member = parts.config.name.as_str();
    let server = role(parts, MemberRole::Source, "it must be the source")?.connection;
    let slot = parts.verifications.begin(id, member, &parts.hold)?;
    let mut session = reading_session(&server).await?;
    let expired = async {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if let Err(error) = parts.verifications.renew(id, member) {
                return error;
            }
        }
    };
    let at = tokio::select! {
        at = Box::pin(at_source(parts, &mut session, &server, is_protected, at_least)) => at?,
        error = expired => return Err(error),
    };
    *slot.lock().await = Some(Reading::begin_at(session, &server).await?);
    Ok(at)
}

/// In observe mode, no commit waits for a verification.
fn is_protected(parts: &SnapshotParts) -> bool {
    parts.shared.now().protection().is_some_and(|(now, _)| now == Protection::Protected)
}

/// Opens a replica's snapshot at exactly `at`, and lets its applier go on.
pub(crate) async fn replica_snapshot(
    parts: &SnapshotParts,
    id: &str,
    at: Lsn,
    wait: Duration,
) -> Result<Lsn, Error> {
    let member = parts.config.name.as_str();
    let server = role(parts, MemberRole::Replica, "it must be a replica")?;
    let slot = parts.verifications.renew_and(id, member, || parts.hold.up_to(at))?;
    let applied_lsn = || parts.applied.now().map(|(lsn, _)| lsn);
    let Ok(shown) = tokio::time::timeout(wait, shows(parts, at)).await else {
        if !parts.shared.now().serving {
            return Err(not_in_order(parts, "its applier must be running"));
        }
        let applied = applied_lsn().map_or(0, Lsn::get);
        let seconds = wait.as_secs();
        return Err(Error::retry(
            Code::VERIFY_NOT_PROVEN,
            format!(
                "{member} is at LSN {applied} and did not reach LSN {at} within {seconds} s; check \
             its lag with `plimsoll status`, or allow more time with --wait"
            ),
        ));
    };
    shown?;
    let mut session = reading_session(&server.connection).await?;
    begin(&mut session).await?;
    // The snapshot shows what is applied now, provided that the hold is still active.
    parts.verifications.renew(id, member)?;
    if let Some(applied) = applied_lsn().filter(|applied| *applied > at) {
        return Err(Error::fatal(
            Code::VERIFY_NOT_PROVEN,
            format!(
                "{member} applied past LSN {at} to {applied} although it was paused for verification"
            ),
        ));
    }
    let context = parts.log.current_state().await.ok().and_then(|state| state.context);
    let source_version = context.map(|it| it.server_version).unwrap_or_default();
    *slot.lock().await = Some(Reading::begin_at_replica(session, &source_version).await?);
    parts.verifications.renew_and(id, member, || parts.hold.release())?;
    Ok(at)
}

/// Waits until the server has made the log visible up to `at`. A chunked transaction that continues after `at` causes
/// no wait: its beginning is applied but invisible.
async fn shows(parts: &SnapshotParts, at: Lsn) -> Result<(), Error> {
    // A log that ends before `at` cannot tell what is still to come.
    if parts.log.visible().wait_for(|visible| *visible >= Some(at)).await.is_err() {
        return Err(verify::unexpected("reading the log"));
    }
    let mut applied = parts.applied.watch();
    loop {
        let now = applied.borrow_and_update().map(|(lsn, _)| lsn);
        if now >= Some(at) {
            return Ok(());
        }
        if let Some(now) = now
            && read_log(parts.log.reader(), move |log| same_data(log, now, at)).await?
        {
            return Ok(());
        }
        if applied.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

fn role(
    parts: &SnapshotParts,
    role: MemberRole,
    wanted: &'static str,
) -> Result<AgentServer, Error> {
    let state = parts.shared.now();
    match parts.config.server() {
        Some(server) if state.role == role && state.serving => Ok(server.clone()),
        _ => Err(not_in_order(parts, wanted)),
    }
}

fn not_in_order(parts: &SnapshotParts, wanted: &'static str) -> Error {
    let state = parts.shared.now();
    let role = match state.role {
        MemberRole::Source => "the source",
        MemberRole::Replica => "a replica",
        MemberRole::Witness => "a witness",
    };
    let alarms: Vec<&str> = state.alarms.values().map(|alarm| alarm.text.as_str()).collect();
    let alarms =
        if alarms.is_empty() { String::new() } else { format!(" ({})", alarms.join("; ")) };
    let found = format!("{role}, {}{alarms}", state.phase);
    Error::fatal(Code::VERIFY_NOT_IN_ORDER, format!("{} is {found}: {wanted}", parts.config.name))
}
