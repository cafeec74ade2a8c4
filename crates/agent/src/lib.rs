//! The composition root of a member: builds the parts and joins their channels.
//!
//! In: the agent's options. Out: a running member. Beside a server it is *source* or *replica*, as the
//! coordinator's view says; without one it is a *witness*. Its log answers other members in every
//! role, also when its server is down or its applier has stopped.
//!
//! Transactions flow from the server through `engine` and `source` into the log, over the member port (`peers`) to the
//! other logs, and through `replica` and `engine` into the other servers. `storage` looks after the log's files. All of
//! them write to `state`, which `http` and `coordinator` report.
//!
//! The *shipper* is the source's agent in one epoch, like a Raft leader in one term. In `plimsoll_replication`, `log`
//! decides which shipper may append, `quorum` what is committed, and `ack` what is acknowledged.
//!
//! `roles::play_role` starts the role. For MySQL, start reading at `engine::mysql::source` for a commit, at
//! `source::role` for a promotion, and at `engine::mysql::replica::repair` for the repair of a diverged replica.
//! Numbers such as I3 name the invariants in docs/internals/invariants.md.

use plimsoll_node::Error;

mod coordinator;
mod engine;
mod error;
mod health;
mod http;
mod inquiry;
mod log_reader;
mod parts;
mod peers;
mod replica;
mod roles;
#[cfg(feature = "sim")]
pub mod simulated;
mod source;
mod state;
mod storage;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::http::HttpAuth;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::{ProcessCredentials, Renewals};
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::log::{self, LogHandle, LogService};
use plimsoll_replication::report::{Handle, View};
use plimsoll_replication::timestamp::{Server, TimestampState};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::{Disk, Log};

pub use coordinator::view_cache::load as last_view;
pub use engine::http::hold::{HoldAnswer, HoldRequest, HoldStep};
pub use engine::mysql::capture::gap::CAUSES as RESYNC_CAUSES;
pub use engine::mysql::eligibility::findings::Verified;
pub use engine::mysql::eligibility::inventory::Inventory;
pub use engine::mysql::event_scheduler::scheduler_ran;
pub use engine::mysql::feed::commit_times::CommitTime;
pub use engine::mysql::feed::own::OwnFeeds;
pub use engine::mysql::feed::request::Refused as FeedRefused;
pub use engine::mysql::http::rewind::Rewind;
pub use engine::mysql::http::rewind::RewindAnswer;
pub use engine::mysql::rejoin::saved_tail::undecided_tail;
pub use engine::mysql::rejoin::{evidence, held_tail, replay};
pub use engine::native::request::{Ask as NativeAsk, Done as NativeDone, NativePosition};
pub use engine::postgres::leave::{is_detached_standby, restore_postgres};
pub use engine::postgres::replica::slots::missing::MissingSlot;
pub use engine::postgres::restart::{Limit, RestartOutlook};
pub use engine::postgres::stored::was_primary;
pub use inquiry::{Inquiry, Readiness};
pub use replica::seed_request::{SeedOptions, request_seed};

use coordinator::link;
use coordinator::timestamp_roster::{self, Timekeeping};
use engine::Engine;
pub use http::bodies;
use parts::Parts;
use storage::replacement;

/// The agent's OpenAPI document.
pub fn describe() -> serde_json::Value {
    engine::http::describe().1
}

/// Runs a member until `stop`. Ends by itself only where going on would risk data.
///
/// # Errors
/// The reason, for a person: what, where, what to do.
pub async fn run(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    run_with_feeds(config, renewals, stop, Arc::default()).await
}

