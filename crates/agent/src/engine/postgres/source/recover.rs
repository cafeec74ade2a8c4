//! Goes on in the same epoch after one of the primary's processes has crashed, which needs no coordinator.
//!
//! The postmaster then runs crash recovery. A protected primary has a `standby.signal`, so it comes back as a standby.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::capture::LogEnd;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::MemberRole;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::promote::{promote, replays_own_wal};
use super::protection::Protection;
use crate::engine::postgres::server::Server;
use crate::state::Shared;

/// A longer recovery ends the epoch, and a standby takes over.
const WITHIN: Duration = Duration::from_secs(15);
/// The server logs each refused login.
const POLL: Duration = Duration::from_millis(100);
const OFFER_POLLS: u32 = 50;
/// The cause of one more crash within that time is probably on this host.
const CRASHES: (usize, Duration) = (2, Duration::from_secs(300));
const RECOVERING: &str = "the server is recovering from a crash";

/// An epoch's hold on one postmaster. Clones share everything.
#[derive(Clone)]
pub(super) struct Postmaster {
    /// While it answers, the server has not restarted (I17). It is replaced after each recovery.
    pub control: watch::Sender<Arc<Session>>,
    pid_file: String,
    recoveries: watch::Sender<Vec<Instant>>,
}

/// A hot standby can accept reads before it has replayed all of its own WAL.
pub(super) fn refuse_token_reads(shared: &Shared) {
    shared.change(|now| {
        now.in_epoch.recovering = Some(Coded::new(Code::POSTGRES_SERVER, RECOVERING))
    });
}

impl Postmaster {
    pub fn new(control: Session, pid_file: String) -> Postmaster {
        Postmaster {
            control: watch::Sender::new(Arc::new(control)),
            pid_file,
            recoveries: watch::Sender::default(),
        }
    }

    pub fn session(&self) -> Arc<Session> {
        self.control.borrow().clone()
    }

    /// Returns when the control session has ended, unless the agent itself has stopped the server.
    pub async fn crashes(&self, Protection { parts, server }: &Protection) {
        while !self.session().is_closed() || server.step().is_some() {
            sleep(Duration::from_millis(5)).await;
        }
        refuse_token_reads(&parts.shared);
    }

    /// Returns once the same postmaster takes writes again.
    pub async fn recover(&self, protection: &Protection, end: &LogEnd) -> Result<(), Error> {
        let Protection { parts, server } = protection;
        survives(server, &self.pid_file)?;
        self.recoveries.send_modify(|times| times.retain(|at| at.elapsed() < CRASHES.1));
        parts.shared.change(|now| (now.serving, now.in_role.writable) = (false, false));
        parts.shared.phase(MemberRole::Source, RECOVERING);
        let session = Box::pin(log_in(server, &self.pid_file)).await?;
        if session.in_recovery().await? {
            if self.recoveries.borrow().len() >= CRASHES.0 {
                offer_failover(&parts.shared).await;
            }
            self.recoveries.send_modify(|times| times.push(Instant::now()));
            replays_own_wal(server, &session, end).await?;
            // It may have been closed by its successor.
            if !protection.is_still_source().await {
                return Err(Error::new(Kind::Down, "the epoch has ended"));
            }
            promote(protection, &session, end.timeline.number).await?;
        }
        parts.shared.change(|now| now.in_epoch.recovering = None);
        self.control.send_replace(Arc::new(session));
        Ok(())
    }
}

/// A failover ends this role. Without one, as when there is no candidate, the server goes on.
async fn offer_failover(shared: &Shared) {
    tracing::info!("the server keeps crashing; asking for a failover");
    for _ in 0..OFFER_POLLS {
        shared.change(|now| now.in_role.gone = true);
        sleep(POLL).await;
    }
    shared.change(|now| now.in_role.gone = false);
}

fn survives(server: &Server, pid_file: &str) -> Result<(), Error> {
    match server.directory.has_started() && server.directory.confirm(pid_file).is_ok() {
        true => Ok(()),
        false => Err(Error::new(Kind::Down, "the postmaster has exited")),
    }
}

async fn log_in(server: &Server, pid_file: &str) -> Result<Session, Error> {
    let began = Instant::now();
    loop {
        let connected = server.connect_unless_closed().await;
        survives(server, pid_file)?;
        match connected {
            Ok(Some((session, _))) => return Ok(session),
            Ok(None) => return Err(Error::new(Kind::Down, "it accepts no logins as a standby")),
            // A postmaster that is being killed must not delay the failover.
            Err(_) if began.elapsed() < WITHIN => sleep(began.elapsed().min(POLL)).await,
            Err(error) => return Err(error),
        }
    }
}
