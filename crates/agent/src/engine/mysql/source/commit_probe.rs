//! Follows the path of a client's COMMIT, without writing to the binlog: the engine's flush, the binlog, and the ACK.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, Variables, text};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::{Commits, Handle};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use wal::BinlogPosition;

use crate::engine::mysql::health::disks::{CANARY, DIRECTORIES, directories};
use crate::engine::mysql::locks::{self, LOCK_WAIT_TIMEOUT, Lock};
use crate::engine::mysql::monitor::SharedSession;
use crate::engine::mysql::session::{BINLOG_STATUS_WAIT, CONNECT};
use crate::health::commits::Probe;
use crate::health::disk_space;
use crate::health::load::{Load, LoadMeter};
use crate::health::verdict::Finding;
use crate::source::progress::Progress;
use crate::state::Shared;

const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Rpl_semi_sync%' OR Variable_name IN \
    ('Threads_connected', 'Threads_running', 'Innodb_data_read', 'Innodb_data_written', 'Innodb_os_log_written')";
const WRITERS: &str = "SELECT trx_id, trx_rows_modified, trx_query IS NOT NULL FROM information_schema.INNODB_TRX \
    WHERE trx_rows_modified > 0 ORDER BY trx_started LIMIT 100";
/// A file cannot be opened or written, a disk or tablespace is full, or the engine fails.
const STORAGE_ERRORS: [u16; 9] = [3, 23, 1016, 1021, 1026, 1030, 1114, 1180, 1598];
/// The server gets no memory or thread for a new session.
const NO_RESOURCES: [u16; 3] = [1037, 1041, 1135];
/// A restored dump creates the canary's table anew, and its INSERT fails if the row exists by then.
const RESTORE_WAIT: Duration = Duration::from_secs(10);
const LARGE_ROWS: u64 = 1000;
const POLL: Duration = Duration::from_millis(100);

pub(super) struct CommitProbe {
    pub server: ServerConfig,
    pub session: SharedSession,
    pub shared: Shared,
    pub progress: Progress,
    pub meter: LoadMeter,
    /// Since when each large transaction has been known as such.
    pub large: BTreeMap<String, Instant>,
    pub link: Handle,
    /// The last probe has found the server broken.
    pub was_broken: bool,
    pub epoch: u32,
    /// From when on the canary's row may be inserted. `None` while it exists.
    pub canary_due: Option<Instant>,
}

impl Probe for CommitProbe {
    /// Refused logins can lock the agent's account.
    const AFTER_REFUSAL: Duration = Duration::from_secs(15);

    async fn commit(&mut self, load: &watch::Sender<Load>) -> Result<(), Finding> {
        let result = self.follow_a_commit(load).await;
        self.was_broken = matches!(
            result,
            Err(Finding::Broken(_) | Finding::DataDiskFull(_) | Finding::NoAnswer(_))
        );
        result
    }