/// As [`run`], and sets `feeds` once the member has started.
///
/// The box makes this crate compile the future. Otherwise every crate that awaits it compiles it again.
pub fn run_with_feeds(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
    feeds: Arc<OnceLock<OwnFeeds>>,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>> {
    Box::pin(run_member(config, renewals, stop, feeds))
}

async fn run_member(
    config: AgentConfig,
    renewals: Renewals,
    stop: CancellationToken,
    feeds: Arc<OnceLock<OwnFeeds>>,
) -> anyhow::Result<()> {
    // The source may have to keep shipping after it was told to stop.
    let (told_to_stop, stop) = (stop, CancellationToken::new());
    let _stops = stop.clone().drop_guard();
    let config = Arc::new(config);
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    identity.set_encryption(config.encryption);
    let exporter = Exporter::install()?;
    let tasks = TaskTracker::new();
    // The doors open before the log is there: an address that is taken ends the start at once.
    let http_auth = HttpAuth::open(&config.access)?;
    let http = http::server::bind(&config.http, http_auth.clone()).await?;
    let listener = peers::listener::bind(&config.listen, identity.clone()).await?;
    let process_credentials =
        ProcessCredentials { identity: identity.clone(), http: Some(http_auth.clone()) };
    tokio::spawn(engine::mysql::health::version::log_unsupported_server(config.clone()));
    replacement::at_start(&config)?;
    let (link, view) = link::link(&config, &identity, &Disk::system(), &tasks, &stop);
    let starting = async {
        let (opened, archived) = storage::open::open(&config, view.clone(), &stop).await?;
        let (server, time_ended) = Server::start(&config.data_dir, stop.clone())?;
        let log = start_log(&config, opened, &link, server.current_state())?;
        anyhow::Ok((log, archived, server, time_ended))
    };
    let known = || last_view(&Disk::system(), &config.data_dir);
    let starting = Box::pin(replacement::if_corrupt(&config, &identity, known, starting));
    let Some(started) = told_to_stop.run_until_cancelled(starting).await else { return Ok(()) };
    let ((log, log_ended), archived, server, time_ended) = started?;
    let timekeeping = follow_views(server, (&link, &view), &tasks, &stop);
    let parts = Parts::new(
        config,
        (identity, process_credentials, exporter),
        (log, archived),
        (link, view),
        timekeeping,
    );
    let engine = Engine::open(&parts, &stop)?;
    engine.start_tasks(&tasks, &stop).await?;
    feeds.get_or_init(|| engine.own_feeds());
    let (routes, document) = engine::http::routes(&engine);
    tasks.spawn(http::server::serve(http, http_auth, routes, document, stop.clone()));
    tasks.spawn(peers::listener::serve(
        listener,
        parts.peers(Arc::new(engine.clone())),
        stop.clone(),
    ));
    tasks.spawn(parts.process_credentials.clone().follow(renewals, stop.clone()));
    start_upkeep(&parts, &engine, &tasks, &stop);
    let exit = Box::pin(engine.clone().before_exit());
    tokio::spawn(source::shutdown::run(parts.source(), exit, told_to_stop.clone(), stop.clone()));
    let replaces_log = Box::pin(replacement::watch(parts.storage()));
    let reads_log = Box::pin(log_reader::run(parts.clone(), &tasks, &stop));
    let role = tokio::spawn(roles::play_role(parts, engine, stop.clone()));
    let ended = tokio::select! {
        why = replaces_log => Err(why.into()),
        Err(error) = reads_log => Err(error),
        Ok(Err(error)) = time_ended => Err(error).context("the timestamp server has stopped"),
        ended = log_ended => match ended {
            Ok(ended) => ended.context("the log has stopped; this member acknowledges nothing"),
            Err(_) => Err(Error::task_failed()).context("the log's thread ended unexpectedly"),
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

/// Keeps the timestamp server and the members' addresses current.
fn follow_views(
    server: Server,
    (link, view): (&Handle, &watch::Receiver<Option<View>>),
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> Timekeeping {
    let (sender, rosters) = watch::channel(None);
    tasks.spawn(timestamp_roster::follow(
        server.clone(),
        link.clone(),
        view.clone(),
        sender,
        stop.clone(),
    ));
    let resolving = coordinator::addresses::keep_resolved(link.clone(), view.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(resolving));
    Timekeeping { server, rosters }
}

/// Starts the log's thread and registers its incarnation, and with it the timestamp server.
fn start_log(
    config: &AgentConfig,
    log: Log,
    link: &Handle,
    timestamps: TimestampState,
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
fn start_upkeep(parts: &Parts, engine: &Engine, tasks: &TaskTracker, stop: &CancellationToken) {
    // On the log's thread, or each flush would wake another one. Not in `tasks`: a hanging disk would delay the stop.
    parts.log.runtime().spawn(parts.committed.clone().follow(parts.log.progress(), stop.clone()));
    storage::recompression::start(&parts.storage(), tasks, stop);
    storage::archive_upload::start(&parts.storage(), tasks, stop);
    tasks.spawn(storage::commit_point::publish(parts.log.clone(), stop.clone()));
    tasks.spawn(storage::repair::run(parts.storage(), stop.clone()));
    tasks.spawn(coordinator::report::tell_coordinator(parts.coordinator(), stop.clone()));
    let needs = engine::retention::Needs::of(engine);
    tasks.spawn(storage::maintenance::keep(parts.storage(), needs, stop.clone()));
    tasks.spawn(coordinator::position::report(parts.coordinator(), stop.clone()));
    tasks.spawn(coordinator::performance::watch(parts.coordinator(), stop.clone()));
}
