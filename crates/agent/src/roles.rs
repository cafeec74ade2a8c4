//! Runs the role that the coordinator assigns, and switches to the next one when that changes.

use plimsoll_replication::report::MemberRole;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::parts::Parts;
use crate::state::Grip;
use crate::{native, postgres, postgres_server, replica, source};

/// Source, replica or witness, as the coordinator says.
pub(crate) async fn play_role(parts: Parts, stop: CancellationToken) -> Result<(), Error> {
    if let Some(config) = parts.config.postgres().cloned() {
        let role = on_own_thread(postgres::role::run(parts.replica(), config, stop));
        return role.await.unwrap_or(Err(Error::RoleTask));
    }
    if parts.config.server_connection().is_none() {
        parts.shared.phase(MemberRole::Witness, "keeping the log");
        stop.cancelled().await;
        return Ok(());
    }
    let mut view = parts.view.clone();
    let mut held = parts.custody.watch();
    loop {
        let source = view.borrow_and_update().as_ref().map(|view| view.source.clone());
        if source.as_ref().is_some_and(|source| *source != parts.config.name) {
            parts.custody.forget()?;
        } else if source.is_some() {
            parts.seed_requests.drop_unstarted().map_err(Error::Tenure)?;
        }
        let grip = *held.borrow_and_update();
        let term = stop.child_token();
        let mut playing = match source.as_ref() {
            None => tokio::spawn(wait_for(term.clone())),
            Some(source) if *source == parts.config.name && grip == Grip::Gone => {
                tokio::spawn(native::source::leave_alone(parts.native(), term.clone()))
            }
            Some(source) => start(&parts, *source == parts.config.name, term.clone()),
        };
        let moved = async {
            let now = parts.view.borrow().as_ref().map(|view| view.source.clone());
            if now != source {
                return;
            }
            while view.changed().await.is_ok() {
                if view.borrow_and_update().as_ref().map(|view| view.source.clone()) != source {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = moved => {}
            Ok(()) = held.changed() => {}
            // A role ends by itself only where this member cannot go on.
            ended = &mut playing => return ended.unwrap_or(Err(Error::RoleTask)),
        }
        term.cancel();
        // With its thread every task of it has ended: nobody tells anything of it any more.
        playing.await.unwrap_or(Err(Error::RoleTask))?;
        parts.role_over();
        if stop.is_cancelled() {
            return Ok(());
        }
    }
}

fn start(parts: &Parts, is_source: bool, term: CancellationToken) -> JoinHandle<Result<(), Error>> {
    match (parts.postgres_server.clone(), parts.config.server.clone(), is_source) {
        (Some(server), _, true) => {
            on_own_thread(postgres_server::primary::run(parts.source(), server, term))
        }
        (Some(server), _, false) => {
            on_own_thread(postgres_server::standby::run(parts.replica(), server, term))
        }
        (_, Some(server), true) => {
            on_own_thread(source::mysql::server::run(parts.source(), server, term))
        }
        (_, Some(server), false) => {
            on_own_thread(replica::role::run(parts.replica(), server, term))
        }
        (None, None, _) => tokio::spawn(wait_for(term)),
    }
}

/// Runs a role on one thread: its tasks hand each commit on from one to the next, many times, and
/// waking another thread for that costs more than what is done there.
pub(crate) fn on_own_thread(
    role: impl Future<Output = Result<(), Error>> + Send + 'static,
) -> JoinHandle<Result<(), Error>> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::Runtime)?;
        // As a task: what `block_on` itself runs is woken by a system call.
        let role = runtime.spawn(role);
        runtime.block_on(role).unwrap_or(Err(Error::RoleTask))
    })
}

/// The coordinator has not said yet what to play.
pub(crate) async fn wait_for(term: CancellationToken) -> Result<(), Error> {
    term.cancelled().await;
    Ok(())
}
