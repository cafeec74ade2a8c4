//! Quorum durability: relaxes the server's flushes while the coordinator permits it, and restores them (I25).
//!
//! This is the only code that relaxes them. Whatever switches semi-sync off restores them first, without waiting for it.

mod level;
mod obstacle;

use std::io::{self, ErrorKind};
use std::time::Duration;

use plimsoll_mysql::reach::LocalProbe;
use plimsoll_mysql::server::data_directory::DataDirectory;
use plimsoll_mysql::server::flushes::{self, Flushes};
use plimsoll_mysql::server::page_cache::flush_page_cache;
use plimsoll_mysql::server::{CommitGate, Error, Flavor};
use plimsoll_mysql_backend::power_loss::{self, Mark};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{Durability, Flushing, LinkState, MemberRole};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::level::Level;
use super::flushed_run;
use super::parts::MysqlParts;
use super::replica_binlog::logs_applied;
use crate::state::Attachment;

/// How soon a change of the agent's own state takes effect.
const TICK: Duration = Duration::from_millis(100);
/// Between two queries of a relaxed server, and after a failure.
const POLL: Duration = Duration::from_secs(1);
/// For restoring the flushes when the agent stops.
const AT_EXIT: Duration = Duration::from_secs(60);
/// A mark that has vanished is left to the dump that is being loaded, whose own INSERT would otherwise fail.
const LEFT_TO_DUMP: Duration = Duration::from_secs(10);

/// Runs in every role. After `stop` it restores the flushes.
pub(super) async fn run(parts: MysqlParts, server: AgentServer, stop: CancellationToken) {
    let (now, file_sync) = (Flushing::default(), parts.file_sync.clone());
    let mut keeper = Keeper { parts, server, now, relaxed_in: None, mark_after: Instant::now() };
    tokio::select! {
        () = stop.cancelled() => {}
        () = Box::pin(keeper.follow()) => {}
        () = file_sync.run() => {}
    }
    if (keeper.now.relaxed || keeper.now.marked)
        && let Err(error) = timeout(AT_EXIT, Box::pin(keeper.before_exit()))
            .await
            .unwrap_or(Err(ErrorKind::TimedOut.into()))
    {
        tracing::warn!(code = %Code::POWER_LOSS, %error, "cannot make sure that the server's writes are on disk");
    }
}

struct Keeper {
    parts: MysqlParts,
    server: AgentServer,
    /// The state reported to the coordinator. It errs towards `relaxed` and `marked`.
    now: Flushing,
    /// The monitor's login in which the server was last seen relaxed.
    relaxed_in: Option<u64>,
    mark_after: Instant,
}

impl Keeper {
    async fn follow(&mut self) {
        let mut controls = self.parts.link.watch_controls();
        let (mut tried, mut reached, mut due) = (None, false, Instant::now());
        loop {
            let logs = logs_applied(&self.parts.shared, &self.server);
            if std::mem::replace(&mut self.now.replica_binlog, logs) != logs {
                tried = None;
            }
            let wanted = self.wanted();
            let is_local = controls.borrow_and_update().durability == Durability::Local;
            let is_settled = reached && wanted == Level::Full && is_local;
            if tried != Some(wanted) || !is_settled && Instant::now() >= due {
                let again = reached && tried == Some(wanted);
                let done = self.reach(wanted, again).await;
                reached = matches!(done, Ok(true));
                if let Err(error) = done {
                    // A server that is down starts with its own settings.
                    self.now.relaxed &= !matches!(error, Error::Connect { .. });
                    self.now.obstacle = Some(causes(&error));
                }
                self.report();
                (tried, due) = (Some(wanted), Instant::now() + POLL);
            } else if is_settled {
                if matches!(timeout(POLL, controls.changed()).await, Ok(Err(_))) {
                    return;
                }
            } else {
                sleep(TICK).await;
            }
        }
    }

    fn wanted(&self) -> Level {
        let parts = &self.parts;
        let is_member = matches!(parts.link.state(), LinkState::Registered { .. })
            && parts.attachment.now() == Attachment::Attached;
        let controls = is_member.then(|| parts.link.controls());
        level::wanted(
            &parts.shared.now(),
            controls.as_ref(),
            logs_applied(&parts.shared, &self.server),
        )
    }

    fn report(&self) {
        self.parts.link.update(|report| report.flushing.clone_from(&self.now));
    }

