//! Whether this router can reach the source, for `/readyz` and the cluster's health (I28).
//!
//! The router has no account of its own, so the server logs each probe as a refused login. It therefore probes a new
//! source once, and after that only when its clients' logins or statements get no answer.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::reach::{HOST_REFUSED, accepts_this_host};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Fleet, Target, retransmits};

/// The server closes the connection after this error.
pub(crate) const INIT_CONNECT_FAILED: u16 = 1184;
const PERIOD: Duration = Duration::from_secs(1);
/// Longer than it takes to learn that the source has crashed or moved, and than one lost SYN.
const FAILS_FOR: Duration = Duration::from_millis(2500);
/// After a successful probe.
const PAUSE: Duration = Duration::from_secs(2);
/// So many more failed or slow logins than prompt ones are reported, for [`LOGINS_COUNT_FOR`] after the last.
const BAD_LOGINS: u32 = 3;
const LOGINS_COUNT_FOR: Duration = Duration::from_secs(6);
/// Retransmits count for so long after a statement or login has waited. An old connection is slow to notice a repair.
const WAIT_COUNTS_FOR: Duration = Duration::from_secs(4);
/// Clients give up stuck connections, and the next ones take a moment to get stuck.
const STUCK_COUNTS_FOR: Duration = Duration::from_secs(3);
/// How long a stopping router waits for the leader to take note.
const ANNOUNCE_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// Whether the coordinator says that clients can commit at the source. `None` without a connection to it.
    pub source_works: watch::Sender<Option<bool>>,
    /// A statement has had no answer for a second.
    pub statement_waits: AtomicBool,
    /// The source has answered some statement.
    answered: AtomicBool,
    /// A login has failed or is slow. A firewall may let open connections go on.
    login_fails: AtomicBool,
    /// `router.connections` is reached.
    is_full: AtomicBool,
    /// Recent failed or slow logins: their excess over prompt ones, and the time and cause of the last.
    bad_logins: watch::Sender<Option<(u32, Instant, String)>>,
    /// The router is stopping. Each connection to a coordinator holds a receiver.
    pub stopping: watch::Sender<bool>,
    /// Why the source cannot be reached.
    problem: watch::Sender<Option<String>>,
}

impl Reachability {
    /// Returns when the router cannot reach the source.
    pub async fn cut_off(&self) {
        drop(self.problem.subscribe().wait_for(Option::is_some).await);
    }

    /// Why a new client cannot write through this router.
    pub fn report(&self) -> Option<String> {
        let cut_off =
            self.problem.borrow().as_ref().map(|why| format!("it cannot reach the source: {why}"));
        let full = self.is_full.load(Relaxed).then(|| "router.connections is reached".to_owned());
        let logins = self.bad_logins.borrow().clone();
        let logins =
            logins.filter(|(count, at, _)| *count >= BAD_LOGINS && at.elapsed() < LOGINS_COUNT_FOR);
        cut_off.or(full).or(logins.map(|(.., why)| why))
    }
}

/// The server has ended the session at its start.
fn is_dropped(error: &protocol::Error) -> bool {
    use protocol::Error::{Closed, Io, Server};
    matches!(error, Closed { .. } | Io { .. } | Server { code: INIT_CONNECT_FAILED, .. })
}

impl Fleet {
    /// Tells the leader that this router stops on purpose.
    pub(crate) async fn announce_stop(&self) {
        let stopping = &self.shared.reachability.stopping;
        stopping.send_replace(true);
        drop(timeout(ANNOUNCE_WITHIN, stopping.closed()).await);
    }

    /// A new client has got no prompt answer. That does not fail `/readyz`, since the source may only be busy.
    pub(crate) fn login_failed(&self, why: String) {
        self.shared.reachability.bad_logins.send_modify(|bad| {
            let count = bad.take().map_or(0, |(count, ..)| count);
            *bad = Some(((count + 1).min(2 * BAD_LOGINS), Instant::now(), why));
        });
    }

