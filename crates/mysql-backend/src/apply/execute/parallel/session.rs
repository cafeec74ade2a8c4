//! One of the applier's further sessions: executes a run in stages, and commits it in its turn.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session};
use plimsoll_node::config::ServerConfig;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::read_views;
use crate::apply::plan::{packet, single_byte};
use crate::apply::position::lock;
use crate::apply::sql::context;
use crate::apply::{Error, Format};

const DEADLINE: Duration = Duration::from_secs(5);
/// READ COMMITTED takes few gap locks. A longer wait is for somebody else's lock, and is left to the main session.
const SETTINGS: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED;\
    SET lock_wait_timeout=1,innodb_lock_wait_timeout=1";

/// The state that the runs share.
#[derive(Debug, Clone, Copy, Default)]
pub struct Turns {
    /// The last run that has moved the checkpoint. Its row locks hold up the next one until it has committed.
    sealed: u64,
    /// This run and all later ones roll back.
    aborted: Option<u64>,
    /// Statements that are running, and those that have ended.
    pub executing: u64,
    pub statements: u64,
}

impl Turns {
    pub fn after(run: u64) -> Turns {
        Turns { sealed: run, ..Turns::default() }
    }

    pub(crate) fn is_aborted(&self) -> bool {
        self.aborted.is_some()
    }

    pub(crate) fn abort_from(&mut self, run: u64) {
        self.aborted = Some(self.aborted.map_or(run, |earlier| earlier.min(run)));
    }
}

/// Each `BINLOG` statement of a run, in order, with the run that it waits for.
type Stages = Vec<(u64, Vec<u8>)>;

pub enum Outcome {
    Committed(FurtherSession),
    /// It was rolled back, or its session was lost, perhaps during COMMIT.
    Unknown,
}

pub struct FurtherSession {
    session: Session,
    pub format: Format,
}

impl FurtherSession {
    pub async fn open(
        server: &ServerConfig,
        number: usize,
        format: &Format,
    ) -> Result<FurtherSession, Error> {
        // The spare port is reserved for the sessions that the agent cannot do without.
        let server = ServerConfig { fallback_port: None, ..server.clone() };
        let mut session = Session::open(&server, DEADLINE).await?;
        session.without_binlog().await?;
        if !lock::take_further(&mut session, number).await? {
            return Err(Error::Busy);
        }
        let binlog = packet::binlog_statement(&format.event);
        session
            .execute([format!("{};{SETTINGS};", context::ROWS).as_bytes(), &binlog].concat())
            .await?;
        if session.flavor() == Flavor::Mysql {
            session.execute(server::session_state::MYSQL_APPLIER).await?;
        }
        session.execute(single_byte::ENTER).await?;
        Ok(FurtherSession { session, format: format.clone() })
    }

    pub async fn close(self) {
        self.session.close().await;
    }

    pub async fn execute(
        mut self,
        run: u64,
        planned: JoinHandle<Option<Stages>>,
        checkpoint: String,
        turns: watch::Sender<Turns>,
    ) -> Outcome {
        let committed = match planned.await {
            Ok(Some(stages)) => self.commit(run, stages, &checkpoint, &turns).await,
            Ok(None) | Err(_) => Ok(false),
        };
        match committed {
            Ok(true) => return Outcome::Committed(self),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, run, "a run has failed"),
        }
        turns.send_modify(|turns| turns.abort_from(run));
        // That rolls it back, and an earlier run may be waiting for its locks.
        self.close().await;
        Outcome::Unknown
    }

    /// `false` if it was aborted.
    async fn commit(
        &mut self,
        run: u64,
        mut stages: Stages,
        checkpoint: &str,
        turns: &watch::Sender<Turns>,
    ) -> Result<bool, Error> {
        if stages.last().is_none_or(|(waits_for, _)| *waits_for < run - 1) {
            stages.push((run - 1, Vec::new()));
        }
        let (mut watched, mut own) = (turns.subscribe(), vec!["BEGIN"]);
        for (waits_for, binlog) in stages {
            let is_aborted = |turns: &Turns| turns.aborted.is_some_and(|from| from <= run);
            let due =
                watched.wait_for(|turns| turns.sealed >= waits_for || is_aborted(turns)).await;
            if !due.is_ok_and(|turns| !is_aborted(&turns)) {
                return Ok(false);
            }
            let is_last = waits_for == run - 1;
            own.extend(is_last.then_some(checkpoint));
            let parts = own.iter().map(|sql| sql.as_bytes()).chain([&binlog[..]]);
            let sql = parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&b';');
            let packet = [format!("/* run {run} after {waits_for} */ ").as_bytes(), &sql].concat();
            let affected = self.send(packet, turns).await?;
            if is_last && affected.get(own.len() - 1) != Some(&1) {
                return Err(Error::CheckpointLost);
            }
            own.clear();
        }
        if self.session.flavor() == Flavor::Mariadb && !read_views::wait(&mut self.session).await? {
            return Ok(false);
        }
        // The next run queues on the checkpoint's row, so that both commits can share a flush.
        turns.send_modify(|turns| turns.sealed = run);
        self.send(b"COMMIT".to_vec(), turns).await.map(|_| true)
    }

    async fn send(
        &mut self,
        packet: Vec<u8>,
        turns: &watch::Sender<Turns>,
    ) -> Result<Vec<u64>, Error> {
        let count = |change: fn(&mut Turns)| {
            turns.send_if_modified(|turns| {
                change(turns);
                false
            })
        };
        count(|turns| turns.executing += 1);
        let affected = self.session.execute_unbounded(packet).await;
        count(|turns| {
            (turns.executing, turns.statements) = (turns.executing - 1, turns.statements + 1)
        });
        Ok(affected?)
    }
}
