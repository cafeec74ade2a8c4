//! Point-in-time recovery: replays a log directory or the archive onto a stand-alone server.
//!
//! `server` decides whether the server may be changed and where it starts, `history` provides the committed
//! records, and `target` finds the last one to apply. Nothing is changed until all three agree. The ordinary
//! applier does the rest, so its checkpoint lets an interrupted restore continue (I8).

mod history;
mod server;
mod target;

use std::path::Path;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Coded;
use plimsoll_node::freshness::Visibility;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use self::history::Committed;
pub use self::history::{History, LogDirectory};
pub use self::server::MARK_AS_MEMBER;
use self::server::{Server, Start};
pub use self::target::{Entry, Plan, Point, Target};
use crate::apply::position::backup::Backup;
use crate::apply::position::locate::Position;
use crate::apply::{Applied, Applier, ApplierOptions, ApplierState, Exit, Limits, Seen};

/// A server that stays away for this long ends the restore.
const GIVE_UP: Duration = Duration::from_secs(30);

/// Where the restored server's position comes from.
#[derive(Debug, Clone)]
pub enum Origin {
    Backup(Backup),
    /// `performance_schema.clone_status`.
    Clone,
    Checkpoint,
}

/// A restore that has passed all checks and has changed nothing yet.
pub struct Restore {
    server: Server,
    log: Committed,
    /// `None` if the server's checkpoint has the position already.
    position: Option<Position>,
    /// The last record that the server has.
    pub start: Lsn,
    pub plan: Plan,
}

/// The state in which a restore leaves the server.
pub struct Finished {
    pub read_only: bool,
}

impl Restore {
    /// Records from the archive are kept under `temporary`. Blocks its thread.
    pub fn prepare(
        runtime: &Handle,
        config: ServerConfig,
        origin: Origin,
        (history, temporary): (&History, &Path),
        target: &Target,
    ) -> Result<Restore, Error> {
        let opening = Box::pin(Server::open(config, history.cluster, origin));
        let (mut server, start) = runtime.block_on(opening)?;
        let folder = temporary.join(server.folder_name());
        let (log, position) = history.load(runtime, &start, target, &folder)?;
        let start = match (start, &position) {
            (_, Some(position)) => position.lsn,
            (Start::Checkpoint { applied, .. }, None) => applied,
            (Start::Backup { .. }, None) => unreachable!("a backup is always located"),
        };
        let plan = target.plan(&log.reader, log.through, start)?;
        if let Some(first) = &plan.first {
            runtime.block_on(server.refuse_source(&log.reader, first))?;
        }
        Ok(Restore { server, log, position, start, plan })
    }

    /// Whether an earlier restore has brought the server to `start`.
    pub fn continues(&self) -> bool {
        self.server.continues()
    }

    /// Applies the plan, and reports each applied LSN. `None` if `stop` came first.
    pub async fn run(
        mut self,
        stop: CancellationToken,
        progress: impl Fn(Lsn),
    ) -> Result<Option<Finished>, Error> {
        if let Some(last) = self.plan.last.as_ref().map(|last| last.lsn) {
            let (cluster, position) = (self.log.reader.cluster(), self.position.as_ref());
            self.server.begin(cluster, position, self.plan.first_ddl).await?;
            let reached = Box::pin(self.replay(last, stop, progress)).await;
            if !matches!(reached, Ok(true)) {
                // The server may be gone, and then the earlier count stays.
                let _ = self.server.count_tables(None).await;
                return reached.map(|_| None);
            }
        }
        let applied = self.plan.last.map_or(self.start, |last| last.lsn);
        Box::pin(self.server.finish(&self.log.reader, applied)).await.map(Some)
    }

    async fn replay(
        &self,
        last: Lsn,
        stop: CancellationToken,
        progress: impl Fn(Lsn),
    ) -> Result<bool, Error> {
        let options = ApplierOptions {
            member: server::member(),
            server: self.server.config.clone(),
            replica_binlog: false,
            limits: Limits::default(),
        };
        let (_visible, visible) = watch::channel(Some(last));
        let seen = Seen { visible, written: watch::channel(None).1 };
        let (reports, mut applied) = watch::channel(Applied::unknown());
        let applier =
            Applier::new(options, self.log.reader.clone(), seen, reports, Visibility::default());
        let mut applying = Box::pin(applier.run(stop.clone()));
        let (mut blocked, mut gave_up) = (None::<(Instant, Coded)>, None);
        let exit = loop {
            let deadline =
                blocked.as_ref().map_or_else(Instant::now, |(since, _)| *since + GIVE_UP);
            tokio::select! {
                exit = &mut applying => break exit,
                Ok(()) = applied.changed() => {}
                () = sleep_until(deadline), if blocked.is_some() && !stop.is_cancelled() => {
                    gave_up = blocked.take().map(|(_, why)| why);
                }
            }
            let Applied { lsn, state, .. } = applied.borrow_and_update().clone();
            blocked = match state {
                ApplierState::Retrying(why) => blocked.or(Some((Instant::now(), why))),
                _ => None,
            };
            lsn.into_iter().for_each(&progress);
            if lsn >= Some(last) || gave_up.is_some() {
                stop.cancel();
            }
        };
        match (exit, gave_up) {
            // The applier reads ahead, so it may have failed at a record after the target.
            _ if applied.borrow().lsn >= Some(last) => Ok(true),
            (Exit::Failed(error), _) => Err(error.into()),
            (Exit::Stopped, Some(why)) => Err(why.into()),
            (Exit::Stopped, None) => Ok(false),
        }
    }
}