    /// Whether this router cannot reach a source that works.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.shared.reachability.problem.borrow().is_some()
    }

    /// The source has answered a statement.
    pub(crate) fn source_answered(&self) {
        let answered = &self.shared.reachability.answered;
        // All sessions share this cache line.
        if !answered.load(Relaxed) {
            answered.store(true, Relaxed);
        }
    }

    /// Awaits a login, and has the source probed if the network may be at fault.
    pub(crate) async fn watch_login<T>(
        &self,
        mut login: impl Future<Output = Result<T, protocol::Error>> + Unpin,
    ) -> Result<T, protocol::Error> {
        let began = Instant::now();
        let early = timeout(PERIOD, &mut login).await;
        let fails = match &early {
            Ok(Err(protocol::Error::Server { code, .. })) => HOST_REFUSED.contains(code),
            Ok(Err(protocol::Error::Unreachable { .. })) | Err(_) => true,
            Ok(_) => false,
        };
        self.shared.reachability.login_fails.fetch_or(fails, Relaxed);
        match &early {
            Ok(Err(error)) if fails || is_dropped(error) => {
                self.login_failed(format!("its logins at the source fail: {error}"))
            }
            _ if began.elapsed() >= PERIOD => {
                self.login_failed("its logins at the source take more than 1 s".to_owned())
            }
            _ => self.shared.reachability.bad_logins.send_modify(|bad| {
                *bad =
                    bad.take().and_then(|(count, at, why)| Some((count.checked_sub(1)?, at, why)))
            }),
        }
        match early {
            Ok(done) => done,
            Err(_) => login.await,
        }
    }

    /// Runs until it is dropped.
    pub async fn check_reachability(self, is_full: impl Fn() -> bool) {
        let state = &self.shared.reachability;
        let (mut known, mut failing_since): (Option<Target>, Option<Instant>) = (None, None);
        let (mut last_wait, mut last_stuck): (Option<Instant>, Option<Instant>) = (None, None);
        let is_recent =
            |stuck: Option<Instant>| stuck.is_some_and(|at| at.elapsed() < STUCK_COUNTS_FOR);
        loop {
            let waits = state.statement_waits.swap(false, Relaxed);
            let bad_login = state.bad_logins.borrow().as_ref().map(|(_, at, _)| *at);
            last_wait = waits
                .then(Instant::now)
                .or(last_wait)
                .max(bad_login)
                .filter(|at| at.elapsed() < WAIT_COUNTS_FOR);
            state.answered.store(false, Relaxed);
            sleep(PERIOD).await;
            state.is_full.store(is_full(), Relaxed);
            let (source, began) = (self.source(), Instant::now());
            let current = source.as_ref().ok().cloned();
            let is_new = current.is_some() && current != known;
            if is_new {
                (known, failing_since, last_stuck) = (current.clone(), None, None);
                state.problem.send_replace(None);
                state.bad_logins.send_replace(None);
            }
            let is_suspect =
                state.login_fails.swap(false, Relaxed) || waits && !state.answered.load(Relaxed);
            let source_works = *state.source_works.borrow();
            // One connection may just have lost its state in a firewall.
            let enough = if is_recent(last_stuck) { 1 } else { 2 };
            if let Some(target) = current.as_ref().filter(|_| last_wait.is_some())
                && retransmits::count_stuck(target).await >= enough
            {
                last_stuck = Some(Instant::now());
            }
            let failure = match source {
                Err(_) if source_works.is_none() && known.is_some() => {
                    // The time counts if the source turns out to work.
                    failing_since.get_or_insert(began);
                    continue;
                }
                Err(error) => {
                    (source_works == Some(true) || self.is_cut_off()).then(|| error.to_string())
                }
                Ok(Target { name, host, port }) if is_recent(last_stuck) => Some(format!(
                    "{name} at {host}:{port}: packets are lost; check the MTU and the firewalls"
                )),
                Ok(Target { name, host, port })
                    if is_new || is_suspect || failing_since.is_some() =>
                {
                    let refusal = accepts_this_host(&host, port, FAILS_FOR).await.err();
                    refusal.map(|error| format!("{name} at {host}:{port}: {error}"))
                }
                Ok(_) => continue,
            };
            if self.source().ok() != current {
                // The source has failed or moved meanwhile, or its agent is cut off too. The next round shows which.
                continue;
            }
            failing_since = failure.as_ref().map(|_| failing_since.unwrap_or(began));
            let lasts = failing_since.is_some_and(|since| since.elapsed() >= FAILS_FOR);
            state.problem.send_replace(failure.filter(|_| lasts));
            if failing_since.is_none() && current.is_some() {
                sleep(PAUSE).await;
            }
        }
    }
}
