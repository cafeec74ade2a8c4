//! The composition root of a member: builds the parts and joins their channels.
//!
//! In: the agent's options. Out: a running member. Beside a server it is *source* or *replica*, as the
//! coordinator's view says; without one it is a *witness*. Its log answers other members in every
//! role, also when its server is down or its applier has stopped.
//!
//! Transactions flow from the server (`mysql`) through `source` into the log, over the member port
//! (`peers`) to the other logs, and through `replica` or `postgres` into the other servers. `postgres_server` has both
//! roles for a PostgreSQL source. `storage` looks after the
//! log's files. `rejoin` and `native` bring a server into or out of the cluster, and `eligibility` and
//! `verify` check its data. `seed` fills it from another member's `snapshot`. All of them write to `state`, which `http` and `coordinator` report.
//!
//! Decides nothing about data: who may append is `log`'s, what is committed `quorum`'s, what is
//! acknowledged `ack`'s.

mod coordinator;
mod eligibility;
mod error;
mod health;
mod http;
#[cfg(test)]
mod import_cycles;
mod inquiry;
mod mysql;
mod native;
mod parts;
mod peers;
mod postgres;
mod postgres_server;
mod rejoin;
mod replica;
mod roles;
mod seed;
mod snapshot;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod simulated;
mod source;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod verify;

use std::pin::Pin;
use std::sync::Arc;

use anyhow::Context;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::http::Door;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::{Doors, Renewals};
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::log::{self, LogHandle, LogService};
use plimsoll_replication::report::Handle;
use plimsoll_replication::timestamp::{Server, Standing};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::{Disk, Log};

#[doc(hidden)]
pub use coordinator::view_cache::load as last_view;
#[doc(hidden)]
pub use eligibility::{findings::Verified, inventory::Inventory};
pub use error::Error;
#[doc(hidden)]
pub use http::openapi::describe;
pub use http::rewind::Rewind;
#[doc(hidden)]
pub use http::rewind::RewindAnswer;
#[doc(hidden)]
pub use inquiry::{Inquiry, Readiness};
#[doc(hidden)]
pub use mysql::event_scheduler::scheduler_ran;
pub use native::request::{Ask as NativeAsk, Done as NativeDone, Place as NativePlace};
#[doc(hidden)]
pub use postgres_server::stored::was_primary;
#[doc(hidden)]
pub use rejoin::{evidence, held_tail, replay};
#[doc(hidden)]
pub use seed::request::{SeedOptions, request_seed};

use coordinator::link;
use coordinator::timestamp_roster::{self, Timekeeping};
use parts::Parts;

/// Runs a member until `stop`. Ends by itself only where going on would risk data.
///
/// # Errors
/// The reason, for a person: what, where, what to do.
pub async fn run(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    boxed(config, renewals, stop).await
}

