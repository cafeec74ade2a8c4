//! One applier session: sets it up, finds the server's position, and applies records until it ends.

use std::time::Duration;

use plimsoll_mysql::server::startup::{self, Startup};
use plimsoll_mysql::server::{self, Flavor, Session};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use wal::{LogReader, Lsn, Timestamp};

use super::ddl::overrides;
use super::execute::engines::Engines;
use super::execute::parallel::{Parallel, Tuner};
use super::execute::prefetch::Prefetch;
use super::execute::worker::{Parts, Reached, Worker};
use super::plan::packet::PacketLimit;
use super::plan::schedule::{Item, Kind, Scheduler, Step};
use super::plan::work::Work;
use super::position::checkpoint;
use super::position::history;
use super::position::intent::{self, Intent};
use super::position::lock;
use super::read::ahead::Portion;
use super::read::feed::{self, Fed, FeedOptions};
use super::sql::context;
use super::{Error, Format};
use crate::power_loss;

/// For each statement except those that may rightly take long.
const DEADLINE: Duration = Duration::from_secs(30);
/// An idle server is pinged after this long. Otherwise one that has silently gone away would still count as serving
/// reads. A ping delays new records no longer than the server itself would.
const IDLE: Duration = Duration::from_secs(1);
/// Further sessions are closed when they have had no run for so long.
const SESSIONS_KEPT: Duration = Duration::from_secs(2);
/// See [`Tuner::new`].
const FIXED_SESSIONS: &str = "PLIMSOLL_APPLY_SESSIONS";

/// A session that is set up, and its server's position.
pub(crate) struct ReadySession {
    session: Session,
    limit: PacketLimit,
    /// Semi-sync is off, so a logged statement returns.
    may_log: bool,
    pub intent: Option<Intent>,
    /// The last applied record, by the checkpoint.
    pub applied: Option<(Lsn, Timestamp)>,
}

impl ReadySession {
    /// Logs in, makes the server a replica, and reads its position.
    pub async fn of(parts: &Parts, packet_bytes: usize) -> Result<ReadySession, Error> {
        let options = &parts.options;
        let (mut session, limit) =
            super::execute::large_packets::open(&options.server, DEADLINE, packet_bytes).await?;
        server::create_schema(&mut session).await?;
        if !lock::take(&mut session, 0).await? {
            return Err(Error::Busy);
        }
        if let Some(power) = &parts.power
            && power.check(&mut session).await? == power_loss::Mark::PowerLost
        {
            return Err(Error::NoPosition { example: power_loss::CAUSE.to_owned() });
        }
        // Also where native replication has taken over since the last applier.
        overrides::revert(&mut session).await?;
        check_no_native_replication(&mut session).await?;
        if let Some(option) = skipped_errors(&mut session).await? {
            return Err(Error::SkipsErrors { option });
        }
        super::position::logged_batch::recover(&mut session, &parts.reader).await?;
        let applied = match checkpoint::read(&mut session).await? {
            None => first_start(&mut session, parts).await?,
            Some(found) => found.replica_of(parts.reader.cluster())?,
        };
        server::make_replica(&mut session).await?;
        if options.server.manage_settings {
            startup::store(&mut session, Startup::ReadOnly).await?;
            // A former source starts with its owner's values.
            server::flushes::switch_on(&mut session).await?;
        }
        // A replica gets no semi-sync ACKs, so any local statement that is logged, even FLUSH, would hang.
        let may_log = match server::disable_semi_sync(&mut session).await {
            // That COMMIT must not return OK (I3), and it does not block an applier without a binlog.
            Err(server::Error::Waiting { .. }) if !parts.options.replica_binlog => false,
            done => done.map(|()| true)?,
        };
        super::execute::prepared_xa::roll_back_prepared(&mut session).await?;
        session.execute(context::ROWS).await?;
        if session.flavor() == Flavor::Mysql {
            session.execute(server::session_state::MYSQL_APPLIER).await?;
        }
        if options.replica_binlog {
            session.execute(server::session_state::NO_STATEMENT_TEXT).await?;
        }
        let intent = intent::read(&mut session).await?;
        Ok(ReadySession { session, limit, may_log, intent, applied })
    }

