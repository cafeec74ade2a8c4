//! The composition root of a member: builds the parts and joins their channels.
//!
//! In: the agent's options. Out: a running member. Beside a server it is *source* or *replica*, as the
//! coordinator's view says; without one it is a *witness*. Its log answers other members in every
//! role, also when its server is down or its applier has stopped.
//!
//! Transactions flow from the server (`mysql`) through `source` into the log, over the member port
//! (`peers`) to the other logs, and through `replica` into the other servers. `storage` looks after the
//! log's files. `rejoin` and `native` bring a server into or out of the cluster, and `eligibility` and
//! `verify` check its data. All of them write to `state`, which `http` and `coordinator` report.
//!
//! Decides nothing about data: who may append is `log`'s, what is committed `quorum`'s, what is
//! acknowledged `ack`'s.

mod coordinator;
mod eligibility;
mod error;
mod http;
mod inquiry;
mod mysql;
mod native;
mod peers;
mod rejoin;
mod replica;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod simulated;
mod source;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod verify;

use std::sync::Arc;

use anyhow::Context;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::Disk;

#[doc(hidden)]
pub use coordinator::view_cache::load as last_view;
#[doc(hidden)]
pub use eligibility::{Inventory, Verified};
pub use error::Error;
#[doc(hidden)]
pub use inquiry::Inquiry;
pub use native::{Ask as NativeAsk, Done as NativeDone, Place as NativePlace};
pub use rejoin::source_marker::Rewind;
#[doc(hidden)]
pub use rejoin::source_marker::RewindAnswer;
#[doc(hidden)]
pub use rejoin::{evidence, held_tail, replay};
#[doc(hidden)]
pub use source::switchover_target::Readiness;

use coordinator::performance::Measured;
use coordinator::timestamp_roster::Timekeeping;
use eligibility::Eligibility;
use http::throttle::Committed;
use native::{Custody, Grip};
use plimsoll_mysql_backend::feed::Feeds;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::http::Door;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::{Doors, Renewals};
use plimsoll_node::token::{self, Token};
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, MemberRole, View};
use plimsoll_replication::timestamp::Server;
use replica::pause::Hold;
use source::catch_up::CatchUp;
use state::shared::{AppliedWatch, Shared};
use storage::archive_upload::Archived;
use storage::maintenance::HeldNow;
use verify::snapshot::Verifications;

/// What every part of an agent is handed.
#[derive(Clone)]
struct Parts {
    config: Arc<AgentConfig>,
    identity: Identity,
    doors: Doors,
    log: LogHandle,
    link: Handle,
    view: watch::Receiver<Option<View>>,
    exporter: Exporter,
    shared: Shared,
    catch_up: CatchUp,
    applied: AppliedWatch,
    committed: Committed,
    /// What keeps the log from becoming shorter.
    held: HeldNow,
    /// Where the log goes on backwards; `None` where it does not.
    archived: Option<Archived>,
    /// Somebody has declared where the replica stands: a stopped applier begins anew.
    adopted: Arc<Notify>,
    held_tail: held_tail::Slot,
    /// Whether the server is ours, or its own replication's.
    custody: Custody,
    /// Who holds it, holds the ACKs back: for milliseconds only.
    acks: Arc<tokio::sync::Mutex<()>>,
    /// Holds the applier back.
    hold: Hold,
    verifications: Verifications,
    eligibility: Eligibility,
    feeds: Feeds,
    /// For routers.
    freshness: Freshness,
    timekeeping: Timekeeping,
    measured: Measured,
}

