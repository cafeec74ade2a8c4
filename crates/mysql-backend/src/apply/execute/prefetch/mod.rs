//! Page prefetch: other sessions read the index pages of coming rows, so that the one apply session finds them in the
//! buffer pool instead of waiting for each in turn.
//!
//! In: the applier's next step and the items after it. Out: non-locking SELECTs, whose results are dropped, and the
//! number of transactions that fit into the prefetch window, which limits the applier's slices.
//!
//! Invariants: the applier never waits for this module and never sees its errors. Nothing after a DDL statement is
//! read before that statement has been applied. Only events that the applier still holds are queued (I14).

mod catalog;
mod demand;
mod keys;
mod sessions;
mod task;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use plimsoll_mysql::changes::Dialect;
use plimsoll_node::config::ServerConfig;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use wal::{Lsn, TransactionClass};

use crate::apply::Format;
use crate::apply::plan::packet::Part;
use crate::apply::plan::schedule::{Item, Kind, Scheduler, Step};
use crate::apply::plan::work::Work;

/// A larger item is not decoded: it consists of large values, and decoding would delay the applier's thread.
const ITEM_BYTES_MAX: usize = 4 << 20;

/// The window moves between the slices of a batch. With this many slices in it, the pages of the next ones are
/// read while one is applied.
const SLICES_PER_WINDOW: usize = 3;

/// The table maps and row events of one transaction or chunk.
struct Upcoming {
    lsn: Lsn,
    dialect: Dialect,
    events: Vec<Bytes>,
}

/// The applier's state, as shared with the prefetch task.
#[derive(Default)]
struct Backlog {
    /// The applier could not take all committed records in one step, and has not been idle since.
    behind: bool,
    /// The first record of the step or slice being applied. Kept current only while `behind`.
    applying: Option<Lsn>,
    /// Counts DDL statements, which outdate the index definitions.
    schema_version: u64,
    /// In LSN order, from `applying` on. Empty unless `behind`.
    items: VecDeque<Arc<Upcoming>>,
}

impl Backlog {
    fn advance(&mut self, lsn: Lsn) {
        self.applying = Some(lsn);
        let applied = self.items.partition_point(|item| item.lsn < lsn);
        self.items.drain(..applied);
    }
}

/// The applier's handle. Dropping it ends the task and closes its sessions.
pub(crate) struct Prefetch {
    backlog: watch::Sender<Backlog>,
    /// Items that fit into the window; 0 while prefetch is off.
    window: Arc<AtomicUsize>,
    _task: AbortOnDropHandle<()>,
}

impl Prefetch {
    /// Starts the task, which does not connect until the applier is behind.
    pub fn start(server: &ServerConfig) -> Prefetch {
        // The spare port is reserved for the sessions that the agent cannot do without.
        let server = ServerConfig { fallback_port: None, ..server.clone() };
        let (backlog, watched) = watch::channel(Backlog::default());
        let window = Arc::new(AtomicUsize::new(0));
        let task = tokio::spawn(task::run(server, watched, Arc::clone(&window)));
        Prefetch { backlog, window, _task: AbortOnDropHandle::new(task) }
    }

    /// How many items fit into the window, while prefetch is on.
    pub fn window(&self) -> Option<usize> {
        Some(self.window.load(Ordering::Relaxed)).filter(|&items| items > 0)
    }

    /// How many transactions the applier may send before it calls [`Prefetch::advance`] again.
    pub fn slice(&self) -> usize {
        self.window().map_or(usize::MAX, |items| items / SLICES_PER_WINDOW)
    }

    /// Within a step, the applier has executed everything before `lsn`.
    pub fn advance(&self, lsn: Lsn) {
        self.backlog.send_if_modified(|backlog| {
            let moved = backlog.behind && backlog.applying < Some(lsn);
            if moved {
                backlog.advance(lsn);
            }
            moved
        });
    }

    /// The applier has nothing to do.
    pub fn idle(&self) {
        self.backlog.send_if_modified(|backlog| {
            backlog.items.clear();
            std::mem::take(&mut backlog.behind)
        });
    }

    /// The applier is about to execute `step`, and the log is committed up to `visible`.
    pub fn before(
        &self,
        step: &Step<Work>,
        scheduler: &Scheduler<Work>,
        visible: Option<Lsn>,
        format: &Format,
    ) {
        let (Some(first), Some(last)) = (step.items().first(), step.items().last()) else { return };
        self.backlog.send_if_modified(|backlog| {
            backlog.behind |= visible > Some(last.mark.lsn);
            backlog.schema_version += u64::from(changes_schema(first));
            if !backlog.behind {
                return false;
            }
            backlog.advance(first.mark.lsn);
            if let Ok(dialect) = Dialect::of(&format.event) {
                let queued = backlog.items.back().map(|item| item.lsn);
                let coming = step.items().iter().chain(scheduler.waiting());
                let coming = coming.take_while(|item| !changes_schema(item));
                let new = coming.filter(|item| Some(item.mark.lsn) > queued);
                backlog.items.extend(new.filter_map(|item| upcoming(item, dialect)));
            }
            true
        });
    }
}

/// Whether the rows after this item may have other table definitions or another event format.
fn changes_schema(item: &Item<Work>) -> bool {
    item.kind == Kind::Barrier
        || matches!(&item.work, Work::Apply(apply) if apply.class == TransactionClass::CreateSelect)
}

fn upcoming(item: &Item<Work>, dialect: Dialect) -> Option<Arc<Upcoming>> {
    let Work::Apply(apply) = &item.work else { return None };
    if item.bytes > ITEM_BYTES_MAX {
        return None;
    }
    let mut events = Vec::new();
    for part in &apply.changes.parts {
        if let Part::Rows(groups) = part {
            events.extend(groups.iter().flatten().cloned());
        }
    }
    Some(Arc::new(Upcoming { lsn: item.mark.lsn, dialect, events }))
}
