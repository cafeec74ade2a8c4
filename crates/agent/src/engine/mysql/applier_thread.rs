//! The applier's thread, which outlives a role.
//!
//! Committed records are the same in every epoch, so a change of source need not interrupt the transaction that is
//! being applied. The next role takes the running applier over: a replica reports its state again, and a promotion
//! stops it at the EpochStart, before the server's own transactions reach the log.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql_backend::apply::{Applied, Applier, ApplierState, Exit, Seen};
use plimsoll_mysql_backend::power_loss::PowerWatch;
use plimsoll_mysql_backend::views::Views;
use plimsoll_node::Error;
use plimsoll_node::cluster::AckWhen;
use plimsoll_node::config::AgentServer;
use plimsoll_replication::report::Applying;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::applier::applier_options;
use super::queued_ddl;
use crate::engine::thread::on_own_thread;
use crate::parts::Parts;
use crate::replica::relay::{LogProgress, Relay};

type Listener = Box<dyn FnMut(&Applied) + Send>;

/// Clones share everything. Only the current role starts and stops it.
#[derive(Clone)]
pub(crate) struct ApplierThread {
    current: Arc<Mutex<Option<Arc<Running>>>>,
    power: PowerWatch,
    /// The time that appliers have worked at their limit.
    pub busy_micros: Arc<AtomicU64>,
    /// What routers ask for, kept up to date by the appliers.
    pub views: Views,
    runtime: Handle,
    agent_stop: CancellationToken,
}

/// One applier, from its start until it is stopped or fails.
pub(crate) struct Running {
    applied: watch::Receiver<Applied>,
    epoch_start: watch::Sender<Option<Lsn>>,
    /// Called on the applier's thread, so that a waiting reader needs no further wake-up.
    listener: Mutex<Option<Listener>>,
    cancel: CancellationToken,
    ended: CancellationToken,
    exit: Mutex<Option<Exit>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ApplierThread {
    /// Call it on a runtime that outlives the roles.
    pub fn new(power: PowerWatch, agent_stop: &CancellationToken) -> ApplierThread {
        ApplierThread {
            current: Arc::default(),
            power,
            busy_micros: Arc::default(),
            views: Views::default(),
            runtime: Handle::current(),
            agent_stop: agent_stop.clone(),
        }
    }

    /// The applier, if it has a session and no error.
    pub fn working(&self) -> Option<Arc<Running>> {
        lock(&self.current).clone().filter(|one| {
            let applied = one.applied.borrow();
            let is_over = one.cancel.is_cancelled() || one.ended.is_cancelled();
            applied.life != 0 && applied.state == ApplierState::Running && !is_over
        })
    }

    /// Returns when no applier runs. The server may still be executing its last statement. Cancel-safe.
    pub async fn stop(&self) {
        let Some(running) = lock(&self.current).clone() else { return };
        running.cancel.cancel();
        running.ended.cancelled().await;
    }

    /// The working applier, or else a new one.
    pub async fn take_over(&self, parts: &Parts, server: &AgentServer) -> Arc<Running> {
        if let Some(running) = self.working() {
            return running;
        }
        self.stop().await;
        let (applied_to, applied) = watch::channel(Applied::unknown());
        let (epoch_start, listener, ended, exit) = Default::default();
        let cancel = self.agent_stop.child_token();
        let running = Arc::new(Running { applied, epoch_start, listener, cancel, ended, exit });
        *lock(&self.current) = Some(running.clone());

        let log = LogProgress { visible: parts.log.visible(), written: parts.log.written() };
        let (relay, LogProgress { visible, written }) =
            Relay::new(log, parts.hold.clone(), parts.shared.readers.clone());
        let (relay, view) =
            (relay.with_epoch_start(running.epoch_start.subscribe()), parts.view.clone());
        let applier = Applier::new(
            applier_options(&parts.shared, server),
            parts.log.reader().clone(),
            Seen { visible, written },
            applied_to,
            parts.freshness.visibility.clone(),
        )
        .checked_by(self.power.clone())
        .noting_ddl_in(self.views.clone())
        .counting_busy_time(self.busy_micros.clone());
        let (own, parts, ends) =
            (running.clone(), parts.clone(), running.ended.clone().drop_guard());
        let _outlives_role = self.runtime.enter();
        drop(on_own_thread(async move {
            tokio::spawn(relay.run(move || {
                view.borrow().as_ref().is_some_and(|view| view.ack == AckWhen::Applied)
            }));
            tokio::spawn(
                own.ended.clone().run_until_cancelled_owned(queued_ddl::follow(parts.clone())),
            );
            own.run(applier, &parts).await;
            drop(ends);
            // The relay still answers `plimsoll verify` for an applier that has failed.
            own.cancel.cancelled().await;
            Ok(())
        }));
        running
    }
}

impl Running {
    async fn run(&self, applier: Applier, parts: &Parts) {
        let applier = applier.reporting_to(parts.shared.applying.clone());
        let (mut applying, mut applied) =
            (Box::pin(applier.run(self.cancel.clone())), self.applied.clone());
        let exit = loop {
            tokio::select! {
                exit = &mut applying => break exit,
                () = parts.attachment.keeps_off(true), if !self.cancel.is_cancelled() => self.cancel.cancel(),
                Ok(()) = applied.changed() => self.notify(),
            }
        };
        self.notify();
        parts.shared.applying.send_replace(Applying::default());
        *lock(&self.exit) = Some(exit);
    }

    fn notify(&self) {
        if let Some(listener) = &mut *lock(&self.listener) {
            listener(&self.applied.borrow());
        }
    }

    /// Fails if the thread has panicked.
    async fn exit(&self) -> Result<Exit, Error> {
        self.ended.cancelled().await;
        lock(&self.exit).take().ok_or_else(Error::task_failed)
    }

    /// Passes each change to `listener`, until the applier exits or until `stop`, which leaves it running.
    pub async fn report(
        &self,
        listener: Listener,
        stop: &CancellationToken,
    ) -> Result<Exit, Error> {
        *lock(&self.listener) = Some(listener);
        self.notify();
        let exit = stop.run_until_cancelled(self.exit()).await;
        *lock(&self.listener) = None;
        exit.unwrap_or(Ok(Exit::Stopped))
    }

    /// Returns when the server has everything up to the EpochStart `start`, which must be committed (I4).
    pub async fn reaches(&self, start: Lsn) -> Result<(), Error> {
        self.epoch_start.send_replace(Some(start));
        if self.applied.clone().wait_for(|applied| applied.lsn >= Some(start)).await.is_ok() {
            return Ok(());
        }
        match self.exit().await? {
            Exit::Failed(error) => Err(error.into()),
            Exit::Stopped => Err(Error::task_failed()),
        }
    }
}