impl Parts {
    /// As an agent begins: nothing is told yet.
    fn new(
        config: Arc<AgentConfig>,
        (identity, doors, exporter): (Identity, Doors, Exporter),
        (log, archived): (LogHandle, Option<Archived>),
        (link, view): (Handle, watch::Receiver<Option<View>>),
        timekeeping: Timekeeping,
        stop: &CancellationToken,
    ) -> Parts {
        let shared = Shared::new(&config);
        Parts {
            catch_up: CatchUp::new(shared.clone()),
            shared,
            custody: Custody::new(&config),
            feeds: Feeds::new(&config.data_dir.join("feeds"), stop.clone()),
            config,
            identity,
            doors,
            log,
            link,
            view,
            exporter,
            applied: AppliedWatch::default(),
            committed: Committed::default(),
            held: HeldNow::default(),
            archived,
            adopted: Arc::default(),
            held_tail: held_tail::Slot::default(),
            acks: Arc::default(),
            hold: Hold::default(),
            verifications: Verifications::default(),
            eligibility: Eligibility::default(),
            freshness: Freshness::default(),
            timekeeping,
            measured: Measured::default(),
        }
    }

    /// Nothing that a role has told or held outlives it: as source, this member would hand out tokens
    /// for what a successor has never released; as replica, an alarm would stay that nobody clears.
    fn role_over(&self) {
        self.verifications.end_all(&self.hold);
        self.shared.role_over();
        self.applied.set(None);
        self.freshness.shown.role_over();
        drop(self.freshness.closings.take());
    }

    /// A client's token, if it names nothing that was given up.
    fn token(&self, text: &str) -> Result<Token, token::Error> {
        let view = self.view.borrow();
        let given_up = view.as_ref().map_or(&[][..], |view| &view.given_up);
        Token::parse(text, self.log.cluster())?.kept(given_up)
    }