/// The box makes this crate compile the future. Otherwise every crate that awaits it compiles it again.
fn boxed(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>> {
    Box::pin(run_member(config, renewals, stop))
}

async fn run_member(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    // The source may have to keep shipping after it was told to stop.
    let (told_to_stop, stop) = (stop, CancellationToken::new());
    let _stops = stop.clone().drop_guard();
    let config = Arc::new(config);
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    let exporter = Exporter::install()?;
    let tasks = TaskTracker::new();
    // The doors open before the log is there: an address that is taken ends the start at once.
    let door = Door::with_origins(&config.access, &config.cluster)?;
    let http = http::server::bind(&config.http, door.clone()).await?;
    let listener = peers::listener::bind(&config.listen, identity.clone()).await?;
    let doors = Doors { identity: identity.clone(), http: Some(door.clone()) };
    tokio::spawn(mysql::health::version::log_unsupported_server(config.clone()));
    let (link, view) = link::link(&config, &identity, &Disk::system(), &tasks, &stop);
    let opened = tokio::select! {
        () = told_to_stop.cancelled() => return Ok(()),
        opened = storage::open::open(&config, view.clone(), &stop) => opened?,
    };
    let (opened, archived) = opened;
    let (server, time_ended) = Server::start(&config.data_dir, stop.clone())?;
    let (log, log_ended) = start_log(&config, opened, &link, server.standing())?;
    let (rosters, roster) = watch::channel(None);
    let following =
        timestamp_roster::follow(server.clone(), link.clone(), view.clone(), rosters, stop.clone());
    tasks.spawn(following);
    let mut parts = Parts::new(
        config,
        (identity, doors, exporter),
        (log, archived),
        (link, view),
        Timekeeping { server, rosters: roster },
        &stop,
    );
    parts.postgres_server = postgres_server::server::Server::open(&parts.config, &parts.shared)?;
    parts.discarded.load().await?;
    eligibility::checker::start(&parts.eligibility(), &tasks, &stop)?;
    tasks.spawn(http::server::serve(http, door, parts.clone(), stop.clone()));
    tasks.spawn(peers::listener::serve(listener, parts.peers(), stop.clone()));
    tasks.spawn(parts.doors.clone().follow(renewals, stop.clone()));
    start_upkeep(&parts, &tasks, &stop);
    tokio::spawn(source::shutdown::run(parts.source(), told_to_stop.clone(), stop.clone()));
    let role = tokio::spawn(roles::play_role(parts, stop.clone()));
    let ended = tokio::select! {
        Ok(Err(error)) = time_ended => Err(error).context("the timestamp server has stopped"),
        ended = log_ended => match ended {
            Ok(ended) => ended.context("the log has stopped; this member acknowledges nothing"),
            Err(_) => Err(Error::RoleTask).context("the log's thread ended unexpectedly"),
        },
        role = role => match role.context("the agent's main task failed") {
            Ok(ended) => ended.map_err(Into::into),
            Err(failed) => Err(failed),
        },
    };
    stop.cancel();
    told_to_stop.cancel();
    tasks.close();
    tasks.wait().await;
    ended
}

/// Starts the log's thread and registers its incarnation, and with it the timestamp server.
fn start_log(
    config: &AgentConfig,
    log: Log,
    link: &Handle,
    timestamps: Standing,
) -> anyhow::Result<(LogHandle, oneshot::Receiver<Result<(), log::Error>>)> {
    let (handle, thread) = LogService::start(&config.log_dir(), log)?;
    link::announce(config, &handle, link, timestamps);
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

/// What a member does whatever its role.
fn start_upkeep(parts: &Parts, tasks: &TaskTracker, stop: &CancellationToken) {
    // On the log's thread, or each flush would wake another one. Not in `tasks`: a hanging disk would delay the stop.
    parts.log.runtime().spawn(parts.committed.clone().follow(parts.log.progress(), stop.clone()));
    storage::recompression::start(&parts.storage(), tasks, stop);
    storage::archive_upload::start(&parts.storage(), tasks, stop);
    tasks.spawn(rejoin::commit_watch::run(parts.rejoin(), stop.clone()));
    tasks.spawn(
        stop.clone().run_until_cancelled_owned(rejoin::binlog_readers::watch(parts.rejoin())),
    );
    tasks.spawn(storage::commit_point::publish(parts.log.clone(), stop.clone()));
    let data_dir = parts.config.data_dir.clone();
    let scheduler = mysql::event_scheduler::save_changes(parts.shared.clone(), data_dir);
    tokio::spawn(stop.clone().run_until_cancelled_owned(scheduler));
    tasks.spawn(storage::repair::run(parts.storage(), stop.clone()));
    tasks.spawn(coordinator::report::tell_coordinator(parts.coordinator(), stop.clone()));
    tasks.spawn(mysql::health::filters::watch(parts.health(), stop.clone()));
    tasks.spawn(storage::maintenance::keep(parts.storage(), stop.clone()));
    tasks.spawn(health::doubted::reach(parts.health(), stop.clone()));
    tasks.spawn(mysql::health::source_probe::run(parts.health(), stop.clone()));
    if let Some(server) = parts.postgres_server.clone() {
        tasks.spawn(postgres_server::probe::run(parts.health(), server.clone(), stop.clone()));
        tasks.spawn(roles::on_own_thread(postgres_server::feed::run(
            parts.replica(),
            server,
            stop.clone(),
        )));
    }
    tasks.spawn(coordinator::position::report(parts.coordinator(), stop.clone()));
    tasks.spawn(coordinator::performance::watch(parts.coordinator(), stop.clone()));
}
