//! Accepts connections at the member port, and hands each to the part that answers it.

use std::sync::Arc;

use anyhow::Context;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::wire::{Connection, Identity, Listener, PeerRole};
use plimsoll_replication::ship::message::kind;
use plimsoll_replication::ship::serve;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::read_index::ReadIndex;
use super::{PeerParts, inquiries, routers};
use crate::state::AppliedWatch;

/// Connections of members that have proved the secret, at once: each costs a task and its buffers.
const CONNECTIONS: usize = 256;

/// The most router connections at once. Each costs a task, and is sent every change.
const ROUTERS: usize = 128;

/// Binds the member port.
pub(crate) async fn bind(listen: &str, identity: Identity) -> anyhow::Result<Listener> {
    Listener::bind(listen, identity).await.context("agent.listen")
}

/// Serves other members until stopped. New connections authenticate on the process's shared threads, so
/// unauthenticated clients cannot take time from the log's thread. Only an authenticated member moves to the log's
/// thread, and a timestamp client to the timestamp server's.
pub(crate) async fn serve(listener: Listener, parts: PeerParts, stop: CancellationToken) {
    let room = Arc::new(Semaphore::new(CONNECTIONS));
    let routers = Arc::new(Semaphore::new(ROUTERS));
    let (tasks, read_index) = (TaskTracker::new(), ReadIndex::default());
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        // `accept` logs and retries its own failures.
        let Ok(incoming) = accepted else { continue };
        let Ok(place) = room.clone().acquire_owned().await else { break };
        let (parts, stop, routers) = (parts.clone(), stop.clone(), routers.clone());
        let (answered, read_index) = (tasks.clone(), read_index.clone());
        tasks.spawn(async move {
            let met = stop.run_until_cancelled(incoming.handshake()).await;
            let refused = match met {
                Some(Ok(client)) if client.peer().role == PeerRole::TimestampClient => {
                    parts.timekeeping.server.serve(client);
                    return;
                }
                Some(Ok(router)) if router.peer().role == PeerRole::Router => {
                    // Routers leave room for members.
                    drop(place);
                    answer_router(router, &routers, parts, read_index, stop).await;
                    return;
                }
                Some(Ok(member)) => match member.hand_to(parts.log.runtime()) {
                    Ok((connection, runtime)) => {
                        let answering = answer(
                            connection,
                            place,
                            (parts, read_index),
                            tokio::runtime::Handle::current(),
                            stop,
                        );
                        answered.spawn_on(answering, &runtime);
                        return;
                    }
                    Err(error) => error,
                },
                Some(Err(error)) => error,
                None => return,
            };
            tracing::info!(error = %causes(&refused), "a connection was refused");
        });
    }
    tasks.close();
    tasks.wait().await;
}

async fn answer_router(
    router: Connection,
    places: &Semaphore,
    parts: PeerParts,
    read_index: ReadIndex,
    stop: CancellationToken,
) {
    let name = router.peer().name.clone();
    let Ok(_place) = places.try_acquire() else {
        tracing::info!(router = name, "too many router connections; the router will retry");
        return;
    };
    let serving = routers::serve(router, parts, read_index);
    if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
        tracing::info!(router = name, error = %causes(&error), "a router's connection ended");
    }
}

async fn answer(
    connection: Connection,
    _place: OwnedSemaphorePermit,
    (parts, read_index): (PeerParts, ReadIndex),
    common: tokio::runtime::Handle,
    stop: CancellationToken,
) {
    let (peer, address) = (connection.peer().name.clone(), connection.peer().address.ip());
    let mut halves = serve::halves(connection);
    let ended = |error: plimsoll_node::wire::Error| {
        tracing::info!(error = %causes(&error), "a member's connection ended");
    };
    let first = stop.run_until_cancelled(halves.1.next()).await;
    let Ok(Some(Some(first))) = first.transpose().map_err(ended) else { return };
    if first.kind == kind::INQUIRY {
        let serving = inquiries::serve(halves, (first, address), (&parts, &read_index), &common);
        if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
            ended(error);
        }
        return;
    }
    if matches!(first.kind, kind::SEED | kind::EXPORT) {
        // Away from the log's thread.
        let serving = async move { parts.server.send_snapshot(halves, first).await };
        let _ = common.spawn(stop.run_until_cancelled_owned(serving)).await;
        return;
    }
    // A PostgreSQL replica cannot be promoted, so it must not count for `ack = "applied"`.
    let nothing = AppliedWatch::default();
    let applied =
        if parts.config.server_connection().is_some() { &parts.applied } else { &nothing }.watch();
    let serving = serve::serve_from(
        Some(first),
        (peer, halves),
        &parts.config.name,
        parts.log.clone(),
        applied,
    );
    if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
        if error.code() == Code::LOG_DAMAGED {
            parts.shared.damage_met();
        }
        tracing::info!(error = %causes(&error), "a member's connection ended");
    }
}
