//! Starts the link to the coordinators, and registers this member.

use plimsoll_node::cluster::LogFormats;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::{LogHandle, Progress};
use plimsoll_replication::report::saved_coordinators;
use plimsoll_replication::report::{
    CoordinatorLink, Handle, Knowledge, LogIdentity, Registration, ServerAddress, View,
};
use plimsoll_replication::timestamp::TimestampState;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::Disk;

use super::{controls_cache, view_cache};
use crate::storage::open::is_made;

/// What this agent says of itself; `log` once it is open.
fn registration(
    config: &AgentConfig,
    log: Option<(LogIdentity, &Progress)>,
    timestamps: Option<TimestampState>,
) -> Registration {
    let server = config.server_connection().map(|server| ServerAddress {
        host: server.host.clone(),
        port: server.port,
        flavor: config
            .postgres_server()
            .map(|_| plimsoll_node::cluster::POSTGRES_FLAVOR.to_owned()),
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

/// The link to the coordinators, running from here on; where there is a log, as soon as that is open.
pub(crate) fn link(
    config: &AgentConfig,
    identity: &Identity,
    disk: &Disk,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> (Handle, watch::Receiver<Option<View>>) {
    let (mut link, handle, received) = CoordinatorLink::new(
        saved_coordinators::after(&config.coordinators, disk, &config.data_dir),
        identity.clone(),
        registration(config, None, None),
    );
    let known = view_cache::load(disk, &config.data_dir);
    link.remember(known.clone());
    link.remember_controls(controls_cache::load(disk, &config.data_dir));
    if is_made(disk, config) {
        tasks.spawn(link.run_with_log(stop.clone()));
    } else {
        tasks.spawn(link.run(stop.clone()));
    }
    let (shown, view) = watch::channel(None);
    let place = (disk.clone(), config.data_dir.clone());
    tasks.spawn(view_cache::keep(received, shown, place, known, stop.clone()));
    let saving =
        saved_coordinators::save(handle.watch_controls(), disk.clone(), config.data_dir.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(saving));
    let saving =
        controls_cache::save(handle.watch_controls(), disk.clone(), config.data_dir.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(saving));
    (handle, view)
}

/// Registers the log's incarnation, and the timestamp server.
pub(crate) fn announce(
    config: &AgentConfig,
    log: &LogHandle,
    link: &Handle,
    timestamps: TimestampState,
) {
    let identity = LogIdentity { cluster: log.cluster(), incarnation: log.incarnation() };
    let progress = log.progress().borrow().clone();
    link.register(registration(config, Some((identity, &progress)), Some(timestamps)));
}
