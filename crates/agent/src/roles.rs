//! Runs the role that the coordinator assigns, and switches to the next one when that changes.

use plimsoll_node::Error;
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, native};
use crate::error;
use crate::parts::Parts;
use crate::state::Attachment;

/// Source, replica or witness, as the coordinator says.
pub(crate) async fn play_role(
    parts: Parts,
    engine: Engine,
    stop: CancellationToken,
) -> Result<(), Error> {
    if parts.config.server_connection().is_none() {
        // It can never be the source.
        return engine.start_role(false, stop).await.unwrap_or(Err(Error::task_failed()));
    }
    let mut view = parts.view.clone();
    let mut held = parts.attachment.watch();
    loop {
        let source = view.borrow_and_update().as_ref().map(|view| view.source.clone());
        if source.as_ref().is_some_and(|source| *source != parts.config.name) {
            parts.attachment.forget()?;
        } else if source.is_some() {
            parts.seed_requests.drop_unstarted().map_err(error::state_file)?;
        }
        let attachment = *held.borrow_and_update();
        let cancellation = stop.child_token();
        let mut playing = match source.as_ref() {
            None => engine.await_role(cancellation.clone()),
            Some(source) if *source == parts.config.name && attachment == Attachment::Detached => {
                tokio::spawn(native::source::leave_alone(engine.native(), cancellation.clone()))
            }
            Some(source) => engine.start_role(*source == parts.config.name, cancellation.clone()),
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
        let source_changed = tokio::select! {
            () = stop.cancelled() => false,
            () = moved => true,
            Ok(()) = held.changed() => false,
            // A role ends by itself only where this member cannot go on.
            ended = &mut playing => return ended.unwrap_or(Err(Error::task_failed())),
        };
        cancellation.cancel();
        // All of the role's tasks have ended with its thread, so none can change the state any more.
        playing.await.unwrap_or(Err(Error::task_failed()))?;
        engine.clear_role(source_changed).await;
        parts.clear_role();
        if stop.is_cancelled() {
            return Ok(());
        }
    }
}
