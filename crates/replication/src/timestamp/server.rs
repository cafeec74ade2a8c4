//! A timestamp server: its thread, its disk and its connections around `server_core`.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::blocking::blocking;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::wall_clock::Time;
use plimsoll_node::wire::{Connection, Receiver, Sender};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};
use wal::{Disk, Incarnation, Timestamp};

use super::error;
use super::message::{Answer, BYTES_MAX, Refusal, Tick, WELCOME, Welcome};
use super::server_core::{NotIssued, ServerCore};
use super::state::State;
use super::{Succession, TimestampState};

/// Clients at once. A cluster has a few dozen; each costs a task and some kilobytes.
const CLIENTS_MAX: usize = 512;
/// A client that does not read its answers loses its slot after this long.
const SEND_DEADLINE: Duration = Duration::from_secs(5);
/// The pause before retrying a failed write, usually after a full disk.
const SAVE_PAUSE: Duration = Duration::from_millis(500);

/// A host's wall clock, in Unix microseconds. The simulation gives each host its own.
#[derive(Clone)]
pub struct WallClock(pub Arc<dyn Fn() -> i64 + Send + Sync>);

impl std::fmt::Debug for WallClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WallClock")
    }
}

/// For the server tests, whose hosts share one clock: `PLIMSOLL_TEST_CLOCK=PART_OF_PATH=MICROSECONDS`. Not in a release.
fn test_clock_offset(folder: &Path) -> i64 {
    let setting = std::env::var("PLIMSOLL_TEST_CLOCK").ok().filter(|_| cfg!(feature = "sim"));
    let setting = setting.as_deref().and_then(|setting| setting.split_once('='));
    let own = setting.filter(|(part, _)| folder.to_string_lossy().contains(part));
    own.and_then(|(_, micros)| micros.parse().ok()).unwrap_or(0)
}

/// A running timestamp server. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Server {
    shared: Arc<Shared>,
    runtime: Handle,
}

/// What the connections share.
#[derive(Debug)]
struct Shared {
    core: Mutex<ServerCore>,
    instance: Incarnation,
    clock: WallClock,
    clients: Semaphore,
    /// Something is to be made durable.
    unsaved: Notify,
    /// The outcome of the writes so far.
    disk: watch::Sender<Written>,
}

/// Outcomes of writes, the newest.
#[derive(Debug, Clone, Copy)]
struct Written {
    server_state: TimestampState,
    /// The last write has failed.
    failing: bool,
}

