//! Hands runs of a backlog to the further sessions, and applies on the main session whatever fails there.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use plimsoll_mysql::server::text;
use plimsoll_node::metrics::{APPLY_RUNS, APPLY_SESSIONS};
use tokio::time::Instant;
use wal::Lsn;

use super::connections;
use super::parallel::{Backlog, Ended, FurtherSession};
use super::worker::Worker;
use crate::apply::Error;
use crate::apply::plan::packet::Part;
use crate::apply::plan::run::{BYTES_MAX, Known};
use crate::apply::plan::schedule::{Item, Scheduler};
use crate::apply::plan::work::{Apply, Work, is_plain};
use crate::apply::position::{checkpoint, lock};
use crate::apply::table_name::TableName;

/// A batch of this length shows that one session is near its limit: it had to wait for one as long.
const FULL_BATCH: Duration = Duration::from_millis(40);
/// A step that took longer has waited for something.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Whether it has nothing but row events.
fn may_be_in_run(item: &Item<Work>) -> bool {
    let has_only_rows = |Apply { changes, .. }: &Apply| {
        changes.parts.iter().all(|part| matches!(part, Part::Rows(_)))
            && changes.statements.is_none()
            && changes.first_chunk.is_none()
            && !changes.rolled_back
    };
    is_plain(item) && item.bytes <= BYTES_MAX / 2 && item.work.apply().is_none_or(has_only_rows)
}

