//! The source's side: for whom its COMMITs wait, and whether the agent has slots there.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::Session;
use plimsoll_replication::report::Commits;
use tokio::time::{sleep, timeout};

use crate::engine::native::NativeParts;
use crate::engine::native::request::{NativePosition, refused};
use crate::engine::native::source::{appliers, held, is_shipped, restart_epoch};
use crate::engine::postgres::former_settings::{self as settings, NAMES};
use crate::engine::postgres::server::Server;
use crate::state::{Attachment, Phase};

/// How long to wait for the source role to end.
const ROLE_ENDS: Duration = Duration::from_secs(30);
/// A standby that has just connected reports `catchup` for a moment.
const STREAMING_ATTEMPTS: u32 = 30;
const PAUSE: Duration = Duration::from_millis(100);
/// The command waits for 10 minutes.
const CATCHES_UP: Duration = Duration::from_secs(540);

/// The end of the WAL, and the last committed record. `None` if the server is detached.
pub(crate) async fn place(
    parts: &NativeParts,
    server: &Server,
) -> Result<Option<NativePosition>, Error> {
    if parts.attachment.now() == Attachment::Detached {
        return Ok(None);
    }
    is_shipped(parts).await?;
    let position = catch_up(parts, server).await?;
    let lsn = (*parts.log.visible().borrow()).ok_or_else(Error::task_failed)?;
    let (member, appliers) = (parts.config.name.clone(), appliers(parts));
    Ok(Some(NativePosition { member, appliers, lsn, gtids: String::new(), position }))
}

/// Returns the end of the WAL, once the quorum has it.
async fn catch_up(parts: &NativeParts, server: &Server) -> Result<wal::BinlogPosition, Error> {
    let end = Session::connect(server.config()).await?.wal_end(false).await?;
    let logged = async {
        while parts.shared.ack_state().acknowledged.as_ref() < Some(&end) {
            sleep(PAUSE).await;
        }
    };
    if timeout(CATCHES_UP, logged).await.is_err() {
        refused::<()>(
            "the log has not reached the end of the WAL: check the quorum with `plimsoll status`",
        )?;
    }
    Ok(end)
}

/// COMMITs stop waiting for the quorum. The WAL is still shipped.
pub(crate) async fn release(parts: &NativeParts, server: &Server) -> Result<String, Error> {
    if parts.attachment.now() != Attachment::Detached {
        is_shipped(parts).await?;
        if parts.attachment.now() == Attachment::Attached {
            // First, so that the coordinator hears of it and promotes no standby from here on (I19).
            restart_epoch(parts, Attachment::Migrating)?;
            is_shipped(parts).await?;
        }
        let (session, _switching) =
            (Session::connect(server.config()).await?, parts.attachment.switches().await);
        parts.shared.change(|state| state.in_role.commits = Some(Commits::Asynchronous));
        if State::read(&session).await?.names_agent() {
            server.set_synchronous(&session, false).await?;
            tracing::info!("protection is off: COMMITs do not wait for the quorum");
        }
        server.directory.set_standby_signal(false)?;
    }
    Ok(format!("{} takes writes, and its COMMITs do not wait for the quorum", parts.config.name))
}

/// Drops the slots and restores the settings. The agent does nothing with the server afterwards.
pub(crate) async fn leave(parts: &NativeParts, server: &Server) -> Result<String, Error> {
    Box::pin(release(parts, server)).await?;
    let (name, session) = (&parts.config.name, ack_state(parts, server).await?);
    if session.in_recovery().await? {
        return Ok(format!("{name} is detached, and has become a standby since"));
    }
    let mut former = settings::former(server, &session).await?;
    let names = settings::effective(&session, &former, NAMES).await?;
    let current = State::read(&session).await?.standby_names;
    let mut done = format!("{name} is detached");
    if names != current && !names.is_empty() && !standbys_stream(&session, &names).await? {
        settings::set(&mut former, NAMES, String::new());
        done += &format!(
            ". {NAMES} stays empty: its former value {names:?} would make COMMITs wait for standbys that are not connected"
        );
    }
    settings::restore(server, &session, &former).await?;
    Ok(done)
}

/// Ends the source role, and drops its slots.
async fn ack_state(parts: &NativeParts, server: &Server) -> Result<Session, Error> {
    if parts.attachment.now() != Attachment::Detached {
        parts.attachment.take(Attachment::Detached)?;
    }
    let mut state = parts.shared.watch();
    if timeout(ROLE_ENDS, state.wait_for(|now| now.phase == Phase::Detached)).await.is_err() {
        refused::<()>("the agent still reads the WAL: retry")?;
    }
    let session = Session::connect(server.config()).await?;
    session.drop_slots().await?;
    Ok(session)
}

async fn standbys_stream(session: &Session, names: &str) -> Result<bool, Error> {
    for _ in 0..STREAMING_ATTEMPTS {
        if settings::are_streaming(session, names).await? {
            return Ok(true);
        }
        sleep(PAUSE).await;
    }
    Ok(false)
}

/// Ships a detached server again. If it has removed WAL since, the log goes on after a gap, which its native standbys
/// have passed.
pub(crate) async fn take(parts: &NativeParts, server: &Server) -> Result<String, Error> {
    let name = &parts.config.name;
    match parts.attachment.now() {
        Attachment::Attached => return Ok(format!("{name} is the source")),
        Attachment::Migrating => is_shipped(parts).await?,
        Attachment::Detached => {
            if Session::connect(server.config()).await?.in_recovery().await? {
                refused::<()>(format!(
                    "{name} is a standby: another server became the primary after `plimsoll detach`. Create a new cluster \
                     there, with new data directories for the agents (docs/start/postgresql.md)"
                ))?;
            }
            restart_epoch(parts, Attachment::Migrating)?;
            if let Err(error) = is_shipped(parts).await {
                ack_state(parts, server).await?;
                refused::<()>(format!("{error}. {name} stays detached"))?;
            }
        }
    }
    catch_up(parts, server).await?;
    Ok(format!("{name} is being replicated, and its COMMITs do not wait for the quorum yet"))
}

/// COMMITs wait for the quorum again, unless the cluster is in observe mode.
pub(crate) async fn hold(parts: &NativeParts, server: &Server) -> Result<String, Error> {
    match parts.attachment.now() {
        Attachment::Attached => {}
        Attachment::Migrating => {
            catch_up(parts, server).await?;
            restart_epoch(parts, Attachment::Attached)?;
            is_shipped(parts).await?;
        }
        Attachment::Detached => {
            refused(format!("{} was detached meanwhile: retry", parts.config.name))?
        }
    }
    Ok(held(parts))
}