impl Server {
    /// Opens or creates the state in `folder`, and serves on its own thread until `stop`. Blocks briefly. The receiver
    /// gets the final result: an error means that the disk did not confirm a write, and the process must end.
    pub fn start(
        folder: &Path,
        stop: CancellationToken,
    ) -> Result<(Server, oneshot::Receiver<Result<(), Error>>), Error> {
        let thread = |source| {
            Error::fatal(Code::SYSTEM, "cannot start the timestamp server's thread").because(source)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(thread)?;
        let offset = test_clock_offset(folder);
        let clock = WallClock(Arc::new(move || Time::now().micros() + offset));
        let (server, keeping) =
            Server::new(&Disk::system(), clock, folder, runtime.handle(), stop)?;
        let (ended, end) = oneshot::channel();
        let serving = move || {
            // Spawned as a task, because waking the future of `block_on` itself costs a system call.
            let kept = runtime.block_on(runtime.spawn(keeping));
            // Gone: the agent is ending.
            let _ = ended.send(kept.unwrap_or(Ok(())));
        };
        std::thread::Builder::new().name("timestamps".to_owned()).spawn(serving).map_err(thread)?;
        Ok((server, end))
    }

    /// Creates a server that runs on `runtime`, and the future that persists its state.
    pub fn new(
        disk: &Disk,
        clock: WallClock,
        folder: &Path,
        runtime: &Handle,
        stop: CancellationToken,
    ) -> Result<(Server, impl Future<Output = Result<(), Error>> + Send + use<>), Error> {
        let (state, kept) = State::open(disk, folder)?;
        let (instance, configuration) = (state.instance(), kept.configuration);
        let server_state = TimestampState { instance, configuration, limit: kept.limit };
        let shared = Arc::new(Shared {
            core: Mutex::new(ServerCore::start(kept)),
            instance,
            clock,
            clients: Semaphore::new(CLIENTS_MAX),
            unsaved: Notify::new(),
            disk: watch::Sender::new(Written { server_state, failing: false }),
        });
        let server = Server { shared: shared.clone(), runtime: runtime.clone() };
        info!(%instance, configuration, "timestamp server ready");
        Ok((server, async move { keep(state, &shared, &stop).await }))
    }

    /// Updates the server configuration. Updates may arrive late, twice and in any order.
    pub fn observe(&self, succession: &Succession) {
        self.shared.core().observe(succession, self.shared.instance);
        self.shared.unsaved.notify_one();
    }

    /// Whether `max_clock_skew` is set.
    pub fn set_commit_wait(&self, is_on: bool) {
        self.shared.core().reserves_short = is_on;
    }

    /// The server's durable state.
    pub fn current_state(&self) -> TimestampState {
        self.shared.disk.borrow().server_state
    }

    /// Returns when it knows of another configuration than `known`, durably.
    pub async fn moved(&self, known: u64) -> TimestampState {
        let mut disk = self.shared.disk.subscribe();
        let moved = disk.wait_for(|disk| disk.server_state.configuration != known).await;
        moved.expect("`shared` holds the sender").server_state
    }

    /// This host's wall clock, in Unix microseconds.
    pub fn wall_clock(&self) -> i64 {
        self.shared.clock.0()
    }

    /// The first message to a client.
    pub(super) fn welcome(&self) -> Welcome {
        self.shared.welcome()
    }

    /// As for a client of this configuration.
    pub(super) async fn issue(&self, configuration: u64, tick: Tick) -> Result<Timestamp, Refusal> {
        self.shared.issue(configuration, tick).await
    }

    /// Serves a client until it goes, on the server's own thread.
    pub fn serve(&self, connection: Connection) {
        let peer = connection.peer().clone();
        let shared = self.shared.clone();
        let (connection, runtime) = match connection.hand_to(&self.runtime) {
            Ok(handed) => handed,
            Err(error) => {
                debug!(
                    peer = peer.name,
                    error = causes(&error),
                    "a timestamp client disconnected immediately"
                );
                return;
            }
        };
        runtime.spawn(async move {
            let Ok(_place) = shared.clients.try_acquire() else {
                warn!(code = %Code::TIMESTAMP_CLIENT, address = %peer.address,
                    error = "too many clients", "connection to a client ended");
                return;
            };
            debug!(peer = peer.name, role = %peer.role, "client connected");
            if let Err(error) = shared.answer(connection).await {
                warn!(code = %Code::TIMESTAMP_CLIENT, address = %peer.address,
                    error = causes(&error), "connection to a client ended");
            }
        });
    }
}

/// Makes durable what the core wants, one write after another, until `stop`; never leaves one half-way.
/// Fails only on a disk that cannot be trusted.
async fn keep(state: State, shared: &Shared, stop: &CancellationToken) -> Result<(), Error> {
    let state = Arc::new(state);
    loop {
        let unsaved = shared.core().unsaved();
        let Some(kept) = unsaved else {
            tokio::select! {
                () = shared.unsaved.notified() => continue,
                () = stop.cancelled() => return Ok(()),
            }
        };
        let disk = state.clone();
        let saving = blocking(move || disk.save(kept));
        match saving.await.expect("saving does not panic and is not cancelled") {
            Ok(()) => {
                shared.core().saved(kept);
                let (configuration, limit) = (kept.configuration, kept.limit);
                let server_state =
                    TimestampState { instance: shared.instance, configuration, limit };
                shared.disk.send_replace(Written { server_state, failing: false });
                debug!(limit, configuration, id = kept.id, "state is durable");
            }
            Err(failure) if failure.class() == ErrorClass::Fatal => return Err(failure),
            Err(failure) => {
                let error = causes(&failure);
                error!(code = %failure.code(), error, "cannot write a new timestamp limit to disk; timestamps will run out");
                shared.disk.send_modify(|disk| disk.failing = true);
                tokio::select! {
                    () = tokio::time::sleep(SAVE_PAUSE) => {}
                    () = stop.cancelled() => return Ok(()),
                }
            }
        }
    }
}

impl Shared {
    fn core(&self) -> MutexGuard<'_, ServerCore> {
        // A panic in the core leaves no half-done change: every change is its last statement.
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(&self, connection: Connection) -> Result<(), Error> {
        let peer = connection.peer().name.clone();
        let (sender, receiver) = connection.split();
        let mut sender: Sender = sender.with_deadline(SEND_DEADLINE);
        let mut receiver: Receiver = receiver.with_limit(BYTES_MAX);
        let welcome = self.welcome();
        sender.send(WELCOME, &[&welcome.encode()]).await?;
        while let Some(message) = receiver.next().await? {
            let tick =
                Tick::decode(message.kind, &message.body).ok_or_else(|| error::protocol(&peer))?;
            let result = self.issue(welcome.configuration, tick).await;
            let clock = result.is_ok().then(&*self.clock.0);
            let (kind, body, len) = Answer { request: tick.request, result, clock }.encode();
            sender.send(kind, &[&body[..len]]).await?;
        }
        Ok(())
    }

    fn welcome(&self) -> Welcome {
        let serves = self.core().serves();
        let known = self.disk.borrow().server_state.configuration;
        Welcome {
            configuration: serves.map_or(known, |(configuration, _)| configuration),
            id: serves.map(|(_, id)| id),
            instance: self.instance,
        }
    }

    fn try_issue(&self, configuration: u64, tick: Tick) -> Result<Timestamp, NotIssued> {
        let mut core = self.core();
        let issued = core.tick(configuration, tick.above, tick.count);
        if core.unsaved().is_some() {
            self.unsaved.notify_one();
        }
        issued
    }

    /// Issues now, or after the limit that it needs is durable, or says why not.
    async fn issue(&self, configuration: u64, tick: Tick) -> Result<Timestamp, Refusal> {
        loop {
            let limit = match self.try_issue(configuration, tick) {
                Ok(last) => return Ok(last),
                Err(NotIssued::Reserve(limit)) => limit,
                Err(NotIssued::OtherConfiguration) => return Err(Refusal::OtherConfiguration),
                Err(NotIssued::Exhausted) => return Err(Refusal::Exhausted),
                Err(NotIssued::TooFar) => return Err(Refusal::TooFar),
                Err(NotIssued::BadCount) => return Err(Refusal::BadCount),
            };
            let mut disk = self.disk.subscribe();
            let there = |disk: &Written| disk.server_state.limit >= limit;
            let moved = disk.wait_for(|disk| there(disk) || disk.failing).await;
            if !moved.is_ok_and(|disk| there(&disk)) {
                return Err(Refusal::NotDurable);
            }
        }
    }
}
