//! The source's side of attach and detach: its position, and which replicas its COMMITs wait for.

use std::time::Duration;

use plimsoll_mysql::server::startup::Startup;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::snapshot_position::{self, UpTo};
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, sleep};
use wal::BinlogPosition;

use crate::engine::mysql::startup;
use crate::engine::native::NativeParts;
use crate::engine::native::request::{NativePosition, refused};
use crate::engine::native::source::{appliers, held, is_shipped, restart_epoch};
use crate::state::Attachment;

/// One statement.
const DEADLINE: Duration = Duration::from_secs(30);

/// The log catches up with the binlog within one commit. If a new binlog file began meanwhile, its end is not a
/// transaction's end, and another attempt is needed.
const IN_LOG: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TRIES: u32 = 5;
/// The caller waits for 10 minutes; what the log still lacks then may take as long again.
const CATCHES_UP: Duration = Duration::from_secs(540);

/// Writes a transaction that changes nothing, so that the binlog ends with one.
const MARK: &str = "CREATE DATABASE IF NOT EXISTS plimsoll";

/// What the server has executed at one moment, while writers are blocked, and the matching record. `None` if the
/// server was handed back.
pub(crate) async fn place(
    parts: &NativeParts,
    server: &AgentServer,
) -> Result<Option<NativePosition>, Error> {
    if parts.attachment.now() == Attachment::Detached {
        return Ok(None);
    }
    is_shipped(parts).await?;
    let mut session = Session::open(&server.connection, DEADLINE).await?;
    for _ in 0..TRIES {
        session.execute(MARK).await?;
        server::hold_writes(&mut session).await?;
        let gtids = server::gtids_in_use(&mut session).await?;
        let position = server::binlog_end(&mut session).await?;
        server::unblock_writes(&mut session).await?;
        if let Some(lsn) = record_at(parts, &position).await? {
            session.close().await;
            let (member, appliers) = (parts.config.name.clone(), appliers(parts));
            return Ok(Some(NativePosition { member, appliers, lsn, gtids, position }));
        }
    }
    refused(
        "the log has not reached the end of the binlog: check the quorum with `plimsoll status`",
    )
}