    async fn log_in(&mut self) -> Result<(), Finding> {
        match Session::open(&ServerConfig { fallback_port: None, ..self.server.clone() }, CONNECT)
            .await
        {
            Ok(session) => session.close().await,
            Err(error) if fails_for_everyone(&error) => {
                return Err(Finding::LoginHangs(causes(&error)));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

impl CommitProbe {
    async fn follow_a_commit(&mut self, load: &watch::Sender<Load>) -> Result<(), Finding> {
        load.send_modify(|load| load.large_commit = Duration::ZERO);
        let shared = self.session.clone();
        let mut session = shared.lock(&self.server).await?;
        // An abandoned statement would keep its connection for as long as the server hangs.
        session.set_deadline(BINLOG_STATUS_WAIT);
        if self.was_broken {
            // The same fault may have cost the binlog, which rules a failover out.
            self.binlog_end(&mut session).await?;
        }
        let asked = Instant::now();
        let (settings, status) = (settings(&mut session).await?, status(&mut session).await?);
        let io = ["data_read", "data_written", "os_log_written"]
            .map(|name| number(&status, &format!("innodb_{name}")));
        let measured = self.meter.measure(
            io.into_iter().fold(0, u64::wrapping_add),
            number(&status, "threads_running"),
            asked,
        );
        load.send_replace(measured);
        if let Some(name) = ["super_read_only", "read_only", "offline_mode"]
            .into_iter()
            .find(|name| settings.is_on(name))
        {
            return Err(Finding::ReadOnly(name));
        }
        disk_space::check_source(directories(&self.server, &settings).await).await?;
        match self.write_canary(&mut session).await {
            Err(error) if error.number() == Some(LOCK_WAIT_TIMEOUT) => {
                return Err(Finding::Blocked(
                    Lock::Backup.describe(&mut session, &self.server.user).await?,
                ));
            }
            written => written?,
        }
        let large_commit = self.large_commit(&mut session, measured.heavy_io).await?;
        load.send_modify(|load| load.large_commit = large_commit);
        let blocked = locks::waiting_writers(&mut session).await?;
        // It waits for a binlog write that hangs.
        let end = self.binlog_end(&mut session).await?;
        drop(session);
        if !self.shared.is_asynchronous() {
            // An error means that the epoch ends.
            drop(self.progress.shipped(&end).await);
        }
        self.acknowledgement_arrives(&status).await?;
        if number(&status, "threads_connected") >= number(&settings, "max_connections") {
            return Err(no_connection_left());
        }
        if settings.is_on("transaction_read_only") {
            return Err(Finding::NoLogin(
                "transaction_read_only is on, so new sessions cannot write".to_owned(),
            ));
        }
        blocked.map_or(Ok(()), |why| Err(Finding::Blocked(why)))
    }

    async fn write_canary(&mut self, session: &mut Session) -> Result<(), server::Error> {
        let update = "UPDATE plimsoll.canary SET writes = writes + 1 WHERE id = 1";
        let may_insert = self.canary_due.is_some_and(|due| due <= Instant::now());
        let is_missing = session.execute(if may_insert { CANARY } else { update }).await? == [0];
        let due = self.canary_due.unwrap_or_else(|| Instant::now() + RESTORE_WAIT);
        self.canary_due = is_missing.then_some(due);
        Ok(())
    }

    /// A MariaDB that cannot open its next binlog file goes on without one, and so without semi-sync (I19).
    async fn binlog_end(&self, session: &mut Session) -> Result<BinlogPosition, Finding> {
        match server::binlog_end(session).await {
            Err(server::Error::NoBinlog) => {
                self.link.update(|report| report.binlog_gap = Some(self.epoch));
                self.shared.change(|state| state.in_role.commits = Some(Commits::Asynchronous));
                Err(Finding::NoBinlog)
            }
            end => Ok(end?),
        }
    }

    /// A COMMIT copies its transaction into the binlog, and all others wait. That is less work than the transaction itself.
    async fn large_commit(
        &mut self,
        session: &mut Session,
        heavy_io: bool,
    ) -> Result<Duration, server::Error> {
        let (known, mut longest) = (std::mem::take(&mut self.large), Duration::ZERO);
        for row in locks::optional(session, WRITERS).await? {
            let is_large =
                heavy_io || text(&row, 1).parse().is_ok_and(|rows: u64| rows >= LARGE_ROWS);
            let since = known.get(&text(&row, 0)).copied();
            if let Some(since) = since.filter(|_| text(&row, 2) == "1") {
                longest = longest.max(2 * since.elapsed());
            }
            self.large
                .extend(since.or(is_large.then(Instant::now)).map(|since| (text(&row, 0), since)));
        }
        Ok(longest)
    }

    /// Returns when the COMMITs that waited for an ACK at `before` have moved on.
    async fn acknowledgement_arrives(&self, before: &Variables) -> Result<(), server::Error> {
        let Some(returned) = returned_while_waiting(before) else { return Ok(()) };
        loop {
            let now = status(&mut *self.session.lock(&self.server).await?).await?;
            if returned_while_waiting(&now) != Some(returned) {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }
}

/// The count of acknowledged COMMITs, if another one waits.
fn returned_while_waiting(status: &Variables) -> Option<u64> {
    let get = |name| {
        ["source", "master"]
            .map(|role| number(status, &format!("rpl_semi_sync_{role}_{name}")))
            .into_iter()
            .max()
    };
    // The counter runs below zero if it is reset while sessions wait.
    get("yes_tx")
        .filter(|_| get("wait_sessions").is_some_and(|waiting| (1..1 << 31).contains(&waiting)))
}

async fn settings(session: &mut Session) -> Result<Variables, server::Error> {
    let of_flavor = match session.flavor() {
        Flavor::Mysql => {
            "@@super_read_only AS super_read_only, @@offline_mode AS offline_mode, @@GLOBAL.transaction_read_only"
        }
        Flavor::Mariadb => "@@GLOBAL.tx_read_only",
    };
    let sql = format!(
        "SELECT @@read_only AS `read_only`, @@max_connections AS max_connections, {DIRECTORIES}, \
         {of_flavor} AS transaction_read_only"
    );
    Ok(session.named_rows(sql).await?.pop().unwrap_or_default())
}

async fn status(session: &mut Session) -> Result<Variables, server::Error> {
    Ok(session.rows(STATUS).await?.iter().map(|row| (text(row, 0), text(row, 1))).collect())
}

fn number(variables: &Variables, name: &str) -> u64 {
    variables.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
}

fn fails_for_everyone(login: &server::Error) -> bool {
    match login {
        server::Error::Connect { source, .. } => {
            matches!(&**source, mysql_async::Error::Server(error) if NO_RESOURCES.contains(&error.code))
        }
        other => matches!(other, server::Error::Deadline { .. }),
    }
}

fn no_connection_left() -> Finding {
    Finding::NoLogin("max_connections is reached, so new clients cannot log in".to_owned())
}

impl From<server::Error> for Finding {
    fn from(error: server::Error) -> Finding {
        match &error {
            server::Error::Full { .. } => no_connection_left(),
            server::Error::Deadline { .. } => Finding::NoAnswer(causes(&error)),
            server::Error::Server { code, .. } if STORAGE_ERRORS.contains(code) => {
                Finding::Broken(causes(&error))
            }
            _ => Finding::Unknown(causes(&error)),
        }
    }
}