    /// Applies until cancelled (`Ok`) or an error occurs. Up to `singly`, each record gets its own server transaction.
    pub async fn work(
        mut self,
        parts: &Parts,
        singly: Option<Lsn>,
        reached: &Reached<'_>,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let next = Lsn::after(self.applied.map(|(lsn, _)| lsn));
        let mut visible = parts.visible.clone();
        if let Some(applied) = self.applied {
            let has = (&parts.reader, applied);
            if !self.wait_until_visible(applied.0, Some(has), &mut visible, cancel).await? {
                return Ok(());
            }
            history::is_ours(&parts.reader, applied).await?;
            if parts.options.replica_binlog {
                // It may have applied without a binlog until now, or come from a backup.
                super::add_gtids_through(&mut self.session, &parts.reader, applied.0).await?;
                crate::gtids::server::forget_native_position(&mut self.session).await?;
            } else if self.may_log {
                let (agent, log) = (&parts.options.server, &parts.reader);
                Box::pin(super::position::names::stop_readers(
                    &mut self.session,
                    agent,
                    log,
                    applied.0,
                ))
                .await?;
            }
        }
        if !self.wait_until_visible(next, None, &mut visible, cancel).await? {
            return Ok(());
        }
        if let Some(first) = parts.reader.first_lsn().filter(|&first| first > next) {
            return Err(Error::LogGone { needed: next, first });
        }
        let (lsn, event) = super::read_log(&parts.reader, move |log| log.format_at(next)).await?;
        let format = Format::new(lsn, event)?;
        let mut worker = Worker {
            parts,
            session: self.session,
            limit: self.limit,
            format: format.clone(),
            intent: self.intent,
            engines: Engines::default(),
            keys: Default::default(),
            temporary: Default::default(),
            programs: Default::default(),
            overriding: None,
            chunked: Default::default(),
            prefetch: Prefetch::start(&parts.options.server),
            parallel: Parallel::new(Tuner::new(std::env::var(FIXED_SESSIONS).ok().as_deref())),
            last_commit: Instant::now(),
            reached,
            at: self.applied.map(|(lsn, _)| lsn),
            early: None,
            early_from: Instant::now(),
            short_lock_waits: false,
        };
        worker.set_format(format.clone()).await?;
        let options = FeedOptions { limit: self.limit, single: parts.options.replica_binlog };
        // Ends with this session: the next one reads from its own checkpoint.
        let done = cancel.child_token();
        let _ends = done.clone().drop_guard();
        let written = parts.written.clone();
        let seen = feed::Seen { visible, written };
        let (feed, early) = feed::start(parts.reader.clone(), next, format, options, seen, done);
        worker.run(feed, early, singly, cancel).await
    }

    /// Waits until `lsn` is visible. `false` if the session ends first. `has` is the server's position, which may be
    /// from another history. Even a shorter log can show that.
    async fn wait_until_visible(
        &mut self,
        lsn: Lsn,
        has: Option<(&LogReader, (Lsn, Timestamp))>,
        visible: &mut watch::Receiver<Option<Lsn>>,
        cancel: &CancellationToken,
    ) -> Result<bool, Error> {
        loop {
            let now = *visible.borrow_and_update();
            if now >= Some(lsn) {
                return Ok(true);
            }
            if let (Some(now), Some((reader, applied))) = (now, has) {
                history::may_be_ours(reader, now, applied).await?;
            }
            tokio::select! {
                () = cancel.cancelled() => return Ok(false),
                changed = visible.changed() => {
                    if changed.is_err() {
                        return Ok(false);
                    }
                }
                () = sleep(IDLE) => check_no_native_replication(&mut self.session).await?,
            }
        }
    }
}

/// Checks that the server is up and has no native replication configured. A stopped channel counts too, because it
/// starts when the server restarts.
async fn check_no_native_replication(session: &mut Session) -> Result<(), Error> {
    match server::native(session).await?.into_iter().next() {
        Some(native) => Err(Error::Native { from: native.source }),
        None => Ok(()),
    }
}

/// A server without a checkpoint starts at the log's beginning if it is empty. Any other must be adopted.
async fn first_start(
    session: &mut Session,
    parts: &Parts,
) -> Result<Option<(Lsn, Timestamp)>, Error> {
    let example = session
        .value(
            "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.TABLES WHERE \
             TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'plimsoll', \
             'information_schema', 'performance_schema') LIMIT 1",
        )
        .await?;
    if let Some(example) = example {
        return Err(Error::NoPosition { example });
    }
    let cluster = parts.reader.cluster();
    checkpoint::place(session, cluster, &parts.options.member, None).await?;
    Ok(None)
}