    /// `false` if it must be tried again. `again`: the last attempt has reached this level.
    async fn reach(&mut self, level: Level, again: bool) -> Result<bool, Error> {
        let (parts, server) = (self.parts.clone(), self.server.connection.clone());
        // The guard reads the two settings in this session too, so it never sees one of them changed alone.
        let mut session = parts.monitor.quick.lock(&server).await?;
        let (mut found, login) = (Flushes::read(&mut session).await?, session.login());
        let was_ours = self.relaxed_in == Some(login);
        if was_ours && !found.are_relaxed() && found.flush_log_at_trx_commit == "2" {
            // Somebody has set `sync_binlog` alone.
            flushes::restore_redo(&mut session).await?;
            found = Flushes::read(&mut session).await?;
        }
        // Everything below acts on this one reading. A change after it is found by the next call.
        self.relaxed_in = found.are_relaxed().then_some(login);
        let mark = parts.power.check(&mut session).await?;
        let is_marked_right = |level| match level {
            Level::Marked => mark == Mark::Current,
            _ => matches!(mark, Mark::Absent | Mark::PowerLost),
        };
        if again
            && found.are_relaxed()
            && found.flush_log_at_trx_commit == "2"
            && is_marked_right(level)
            && !parts.file_sync.has_obstacle()
        {
            return Ok(true);
        }
        if was_ours && self.now.marked && mark != Mark::Current {
            self.mark_after = Instant::now() + LEFT_TO_DUMP;
        }
        (self.now.relaxed, self.now.marked) = (found.are_relaxed(), mark != Mark::Absent);
        self.now.obstacle = match level {
            _ if mark == Mark::PowerLost => Some("it must be seeded first"),
            Level::Full => None,
            Level::Marked if Instant::now() < self.mark_after => {
                Some("plimsoll.relaxed was changed")
            }
            _ => obstacle::find(&mut session, &server, (level, &found)).await?,
        }
        .map(str::to_owned);
        let possible = if self.now.obstacle.is_some() { Level::Full } else { level };
        let is_marked_right = is_marked_right(possible);
        if self.now.relaxed && (possible == Level::Full || !is_marked_right) {
            found.make_full(&mut session).await?;
            (self.now.relaxed, self.relaxed_in) = (false, None);
            tracing::info!("the server flushes at every COMMIT again");
        }
        drop(session);
        if !self.now.relaxed {
            parts.file_sync.set(None);
        }
        if !is_marked_right {
            self.set_mark(possible == Level::Marked).await?;
        }
        match possible {
            Level::Full => Ok(self.now.obstacle.is_none()),
            _ => self.relax(level, login).await,
        }
    }

    /// The flushes are full.
    async fn set_mark(&mut self, marked: bool) -> Result<(), Error> {
        self.now.marked = true;
        self.report();
        if !marked {
            flush_page_cache().await;
        }
        let mut session = self.parts.monitor.slow.lock(&self.server.connection).await?;
        match marked {
            true => self.parts.power.mark(&mut session).await?,
            false => power_loss::clear_mark(&mut session).await?,
        }
        self.now.marked = marked;
        flushed_run::remove(&self.parts.config.data_dir);
        Ok(())
    }

    /// `login` is the one in which the mark was checked: after a restart it names another run.
    async fn relax(&mut self, level: Level, login: u64) -> Result<bool, Error> {
        let parts = self.parts.clone();
        let mut session = parts.monitor.quick.lock(&self.server.connection).await?;
        let directory = match session.flavor() {
            Flavor::Mariadb => Some(DataDirectory::of(&mut session).await?),
            Flavor::Mysql => None,
        };
        // Its holder may be waiting for the session.
        let Ok(_switching) = timeout(TICK, parts.attachment.switches()).await else {
            return Ok(false);
        };
        // The agent learns of `plimsoll release` only a moment later.
        let is_source = parts.shared.now().role == MemberRole::Source;
        let is_open = is_source && !CommitGate::read(&mut session).await?.holds();
        if is_open || self.wanted() != level || session.login() != login {
            return Ok(false);
        }
        let was_relaxed = std::mem::replace(&mut self.now.relaxed, true);
        flushes::relax(&mut session).await?;
        self.relaxed_in = Some(login);
        parts.file_sync.set(directory);
        if !was_relaxed {
            tracing::info!("quorum durability: the server does not flush at COMMIT");
        }
        Ok(true)
    }

    /// Without this, a reboot would look like a power loss.
    async fn before_exit(&mut self) -> io::Result<()> {
        loop {
            if self.reach(Level::Full, false).await.is_ok() {
                return Ok(());
            }
            match LocalProbe::connect(&self.server.connection).await {
                Ok(probe) => probe.finish(),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => break,
                Err(_) => {}
            }
            sleep(POLL).await;
        }
        let Some(run) = self.parts.power.intact_run() else { return Ok(()) };
        flush_page_cache().await;
        flushed_run::write(&self.parts.config.data_dir, run)
    }
}
