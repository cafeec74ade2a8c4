//! The member's log: opened or made, and served to the others.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::{LogFormats, causes};
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Code;
use plimsoll_node::wire::{Connection, Identity, Listener, PeerRole};
use plimsoll_replication::archive::Archive;
use plimsoll_replication::log::{Error, LogHandle, LogService, Progress, PromiseFile};
use plimsoll_replication::report::{
    CoordinatorLink, Handle, Knowledge, LogIdentity, Registration, ServerAddress, View,
};
use plimsoll_replication::ship::message::kind;
use plimsoll_replication::ship::serve;
use plimsoll_replication::timestamp::Standing;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::{Disk, Incarnation, Log, LogOptions};

use super::routers;
use crate::coordinator::view_cache;
use crate::storage::archive_restore;
use crate::storage::archive_upload::Archived;
use crate::{Parts, inquiry};

/// Connections of members that have proved the secret, at once: each costs a task and its buffers.
const CONNECTIONS: usize = 256;

/// Connections of routers at once; each costs a task, and is told of every change.
const ROUTERS: usize = 128;

/// Binds the member port.
pub(crate) async fn bind(listen: &str, identity: Identity) -> anyhow::Result<Listener> {
    Listener::bind(listen, identity).await.context("agent.listen")
}

/// What this agent says of itself; `log` once it is open.
fn registration(
    config: &AgentConfig,
    log: Option<(LogIdentity, &Progress)>,
    timestamps: Option<Standing>,
) -> Registration {
    let server = config.server.as_ref().map(|server| ServerAddress {
        host: server.connection.host.clone(),
        port: server.connection.port,
        family: None,
        uuid: None,
    });
    let known =
        log.map(|(identity, progress)| Knowledge::of_grant(identity.cluster, progress.promised));
    let progress = log.map(|(_, progress)| progress);
    Registration {
        member: config.name.clone(),
        log: log.map(|(identity, _)| identity),
        listen: config.listen.clone(),
        http: config.http.clone(),
        server,
        tail: progress.and_then(|progress| progress.flushed),
        promised: progress.and_then(|progress| progress.promised).map(|shipper| shipper.epoch),
        log_formats: LogFormats::OURS,
        timestamps,
        known,
        weights: true,
    }
}

/// Whether there is a log folder with something in it.
fn is_made(disk: &Disk, config: &AgentConfig) -> bool {
    disk.list(&config.log_dir()).is_ok_and(|entries| !entries.is_empty())
}

