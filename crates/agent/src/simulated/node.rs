//! The agent's composition root without MySQL: the same parts, joined in the same way.

use std::sync::Arc;

use plimsoll_node::Error;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::ProcessCredentials;
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::log::LogService;
use plimsoll_replication::report::MemberRole;
use plimsoll_replication::timestamp;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use turmoil::net::TcpListener;
use wal::Disk;

use super::applied::Applied;
use super::server::{CLIENTS, Server};
use super::source::Simulated;
use super::strong_reads::StrongReads;
use crate::coordinator::link;
use crate::coordinator::report::tell_coordinator;
use crate::coordinator::timestamp_roster::{self, Timekeeping};
use crate::engine::Engine;
use crate::engine::reach::reach;
use crate::parts::Parts;
use crate::peers::listener;
use crate::source::role;
use crate::storage::open::open_or_make;

/// A machine with a member on it.
#[derive(Debug, Clone)]
pub struct Host {
    pub config: Arc<AgentConfig>,
    pub disk: Disk,
    pub clock: timestamp::WallClock,
    /// `None`: a witness.
    pub server: Option<Server>,
    pub reads: StrongReads,
}

/// Runs the member until it cannot go on, or its machine dies.
pub async fn run(host: Host) -> anyhow::Result<()> {
    let Host { config, disk, clock, server, reads } = host;
    let (stop, tasks, runtime) = (CancellationToken::new(), TaskTracker::new(), Handle::current());
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    if let (Some(server), Some(known)) = (&server, config.server()) {
        let listener = TcpListener::bind(("0.0.0.0", known.connection.port)).await?;
        tasks.spawn(server.clone().serve(listener));
        let listener = TcpListener::bind(("0.0.0.0", CLIENTS)).await?;
        tasks.spawn(server.clone().serve_clients(listener));
        // An agent that starts beside a running server has missed some of its life.
        server.outlive_agent();
        tasks.spawn(server.clone().watch_commits());
    }
    let listener = listener::bind(&config.listen, identity.clone()).await?;
    let (link, view) = link::link(&config, &identity, &disk, &tasks, &stop);
    let log = open_or_make(&disk, &config, view.clone()).await?;
    let (time, keeping_time) =
        timestamp::Server::new(&disk, clock, &config.data_dir, &runtime, stop.clone())?;
    let (log, mut service) = LogService::new(&config.log_dir(), log, &runtime)?;
    let logging = tokio::spawn(async move { service.run().await });
    link::announce(&config, &log, &link, time.current_state());
    let (rosters, roster) = watch::channel(None);
    tasks.spawn(timestamp_roster::follow(
        time.clone(),
        link.clone(),
        view.clone(),
        rosters,
        stop.clone(),
    ));
    let timekeeping = Timekeeping { server: time, rosters: roster };
    let process_credentials = ProcessCredentials { identity: identity.clone(), http: None };
    let parts = Parts::new(
        config,
        (identity, process_credentials, Exporter::apart()),
        (log, None),
        (link, view),
        timekeeping,
    );
    let engine = Arc::new(Engine::open(&parts, &stop)?);
    tasks.spawn(listener::serve(listener, parts.peers(engine.clone()), stop.clone()));
    tasks.spawn(tell_coordinator(parts.coordinator(), stop.clone()));
    if server.is_some() {
        tasks.spawn(super::probe::run(parts.clone()));
        tasks.spawn(reads.run(parts.peers(engine)));
    }
    tasks.spawn(reach(parts.health(), stop.clone()));
    tokio::select! {
        ended = keeping_time => ended?,
        ended = logging => ended??,
        ended = play(parts, server, stop) => ended?,
    }
    Ok(())
}

/// As the agent's `play_role`.
async fn play(parts: Parts, server: Option<Server>, stop: CancellationToken) -> Result<(), Error> {
    let Some(server) = server else {
        parts.shared.phase(MemberRole::Witness, "keeping the log");
        stop.cancelled().await;
        return Ok(());
    };
    let mut view = parts.view.clone();
    loop {
        let source = view.borrow_and_update().as_ref().map(|view| view.source.clone());
        let cancellation = stop.child_token();
        let (of, at, until) = (parts.clone(), server.clone(), cancellation.clone());
        let playing = match &source {
            None => tokio::spawn(async move {
                until.cancelled().await;
                Ok(())
            }),
            Some(source) if *source == parts.config.name => {
                tokio::spawn(role::run(of.source(), Simulated::new(of.source(), at), until))
            }
            Some(_) => tokio::spawn(follow(of, at, until)),
        };
        while view.borrow().as_ref().map(|view| view.source.clone()) == source {
            view.changed().await.map_err(|_| Error::task_failed())?;
        }
        cancellation.cancel();
        playing.await.unwrap_or(Err(Error::task_failed()))?;
        parts.clear_role();
    }
}

/// Applies what is visible. A former source follows once a later epoch has decided which of its transactions are
/// committed. It is fenced first if it still takes writes.
async fn follow(parts: Parts, server: Server, stop: CancellationToken) -> Result<(), Error> {
    if server.is_open() {
        server.fence();
    }
    let (mut visible, mut applied) = (parts.log.visible(), Applied::default());
    loop {
        let now = *visible.borrow_and_update();
        if let Some(now) = now {
            applied.read(&parts.log, now)?;
            let decided =
                server.source_epoch().is_none_or(|source_epoch| applied.epoch > source_epoch);
            parts.shared.change(|state| state.in_role.is_former_source = !decided);
            if let Some(last) = applied.last.as_ref().filter(|_| decided) {
                server.apply(&applied.numbers);
                parts.applied.set(Some((last.lsn, last.timestamp)));
                parts.shared.phase(MemberRole::Replica, "following");
                parts.shared.change(|state| state.serving = true);
            }
        }
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            changed = visible.changed() => changed.map_err(|_| plimsoll_replication::log::Error::Stopped)?,
        }
    }
}