    /// This agent's name to its server as a replica: no two log folders have the same.
    fn replica_uuid(&self) -> String {
        let hex = self.log.incarnation().to_string();
        let part = |from: usize, to: usize| hex.get(from..to).unwrap_or_default();
        let parts = [part(0, 8), part(8, 12), part(12, 16), part(16, 20), part(20, 32)];
        parts.join("-")
    }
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
    // The source may have to keep shipping after it was told to stop.
    let (told_to_stop, stop) = (stop, CancellationToken::new());
    let _stops = stop.clone().drop_guard();
    let config = Arc::new(config);
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    let exporter = Exporter::install()?;
    let tasks = TaskTracker::new();
    // The doors open before the log is there: an address that is taken ends the start at once.
    let door = Door::new(&config.access)?;
    let http = http::server::bind(&config.http, door.clone()).await?;
    let listener = peers::listener::bind(&config.listen, identity.clone()).await?;
    let doors = Doors { identity: identity.clone(), http: Some(door.clone()) };
    tokio::spawn(log_unsupported_server(config.clone()));
    let (link, view) = peers::listener::link(&config, &identity, &Disk::system(), &tasks, &stop);
    let opened = tokio::select! {
        () = told_to_stop.cancelled() => return Ok(()),
        opened = peers::listener::open(&config, view.clone(), &stop) => opened?,
    };
    let (opened, archived) = opened;
    let (server, time_ended) = Server::start(&config.data_dir, stop.clone())?;
    let (log, log_ended) = peers::listener::start_log(&config, opened, &link, server.standing())?;
    let (rosters, roster) = watch::channel(None);
    let following = coordinator::timestamp_roster::follow(
        server.clone(),
        link.clone(),
        view.clone(),
        rosters,
        stop.clone(),
    );
    tasks.spawn(following);
    let parts = Parts::new(
        config,
        (identity, doors, exporter),
        (log, archived),
        (link, view),
        Timekeeping { server, rosters: roster },
        &stop,
    );
    eligibility::start(&parts, &tasks, &stop)?;
    tasks.spawn(http::server::serve(http, door, parts.clone(), stop.clone()));
    tasks.spawn(peers::listener::serve(listener, parts.clone(), stop.clone()));
    tasks.spawn(parts.doors.clone().follow(renewals, stop.clone()));
    start_upkeep(&parts, &tasks, &stop);
    tokio::spawn(source::shutdown::run(parts.clone(), told_to_stop.clone(), stop.clone()));
    let role = tokio::spawn(play_role(parts, stop.clone()));
    let ended = tokio::select! {
        Ok(Err(error)) = time_ended => Err(error).context("the timestamp server has stopped"),
        ended = log_ended => match ended {
            Ok(ended) => ended.context("the log has stopped; this member acknowledges nothing"),
            Err(_) => Err(Error::RoleTask).context("the log's thread ended without a word"),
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

/// Names an unsupported version at once: the roles, which refuse it too, start only after a coordinator answers.
async fn log_unsupported_server(config: Arc<AgentConfig>) {
    let Some(server) = &config.server else { return };
    // The spare port's few connections are for shipping.
    let server =
        plimsoll_node::config::ServerConfig { fallback_port: None, ..server.connection.clone() };
    match plimsoll_mysql::server::Session::connect(&server, replica::role::CONNECT).await {
        Ok(session) => session.close().await,
        Err(error) if error.code() == plimsoll_node::explain::Code::SERVER_VERSION => {
            tracing::error!(code = %error.code(), %error, "the server is refused");
        }
        // The roles report every other error.
        Err(_) => {}
    }
}

/// What a member does whatever its role.
fn start_upkeep(parts: &Parts, tasks: &TaskTracker, stop: &CancellationToken) {
    tasks.spawn(parts.committed.clone().follow(parts.log.progress(), stop.clone()));
    storage::recompression::start(parts, tasks, stop);
    storage::archive_upload::start(parts, tasks, stop);
    tasks.spawn(rejoin::commit_watch::run(parts.clone(), stop.clone()));
    tasks.spawn(storage::repair::run(parts.clone(), stop.clone()));
    tasks.spawn(state::shared::tell_coordinator(parts.clone(), stop.clone()));
    tasks.spawn(mysql::health::filters::watch(parts.clone(), stop.clone()));
    tasks.spawn(storage::maintenance::keep(parts.clone(), stop.clone()));
    tasks.spawn(mysql::health::port_check::reach(parts.clone(), stop.clone()));
    tasks.spawn(mysql::health::source_probe::run(parts.clone(), stop.clone()));
    tasks.spawn(coordinator::position::report(parts.clone(), stop.clone()));
    tasks.spawn(coordinator::performance::watch(parts.clone(), stop.clone()));
}

/// Source, replica or witness, as the coordinator says.
async fn play_role(parts: Parts, stop: CancellationToken) -> Result<(), Error> {
    let Some(server) = parts.config.server.clone() else {
        parts.shared.phase(MemberRole::Witness, "keeping the log");
        stop.cancelled().await;
        return Ok(());
    };
    let mut view = parts.view.clone();
    let mut held = parts.custody.watch();
    loop {
        let source = view.borrow_and_update().as_ref().map(|view| view.source.clone());
        if source.as_ref().is_some_and(|source| *source != parts.config.name) {
            parts.custody.forget()?;
        }
        let grip = *held.borrow_and_update();
        let term = stop.child_token();
        let mut playing = match source.as_ref() {
            None => tokio::spawn(wait_for(term.clone())),
            Some(source) if *source == parts.config.name && grip == Grip::Gone => {
                tokio::spawn(native::leave_alone(parts.clone(), term.clone()))
            }
            Some(source) if *source == parts.config.name => {
                on_own_thread(source::role::run(parts.clone(), server.clone(), term.clone()))
            }
            Some(_) => {
                on_own_thread(replica::role::run(parts.clone(), server.clone(), term.clone()))
            }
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

/// Runs a role on one thread: its tasks hand each commit on from one to the next, many times, and
/// waking another thread for that costs more than what is done there.
fn on_own_thread(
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
async fn wait_for(term: CancellationToken) -> Result<(), Error> {
    term.cancelled().await;
    Ok(())
}