impl Worker<'_> {
    async fn run(
        &mut self,
        mut feed: Fed,
        mut early: mpsc::Receiver<Vec<Item<Work>>>,
        singly: Option<Lsn>,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let mut scheduler = Scheduler::new(self.parts.options.limits);
        let mut visible = self.parts.visible.clone();
        let mut ended = None;
        let mut last_activity = Instant::now();
        // The last record that was committed early, before the feed delivered it.
        let mut done = None;
        loop {
            scheduler.set_window(self.prefetch.window());
            while ended.is_none() && scheduler.wants_more() {
                match feed.try_recv() {
                    Ok(portion) => ended = take(&mut scheduler, portion, done, singly),
                    Err(_) => break,
                }
            }
            if cancel.is_cancelled() {
                return Ok(());
            }
            let now = *visible.borrow_and_update();
            if self.start_run(&mut scheduler, now).await? {
                continue;
            }
            // The main session waits for the runs under way.
            let is_alone = self.parallel.is_empty();
            if is_alone {
                if self.next_step(&mut scheduler, now).await? {
                    last_activity = Instant::now();
                    continue;
                }
                if let Some(lsn) = self.commit_if_visible(now).await? {
                    (done, last_activity) = (Some(lsn), Instant::now());
                    continue;
                }
                if let Some(error) = ended {
                    return Err(error);
                }
                self.prefetch.idle();
            }
            let until = self.early.as_ref().map(|early| early.until);
            let until = until.or(self.parallel.next_stall_check()).unwrap_or(last_activity + IDLE);
            let is_behind = !is_alone && self.parallel.free_slot().is_none();
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                portion = feed.recv(), if ended.is_none() && scheduler.wants_more() => match portion {
                    Some(portion) => ended = take(&mut scheduler, portion, done, singly),
                    None if cancel.is_cancelled() => return Ok(()),
                    None => return Err(Error::ReaderGone),
                },
                changed = visible.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                }
                run = self.parallel.oldest() => {
                    self.run_ended(run?, is_behind).await?;
                    last_activity = Instant::now();
                }
                Some(items) = early.recv(), if is_alone && self.early.is_none() => {
                    self.execute_early(items, now).await?;
                }
                () = sleep_until(until) => {
                    self.time_is_up().await?;
                    last_activity = Instant::now();
                }
            }
        }
    }

    async fn time_is_up(&mut self) -> Result<(), Error> {
        if self.early.is_some() {
            return self.roll_back_early().await;
        }
        if !self.parallel.is_empty() {
            return self.check_stall().await;
        }
        check_no_native_replication(&mut self.session).await
    }

    /// Does the next step on the main session. `false` if there is none.
    async fn next_step(
        &mut self,
        scheduler: &mut Scheduler<Work>,
        visible: Option<Lsn>,
    ) -> Result<bool, Error> {
        if self.last_commit.elapsed() > SESSIONS_KEPT {
            self.parallel.close_from(0).await;
        }
        let Some(step) = scheduler.next(visible) else { return Ok(false) };
        self.prefetch.before(&step, scheduler, visible, &self.format);
        let Some(step) = self.settle(step).await? else { return Ok(true) };
        if let Some((items, time)) = self.step(step).await? {
            scheduler.took(items, time);
        }
        Ok(true)
    }

    /// Executes one step. For a batch, returns its number of items and its duration.
    async fn step(&mut self, step: Step<Work>) -> Result<Option<(usize, Duration)>, Error> {
        if let Some(mark) = step.shows() {
            self.parts.shown.may_show(mark.timestamp);
        }
        if !step.items().is_empty() {
            self.restore_lock_waits().await?;
        }
        match step {
            Step::Advance(mark) => self.reached(mark),
            Step::Close(timestamp) => (self.reached)(None, timestamp),
            Step::Batch(items) => {
                return Ok(Some((items.len(), self.measured_batch(items).await?)));
            }
            Step::Barrier(item) => {
                let mark = item.mark;
                match item.work {
                    Work::Format(format) => self.set_format(format).await?,
                    Work::Apply(apply) => self.barrier(mark, &apply).await?,
                    Work::Control => {}
                }
                self.reached(mark);
            }
            Step::Piece(Item { mark, kind, work: Work::Apply(apply), .. }) => {
                let begins = kind == Kind::Piece { begins: true };
                self.piece(mark, &apply, begins).await?;
            }
            Step::LastPiece(Item { mark, work: Work::Apply(apply), .. }) => {
                self.last_piece(mark, &apply).await?;
                self.reached(mark);
            }
            Step::Abandon => self.abandon().await?,
            Step::Stray(item) | Step::Piece(item) | Step::LastPiece(item) => {
                let what =
                    format!("LSN {}: a transaction chunk without a first chunk", item.mark.lsn);
                return Err(Error::NotApplicable { what });
            }
        }
        Ok(None)
    }
}

fn take(
    scheduler: &mut Scheduler<Work>,
    portion: Result<Portion<Item<Work>>, Error>,
    done: Option<Lsn>,
    singly: Option<Lsn>,
) -> Option<Error> {
    match portion {
        Ok(portion) => {
            for mut item in portion.items.into_iter().filter(|item| Some(item.mark.lsn) > done) {
                if item.kind == Kind::Share && Some(item.mark.lsn) <= singly {
                    item.kind = Kind::Single;
                }
                scheduler.push(item);
            }
            None
        }
        Err(error) => Some(error),
    }
}

/// `slave_skip_errors` as `name=value`, if it is set. It also holds for the applier's BINLOG statements.
async fn skipped_errors(session: &mut Session) -> Result<Option<String>, server::Error> {
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('replica_skip_errors', 'slave_skip_errors') \
               AND Value NOT IN ('', 'OFF')";
    Ok(session
        .rows(sql)
        .await?
        .first()
        .map(|row| format!("{}={}", server::text(row, 0), server::text(row, 1))))
}