impl Worker<'_> {
    /// Starts the next run, if there is a backlog and a session for it.
    pub async fn start_run(
        &mut self,
        scheduler: &mut Scheduler<Work>,
        visible: Option<Lsn>,
    ) -> Result<bool, Error> {
        let is_bound = self.parts.options.replica_binlog
            || self.early.is_some()
            || self.intent.is_some()
            || self.temporary.any_open();
        let Some(slot) = self.parallel.free_slot().filter(|_| !is_bound) else { return Ok(false) };
        // A single run gains nothing.
        let size = (self.parallel.tuner.run_bytes(), usize::from(self.parallel.is_empty()));
        let Some(count) = scheduler.peek_run(visible, size, may_be_in_run) else {
            return Ok(false);
        };
        if self.parallel.allowed.is_none() {
            self.parallel.allowed = Some(connections::allowed(&mut self.session, 0).await?);
            return Ok(true);
        }
        let items: Vec<&Item<Work>> = scheduler.waiting().take(count).collect();
        let Some((known, checkpoint)) = self.prepare_run(&items).await? else { return Ok(false) };
        let Some(session) = Box::pin(self.further_session(slot)).await else { return Ok(false) };
        let items = scheduler.take(count);
        items.last().into_iter().for_each(|last| self.parts.shown.may_show(last.mark.timestamp));
        if self.parallel.is_empty() {
            self.last_commit = Instant::now();
        }
        self.prefetch.idle();
        self.parallel.start((slot, session), items, known, checkpoint);
        Ok(true)
    }

    /// What planning needs, and the statement that moves the checkpoint. `None` if the main session must apply the items.
    async fn prepare_run(
        &mut self,
        items: &[&Item<Work>],
    ) -> Result<Option<(Known, String)>, Error> {
        let applies: Vec<&Apply> = items.iter().filter_map(|item| item.work.apply()).collect();
        let (Some(last), Some(end)) = (applies.last(), items.last()) else { return Ok(None) };
        let changed: Vec<&TableName> = applies.iter().flat_map(|it| &it.changes.tables).collect();
        // Asking needs the usual lock timeouts.
        self.restore_lock_waits().await?;
        self.engines.trim();
        self.engines.learn(&mut self.session, changed.iter().copied()).await?;
        if !changed.iter().all(|table| self.engines.rolls_back(table)) {
            return Ok(None);
        }
        if self.parallel.tuner.has_fixed_runs() {
            self.keys.reset_budget();
        }
        let Some((tables, related)) =
            Box::pin(self.keys.for_run(&mut self.session, &changed)).await?
        else {
            return Ok(None);
        };
        let mut checkpoint = checkpoint::advance(&end.mark, self.format.lsn, Some(&last.origin));
        checkpoint += &format!(" AND {}", lock::is_held_by(self.session.id()));
        checkpoint.extend(self.parallel.last_lsn().map(|lsn| format!(" AND lsn={lsn}")));
        Ok(Some((
            Known { tables, related, checksum: self.format.checksum, limit: self.limit },
            checkpoint,
        )))
    }

    async fn further_session(&mut self, slot: usize) -> Option<FurtherSession> {
        match self.parallel.take_session(slot) {
            Some(session) if session.format.event == self.format.event => return Some(session),
            Some(outdated) => outdated.close().await,
            None => {}
        }
        let opened = FurtherSession::open(&self.parts.options.server, slot, &self.format).await;
        if let Err(error) = &opened {
            tracing::info!(%error, "the applier cannot open a further session");
            self.parallel.allowed = Some(slot);
            self.parallel.tuner.gave_up();
        }
        opened.ok()
    }

    /// The oldest run has ended. `is_behind`: more than the runs under way was waiting.
    pub async fn run_ended(&mut self, ended: Ended, is_behind: bool) -> Result<(), Error> {
        let (sessions, under_way) = (self.parallel.tuner.sessions(), self.parallel.len() + 1);
        metrics::gauge!(APPLY_SESSIONS).set(under_way as f64);
        let mut bytes = ended.items.iter().map(|item| item.bytes).sum();
        match ended.items.last() {
            Some(last) if ended.is_committed => {
                metrics::counter!(APPLY_RUNS, "outcome" => "committed").increment(1);
                self.reached(last.mark);
            }
            _ => bytes = Box::pin(self.repeat_runs(ended.items)).await?,
        }
        if self.parallel.is_empty() && self.parallel.is_aborted() {
            self.parallel.reset();
        }
        let time = std::mem::replace(&mut self.last_commit, Instant::now()).elapsed();
        let share = time.min(STEP_MAX).mul_f64((under_way as f64 / sessions as f64).min(1.0));
        self.count_busy(share);
        if is_behind && sessions > 1 {
            self.parallel.tuner.applied(bytes, time, Backlog::LONG);
        }
        let sessions = self.parallel.tuner.sessions();
        self.parallel.close_from(if sessions > 1 { sessions } else { 0 }).await;
        Ok(())
    }

    /// Applies a batch on the main session, and measures it.
    pub async fn measured_batch(&mut self, items: Vec<Item<Work>>) -> Result<Duration, Error> {
        let (began, bytes) = (Instant::now(), items.iter().map(|item| item.bytes).sum());
        let behind = self.parts.visible.borrow().zip(items.last());
        let records =
            behind.map_or(0, |(visible, last)| visible.get().saturating_sub(last.mark.lsn.get()));
        let batches_left = records as f64 / items.len() as f64;
        self.batch(items).await?;
        let time = began.elapsed();
        metrics::gauge!(APPLY_SESSIONS).set(1);
        if time >= FULL_BATCH {
            self.count_busy(time);
        }
        let is_on_disk = self.prefetch.window().is_some();
        let backlog = Backlog { bytes: bytes as f64 * batches_left, is_on_disk };
        // What cannot be in a run counts for the rate of several sessions too.
        if records > 0 && (self.parallel.tuner.sessions() == 1 || time >= FULL_BATCH) {
            self.parallel.tuner.applied(bytes, time, backlog);
        }
        Ok(time)
    }

    /// Adds to the time from which the replica's load is computed.
    pub fn count_busy(&self, time: Duration) {
        let micros = u64::try_from(time.min(STEP_MAX).as_micros()).unwrap_or(0);
        self.parts.busy_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Applies what the checkpoint lacks of a failed run and of the later ones. Returns the size of all of them.
    async fn repeat_runs(&mut self, first: Arc<Vec<Item<Work>>>) -> Result<usize, Error> {
        let mut runs = vec![first];
        while !self.parallel.is_empty() {
            runs.push(self.parallel.oldest().await?.items);
        }
        self.parallel.close_from(0).await;
        if !lock::end_further_sessions(&mut self.session).await? {
            return Err(Error::Busy);
        }
        self.parallel.tuner.failed();
        metrics::counter!(APPLY_RUNS, "outcome" => "repeated").increment(runs.len() as u64);
        let found = checkpoint::read(&mut self.session).await?.ok_or(Error::CheckpointLost)?;
        let applied = found.replica_of(self.parts.reader.cluster())?.map(|(lsn, _)| lsn);
        let bytes = runs.iter().flat_map(|items| items.iter()).map(|item| item.bytes).sum();
        for items in runs {
            match items.last() {
                Some(last) if Some(last.mark.lsn) <= applied => self.reached(last.mark),
                _ => self.batch(Arc::unwrap_or_clone(items)).await?,
            }
        }
        Ok(bytes)
    }

    /// Rolls the later runs back if they block the oldest.
    pub async fn check_stall(&mut self) -> Result<(), Error> {
        if self.parallel.stands_still() {
            let waits =
                self.session.row("SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'").await?;
            self.parallel.check_stall(text(&waits, 1).parse().unwrap_or(0));
        }
        Ok(())
    }
}