/// The transaction that ends there.
async fn record_at(parts: &NativeParts, end: &BinlogPosition) -> Result<Option<wal::Lsn>, Error> {
    let until = Instant::now() + IN_LOG;
    while Instant::now() < until {
        let (reader, up_to) = (parts.log.reader().clone(), UpTo::Position(end.clone()));
        let found =
            tokio::task::spawn_blocking(move || snapshot_position::find(&reader, &up_to)).await;
        let found = found.map_err(|_| Error::task_failed())?;
        let found = found.map_err(|error| Error::retry(Code::NATIVE_REFUSED, error.to_string()))?;
        if let Some(found) = found.filter(|found| found.end == *end) {
            return Ok(Some(found.lsn));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Switches semi-sync off while no COMMIT waits, so none returns OK without its quorum (I3). The attachment state is
/// saved first: an agent that dies in between keeps shipping, and holds COMMITs until it is asked again.
pub(crate) async fn release(parts: &NativeParts, server: &AgentServer) -> Result<String, Error> {
    let name = &parts.config.name;
    let before = parts.attachment.now();
    if before != Attachment::Detached {
        let mut session = Session::open(&server.connection, DEADLINE).await?;
        let held = waits(&mut session).await?;
        if held {
            // Those under way have to end.
            is_shipped(parts).await?;
        }
        let _switch = parts.attachment.switches().await;
        let mut done = Ok(());
        if held {
            server::hold_writes(&mut session).await?;
            parts.attachment.write(Attachment::Migrating)?;
            done = server::leave_semi_sync(&mut session).await;
            // On an error the lock goes with the session.
            done = done.and(server::unblock_writes(&mut session).await);
        }
        if held || before == Attachment::Attached {
            // The new epoch checks for itself whether COMMITs wait.
            restart_epoch(parts, Attachment::Migrating)?;
        }
        done?;
        session.close().await;
        tracing::info!("semi-sync is off: COMMITs do not wait for the quorum");
    }
    Ok(format!("{name} takes writes, and its COMMITs do not wait for the quorum"))
}

async fn waits(session: &mut Session) -> Result<bool, Error> {
    Ok(server::semi_sync(session).await?.is_some_and(|now| now.enabled))
}

/// The agent does nothing with the server any more.
pub(crate) async fn leave(parts: &NativeParts, server: &AgentServer) -> Result<String, Error> {
    release(parts, server).await?;
    if parts.attachment.now() != Attachment::Detached {
        let scheduler_was_off = parts.shared.now().in_role.event_scheduler == Some(false);
        startup::store(&server.connection, Startup::AsConfigured { scheduler_was_off }).await?;
        parts.attachment.take(Attachment::Detached)?;
    }
    Ok(format!("{} is detached", parts.config.name))
}

/// Resumes shipping a server that was handed back, from the log's end, if it is still the source and its binlog
/// reaches back that far. No COMMIT waits for that, however large the backlog.
pub(crate) async fn take(parts: &NativeParts, server: &AgentServer) -> Result<String, Error> {
    let name = &parts.config.name;
    if parts.attachment.now() == Attachment::Attached {
        return Ok(format!("{name} is the source"));
    }
    let mut session = Session::open(&server.connection, DEADLINE).await?;
    if parts.attachment.now() == Attachment::Detached {
        if let Some(native) = server::native(&mut session).await?.first() {
            return refused(format!(
                "{name} replicates natively from {}: another server became the source after \
                 `plimsoll detach`, and this cluster's log lacks its transactions. Make {name} \
                 the source again first, or create a new cluster there with new data directories \
                 (docs/start/mysql.md)",
                native.source
            ));
        }
        if server::is_read_only(&mut session).await? {
            return refused(format!(
                "{name} is read-only, so it is not the server that takes writes now. To make it \
                 the source, check that no other server takes writes, run SET GLOBAL read_only=0 \
                 on it, then retry"
            ));
        }
        restart_epoch(parts, Attachment::Migrating)?;
        if let Err(error) = is_shipped(parts).await {
            parts.attachment.take(Attachment::Detached)?;
            return refused(format!(
                "{error}. {name} stays detached. If its binlog was purged past the end of the \
                 log, create a new cluster with new data directories (docs/start/mysql.md)"
            ));
        }
    }
    catch_up(parts, &mut session).await?;
    Ok(format!("{name} is being replicated, and its COMMITs do not wait for the quorum yet"))
}

/// Returns when the log has what the binlog had a moment ago.
async fn catch_up(parts: &NativeParts, session: &mut Session) -> Result<(), Error> {
    let until = Instant::now() + CATCHES_UP;
    is_shipped(parts).await?;
    while Instant::now() < until {
        session.execute(MARK).await?;
        let end = server::binlog_end(session).await?;
        if record_at(parts, &end).await?.is_some() {
            return Ok(());
        }
    }
    refused("the log is still catching up with the binlog: retry later")
}

/// COMMITs wait for the quorum from here on: the epoch that begins now switches semi-sync on.
pub(crate) async fn hold(parts: &NativeParts, server: &AgentServer) -> Result<String, Error> {
    let name = &parts.config.name;
    let mut session = Session::open(&server.connection, DEADLINE).await?;
    match parts.attachment.now() {
        Attachment::Attached => {}
        Attachment::Migrating => {
            catch_up(parts, &mut session).await?;
            restart_epoch(parts, Attachment::Attached)?;
            is_shipped(parts).await?;
        }
        Attachment::Detached => return refused(format!("{name} was detached meanwhile: retry")),
    }
    session.close().await;
    Ok(held(parts))
}
