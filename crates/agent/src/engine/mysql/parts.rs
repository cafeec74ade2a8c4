//! The agent's shared handles with those that only MySQL needs, and the subset that each folder gets.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql_backend::apply::skip::Stop;
use plimsoll_mysql_backend::feed::Feeds;
use plimsoll_mysql_backend::power_loss::PowerWatch;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::applier_thread::ApplierThread;
use super::busy_tables::BusyTables;
use super::eligibility::EligibilityParts;
use super::eligibility::handle::Eligibility;
use super::file_sync::FileSync;
use super::lock_wait::LockWait;
use super::monitor::Monitor;
use super::questions::Questions;
use super::rejoin::RejoinParts;
use super::rejoin::discarded::Discarded;
use super::rejoin::held_tail::Slot;
use super::seed::{SeedParts, before_repair};
use super::semi_sync::SemiSyncParts;
use super::snapshot::SnapshotParts;
use super::snapshot::lease::Verifications;
use crate::parts::Parts;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct MysqlParts {
    agent: Arc<Parts>,
    pub monitor: Monitor,
    pub power: PowerWatch,
    pub file_sync: FileSync,
    pub applier: ApplierThread,
    pub rejoin: RejoinParts,
    pub semi_sync: SemiSyncParts,
    pub eligibility: Eligibility,
    pub verifications: Verifications,
    pub before_repair: before_repair::Slot,
    pub feeds: Feeds,
    pub questions: Questions,
    busy_tables: BusyTables,
    lock_wait: Arc<Mutex<LockWait>>,
    /// At a replica: why its applier is stopped, until it is restarted.
    pub applier_stop: watch::Sender<Option<Arc<Stop>>>,
}

impl Deref for MysqlParts {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.agent
    }
}

impl MysqlParts {
    pub fn new(agent: Parts, stop: &CancellationToken) -> MysqlParts {
        let (monitor, flushed) = (Monitor::new(), super::flushed_run::read(&agent.config.data_dir));
        let power = PowerWatch::new(agent.log.cluster(), &agent.config.name, flushed);
        MysqlParts {
            rejoin: RejoinParts {
                config: agent.config.clone(),
                log: agent.log.clone(),
                view: agent.view.clone(),
                shared: agent.shared.clone(),
                monitor: monitor.clone(),
                identity: agent.identity.clone(),
                power: power.clone(),
                held_tail: Slot::default(),
                closed_by: Arc::default(),
                binlog_server: Arc::default(),
                readers: watch::Sender::default(),
                discarded: Discarded::new(&agent.config.data_dir, agent.shared.clone()),
            },
            semi_sync: SemiSyncParts {
                config: agent.config.clone(),
                log: agent.log.clone(),
                link: agent.link.clone(),
                shared: agent.shared.clone(),
                monitor: monitor.clone(),
                catch_up: agent.catch_up.clone(),
                attachment: agent.attachment.clone(),
            },
            file_sync: FileSync::default(),
            applier: ApplierThread::new(power.clone(), stop),
            eligibility: Eligibility::default(),
            verifications: Verifications::default(),
            busy_tables: BusyTables::default(),
            before_repair: before_repair::Slot::default(),
            lock_wait: Arc::default(),
            feeds: Feeds::new(&agent.config.data_dir.join("feeds"), stop.clone()),
            questions: Questions::default(),
            applier_stop: watch::Sender::default(),
            agent: Arc::new(agent),
            monitor,
            power,
        }
    }

    pub fn applier_stop(&self) -> Option<Arc<Stop>> {
        self.applier_stop.borrow().clone()
    }

    pub fn lock_wait(&self) -> MutexGuard<'_, LockWait> {
        self.lock_wait.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn seed(&self) -> SeedParts {
        SeedParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            eligibility: self.eligibility.clone(),
            freshness: self.freshness.clone(),
            rejoin: self.rejoin.clone(),
            before_repair: self.before_repair.clone(),
            requests: self.seed_requests.clone(),
        }
    }

    pub fn eligibility(&self) -> EligibilityParts {
        EligibilityParts {
            link: self.link.clone(),
            monitor: self.monitor.clone(),
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            eligibility: self.eligibility.clone(),
        }
    }

    pub fn snapshot(&self) -> SnapshotParts {
        SnapshotParts {
            config: self.config.clone(),
            log: self.log.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            catch_up: self.catch_up.clone(),
            hold: self.hold.clone(),
            verifications: self.verifications.clone(),
            busy_tables: self.busy_tables.clone(),
            eligibility: self.eligibility.clone(),
        }
    }
}