/// The link to the coordinators, running from here on; where there is a log, as soon as that is open.
pub(crate) fn link(
    config: &AgentConfig,
    identity: &Identity,
    disk: &Disk,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> (Handle, watch::Receiver<Option<View>>) {
    let (mut link, handle, heard) = CoordinatorLink::new(
        config.coordinators.clone(),
        identity.clone(),
        registration(config, None, None),
    );
    let known = view_cache::load(disk, &config.data_dir);
    link.remember(known.clone());
    if is_made(disk, config) {
        tasks.spawn(link.run_with_log(stop.clone()));
    } else {
        tasks.spawn(link.run(stop.clone()));
    }
    let (shown, view) = watch::channel(None);
    let place = (disk.clone(), config.data_dir.clone());
    tasks.spawn(view_cache::keep(heard, shown, place, known, stop.clone()));
    (handle, view)
}

/// Opens the log, or makes it once the coordinator has said for which cluster (I16). One that has never
/// met a shipper is filled from the archive first, if there is one.
pub(crate) async fn open(
    config: &AgentConfig,
    view: watch::Receiver<Option<View>>,
    stop: &CancellationToken,
) -> anyhow::Result<(Log, Option<Archived>)> {
    let log = open_or_make(&Disk::system(), config, view).await?;
    let Some(archive) = &config.archive else { return Ok((log, None)) };
    let archive = Archive::new(archive, log.cluster());
    // It holds nothing then but what the archive gave: all of that is committed.
    let log = match PromiseFile::new(log.disk(), &config.log_dir()).load()? {
        None => archive_restore::fill(log, &archive, config.keep, stop).await?,
        Some(_) => log,
    };
    Ok((log, Some(Archived::new(archive))))
}

pub(crate) async fn open_or_make(
    disk: &Disk,
    config: &AgentConfig,
    mut view: watch::Receiver<Option<View>>,
) -> anyhow::Result<Log> {
    let folder = config.log_dir();
    let options = LogOptions { segment_bytes: config.segment_bytes };
    let log = if is_made(disk, config) {
        Log::open_on(disk, &folder, options)
            .with_context(|| format!("opening the log in {}", folder.display()))?
    } else {
        let cluster = loop {
            let known = view.borrow_and_update().as_ref().map(|view| view.cluster);
            if let Some(cluster) = known {
                break cluster;
            }
            view.changed().await.map_err(|_| plimsoll_replication::report::Error::Stopped)?;
        };
        disk.create_folders(&config.data_dir)
            .with_context(|| format!("making agent.data_dir = {}", config.data_dir.display()))?;
        let incarnation = Incarnation::from_bytes(rand::random());
        tracing::info!(%cluster, %incarnation, "making a new log");
        Log::create_on(disk, &folder, cluster, incarnation, options)
            .with_context(|| format!("making the log in {}", folder.display()))?
    };
    Ok(log)
}

/// Starts the log's thread and registers its incarnation, and with it the timestamp server.
pub(crate) fn start_log(
    config: &AgentConfig,
    log: Log,
    link: &Handle,
    timestamps: Standing,
) -> anyhow::Result<(LogHandle, oneshot::Receiver<Result<(), Error>>)> {
    let (handle, thread) = LogService::start(&config.log_dir(), log)?;
    announce(config, &handle, link, timestamps);
    let (ended, watch) = oneshot::channel();
    std::thread::Builder::new()
        .name("log-watch".to_owned())
        .spawn(move || {
            if let Ok(result) = thread.join() {
                let _ = ended.send(result);
            }
        })
        .context("starting a thread")?;
    Ok((handle, watch))
}

/// Registers the log's incarnation, and the timestamp server.
pub(crate) fn announce(config: &AgentConfig, log: &LogHandle, link: &Handle, timestamps: Standing) {
    let identity = LogIdentity { cluster: log.cluster(), incarnation: log.incarnation() };
    let progress = log.progress().borrow().clone();
    link.register(registration(config, Some((identity, &progress)), Some(timestamps)));
}

/// Answers other members until stopped. Strangers prove themselves on the process's common threads:
/// whoever knocks, and however often, takes no time of the log's. Only a member that has done so goes
/// over to the log's thread (see [`Connection::hand_to`] for TLS), and a timestamp client to that of the
/// timestamp server.
pub(crate) async fn serve(listener: Listener, parts: Parts, stop: CancellationToken) {
    let room = Arc::new(Semaphore::new(CONNECTIONS));
    let routers = Arc::new(Semaphore::new(ROUTERS));
    let tasks = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let incoming = match accepted {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::warn!(code = %Code::ACCEPT_FAILED, error = %causes(&error), "accept failed");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Ok(place) = room.clone().acquire_owned().await else { break };
        let (parts, stop, routers) = (parts.clone(), stop.clone(), routers.clone());
        let answered = tasks.clone();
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
                    answer_router(router, &routers, parts, stop).await;
                    return;
                }
                Some(Ok(member)) => match member.hand_to(parts.log.runtime()) {
                    Ok((connection, runtime)) => {
                        let answering = answer(
                            connection,
                            place,
                            parts,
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
    parts: Parts,
    stop: CancellationToken,
) {
    let name = router.peer().name.clone();
    let Ok(_place) = places.try_acquire() else {
        tracing::info!(router = name, "too many routers; it tries again");
        return;
    };
    if let Some(Err(error)) = stop.run_until_cancelled(routers::serve(router, parts)).await {
        tracing::info!(router = name, error = %causes(&error), "a router's connection ended");
    }
}

async fn answer(
    connection: Connection,
    _place: OwnedSemaphorePermit,
    parts: Parts,
    common: tokio::runtime::Handle,
    stop: CancellationToken,
) {
    let peer = connection.peer().name.clone();
    let mut halves = serve::halves(connection);
    let ended = |error: plimsoll_node::wire::Error| {
        tracing::info!(error = %causes(&error), "a member's connection ended");
    };
    let first = stop.run_until_cancelled(halves.1.next()).await;
    let Ok(Some(Some(first))) = first.transpose().map_err(ended) else { return };
    if first.kind == kind::INQUIRY {
        let serving = inquiry::serve(halves, first, &parts, &common);
        if let Some(Err(error)) = stop.run_until_cancelled(serving).await {
            ended(error);
        }
        return;
    }
    let applied = parts.applied.watch();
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
