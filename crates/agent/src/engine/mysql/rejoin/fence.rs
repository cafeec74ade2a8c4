//! Disconnects the clients of a deposed source and makes it read-only, without telling any of them OK.
//!
//! That source's own agent does it. It is not the quorum's fence of an epoch (`ship::fence`).
//!
//! A COMMIT that waits for an ACK is in the binlog and cannot be rolled back. It can only be released, and
//! one release frees its whole commit group. So every socket is closed before anything is released:
//!
//! 1. Request the global read lock. While the request waits, no new write statement starts.
//! 2. `KILL CONNECTION` all clients but the one that waits for the ACK, or for disk space. The others are queued behind it.
//! 3. Note what the engine has committed: clients can have received OK for that and nothing else.
//! 4. Kill the waiting one. MariaDB releases the queue now, MySQL when semi-sync is switched off.
//! 5. The lock is granted; set `read_only`.
//!
//! The request stays while the server hangs, even if the agent ends. Killed sessions may still be queued for the disk, and on MariaDB
//! one of them would release the COMMITs of new clients in its group.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql::server::committed::Committed;
use plimsoll_mysql::server::read_lock::ReadLock;
use plimsoll_mysql::server::{self, Flavor, Session, text};
use plimsoll_mysql::{protocol, tail};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentServer, ServerConfig};
use plimsoll_node::explain::{Code, Coded};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::RejoinParts;
use super::evidence::Evidence;
use crate::engine::mysql::health::disks::full_disk;
use crate::engine::mysql::session::CONNECT;
use crate::state::Topic;

const POLL: Duration = Duration::from_millis(10);
/// Running statements get this long to reach their COMMIT, if none waits yet.
const SETTLE: Duration = Duration::from_secs(1);
/// Killed sessions get this long to end.
const DRAIN: Duration = Duration::from_secs(5);
pub(super) const UNKNOWN_THREAD: u16 = 1094;
const KILL_DENIED: u16 = 1095;

/// Fences the server, then runs `hook` (`on_fenced`) and takes it. Leaves a released server alone.
///
/// # Errors
/// Why the server is not fenced, for the alarm.
pub(crate) async fn fence(
    parts: &RejoinParts,
    server: &AgentServer,
    hook: &mut Option<String>,
) -> Result<(), String> {
    let released = async {
        let mut session = Session::open(&server.connection, CONNECT).await?;
        server::release_mark(&mut session).await
    };
    match released.await {
        Ok(Some(_)) => return Err("`plimsoll release` was run there".to_owned()),
        // A server whose disk hangs cannot read the mark, and commits nothing either.
        Ok(None) | Err(server::Error::Deadline { .. }) => {}
        Err(error) => return Err(causes(&error)),
    }
    // Lives until the hook has run: its lock request keeps writers out of a server that hangs.
    let mut fence = Fence::request_lock(&server.connection).await;
    let mut done = match &mut fence {
        Ok(fence) => fence.close(parts, &server.connection).await.map_err(|error| causes(&error)),
        Err(error) => Err(causes(&*error)),
    };
    if let Err(why) = &done {
        tracing::info!(why, "the deposed source could not be fenced");
    }
    if let Some(command) = hook.take() {
        let environment = vec![("PLIMSOLL_MEMBER", parts.config.name.to_string())];
        plimsoll_node::hook::run("on_fenced", command, environment).await;
    }
    let Ok(mut fence) = fence else { return done };
    while let Err(why) = &done
        && fence.hangs
    {
        let text = format!(
            "another server is the source now, and this one hangs. The agent has not fenced it: {why}. \
             If it stays so, stop the server with SIGKILL and start it again"
        );
        parts.shared.alarm(Topic::Applier, Some(Coded::new(Code::FORMER_OPEN, text)));
        done = fence.close(parts, &server.connection).await.map_err(|error| causes(&error));
    }
    if done.is_err() {
        fence.abandon(parts, &server.connection).await;
    }
    done
}

struct Fence {
    control: Session,
    /// Returns when the lock is granted.
    lock: AbortOnDropHandle<Result<ReadLock, protocol::Error>>,
    lock_id: u64,
    /// `lock` has not returned yet.
    awaits_lock: bool,
    /// The last attempt timed out while it awaited the lock.
    hangs: bool,
    /// An attempt has switched MySQL's semi-sync off, and not on again.
    semi_sync_is_off: bool,
    killed: BTreeSet<u64>,
}

/// A row of the process list.
pub(super) struct Client {
    pub id: u64,
    pub user: String,
    waits_for_ack: bool,
    waits_for_space: bool,
    waits_for_lock: bool,
    idle: bool,
}

impl Fence {
    async fn request_lock(server: &ServerConfig) -> Result<Fence, Error> {
        let mut control = Session::open(server, CONNECT).await?;
        // Fails without the PROCESS privilege, where the process list would just be incomplete.
        control.rows("SHOW ENGINE INNODB MUTEX").await?;
        let request = within(CONNECT, "a login", ReadLock::request(server)).await?;
        let lock_id = request.id().into();
        let lock = AbortOnDropHandle::new(tokio::spawn(request.granted()));
        Ok(Fence {
            control,
            lock,
            lock_id,
            awaits_lock: true,
            hangs: false,
            semi_sync_is_off: false,
            killed: BTreeSet::new(),
        })
    }

    /// A MariaDB session that is killed while it waits for space leaves its write half done. That corrupts the binlog
    /// or an Aria table, such as a grant table.
    async fn lacks_space(&mut self, server: &ServerConfig) -> bool {
        self.control.flavor() == Flavor::Mariadb
            && matches!(full_disk(server, &mut self.control).await, Ok(Some(_)))
    }

    async fn close(&mut self, parts: &RejoinParts, server: &ServerConfig) -> Result<(), Error> {
        let done = self.attempt(parts, server).await;
        self.hangs = self.awaits_lock
            && done.as_ref().is_err_and(|error| error.code() == Code::SERVER_SILENT);
        done
    }

    async fn attempt(&mut self, parts: &RejoinParts, server: &ServerConfig) -> Result<(), Error> {
        if self.hangs && self.control.ping().await.is_err() {
            self.control = Session::open(server, CONNECT).await?;
        }
        let locked = self.settle().await?;
        let mut waiting = self.kill_all_but_waiting().await?;
        while waiting.iter().any(|client| client.waits_for_space) && self.lacks_space(server).await
        {
            sleep(SETTLE).await;
            waiting = self.kill_all_but_waiting().await?;
        }
        let now = Committed::read(&mut self.control).await?;
        let before = match Evidence::load(&parts.config.data_dir) {
            // Nothing was committed since an earlier fence.
            Evidence::Fenced { before, after: Some(after) } if after == now => before,
            _ => now,
        };
        for client in &waiting {
            self.kill(client).await?;
        }
        record(parts, Evidence::Fenced { before: before.clone(), after: None }).await;
        let locked = match locked {
            Some(locked) => locked,
            None => self.drain().await?,
        };
        let after = Some(Committed::read(&mut self.control).await?);
        record(parts, Evidence::Fenced { before, after }).await;
        // Clients that came meanwhile wait for the lock, and have passed the check of `read_only`.
        self.kill_all_but_waiting().await?;
        within(CONNECT, "UNLOCK TABLES", locked.release()).await?;
        tracing::warn!(code = %Code::FORMER_OPEN, connections = self.killed.len(),
            "closed the client connections of the deposed source and made it read-only");
        Ok(())
    }

    /// Waits until the lock is granted, or its request is queued at the server.
    async fn settle(&mut self) -> Result<Option<ReadLock>, Error> {
        let began = Instant::now();
        while !self.lock.is_finished() && began.elapsed() < DRAIN {
            let all = clients(&mut self.control).await?;
            let request = all.iter().find(|one| one.id == self.lock_id && !one.idle);
            let blocked = all.iter().any(|client| client.waits_for_ack);
            if request.is_some_and(|own| own.waits_for_lock && blocked || began.elapsed() > SETTLE)
            {
                return Ok(None);
            }
            sleep(POLL).await;
        }
        self.locked().await.map(Some)
    }

    async fn locked(&mut self) -> Result<ReadLock, Error> {
        let late = server::Error::Deadline { what: "the global read lock".into(), waited: DRAIN };
        let locked = tokio::time::timeout(DRAIN, &mut self.lock).await.map_err(|_| late)?;
        self.awaits_lock = false;
        Ok(locked.map_err(|_| Error::task_failed())?.map_err(tail::Error::from)?)
    }

    /// Lets the COMMITs of the disconnected clients finish.
    async fn drain(&mut self) -> Result<ReadLock, Error> {
        let semi_sync = server::semi_sync(&mut self.control).await?;
        let mysql = self.control.flavor() == Flavor::Mysql;
        let Some(semi_sync) =
            semi_sync.filter(|now| mysql && (now.enabled || self.semi_sync_is_off))
        else {
            return self.locked().await;
        };
        self.semi_sync_is_off = true;
        self.control.execute(format!("SET GLOBAL {}=0", semi_sync.switch)).await?;
        let locked = self.locked().await;
        // `read_only` does not stop privileged accounts.
        self.control.execute(format!("SET GLOBAL {}=1", semi_sync.switch)).await?;
        self.semi_sync_is_off = false;
        locked
    }

    /// Withdraws the lock request, and with it the evidence if the server still runs.
    async fn abandon(mut self, parts: &RejoinParts, server: &ServerConfig) {
        if self.control.ping().await.is_ok() {
            record(parts, Evidence::Missing("it could not be fenced".into())).await;
            while !self.lock.is_finished() && self.lacks_space(server).await {
                sleep(SETTLE).await;
            }
            // The session may have ended already.
            let _ = self.control.execute(format!("KILL CONNECTION {}", self.lock_id)).await;
        }
    }

    /// Returns the clients that hold up the others' COMMITs, in the order in which to kill them.
    async fn kill_all_but_waiting(&mut self) -> Result<Vec<Client>, server::Error> {
        let own = [self.lock_id, self.control.id().into()];
        let clients = clients(&mut self.control)
            .await?
            .into_iter()
            .filter(|client| !own.contains(&client.id));
        let (mut waiting, others): (Vec<_>, Vec<_>) =
            clients.partition(|client| client.waits_for_ack || client.waits_for_space);
        waiting.sort_by_key(|client| client.waits_for_ack);
        for client in &others {
            self.kill(client).await?;
        }
        Ok(waiting)
    }

    /// An idle client without a transaction cannot commit before the lock is released.
    async fn is_harmless(&mut self, client: &Client) -> Result<bool, server::Error> {
        let id = client.id;
        let sql =
            format!("SELECT 1 FROM information_schema.INNODB_TRX WHERE trx_mysql_thread_id={id}");
        Ok(client.idle && self.control.value(sql).await?.is_none())
    }

    async fn kill(&mut self, client: &Client) -> Result<(), server::Error> {
        match self.control.execute(format!("KILL CONNECTION {}", client.id)).await {
            Ok(_) => drop(self.killed.insert(client.id)),
            Err(error) if error.number() == Some(UNKNOWN_THREAD) => {}
            Err(error)
                if error.number() == Some(KILL_DENIED) && self.is_harmless(client).await? => {}
            Err(server::Error::Server { code: KILL_DENIED, message, .. }) => {
                let privileges = "CONNECTION ADMIN (MySQL: CONNECTION_ADMIN and SYSTEM_USER)";
                let what = "close a client's connection";
                return Err(server::Error::Privilege { what, privileges, message });
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

async fn within<T>(
    waited: Duration,
    what: &str,
    work: impl Future<Output = Result<T, protocol::Error>>,
) -> Result<T, Error> {
    let done = tokio::time::timeout(waited, Box::pin(work)).await;
    let done = done.map_err(|_| server::Error::Deadline { what: what.to_owned(), waited })?;
    Ok(done.map_err(tail::Error::from)?)
}

/// Not from `information_schema`: that needs a temporary table, and the server's disk may hang.
pub(super) async fn clients(session: &mut Session) -> Result<Vec<Client>, server::Error> {
    let mut clients = Vec::new();
    for row in session.rows("SHOW PROCESSLIST").await? {
        let [id, user, command, state] = [0, 1, 4, 6].map(|column| text(&row, column));
        let internal = command == "Daemon" || command.starts_with("Binlog Dump");
        if internal || matches!(&*user, "system user" | "unauthenticated user") {
            continue;
        }
        let unread = |_| server::Error::Answer { what: "SHOW PROCESSLIST", found: id.clone() };
        clients.push(Client {
            id: id.parse().map_err(unread)?,
            waits_for_ack: state.contains("semi-sync ACK"),
            waits_for_space: state.starts_with("Waiting for") && state.ends_with(" space"),
            waits_for_lock: state.starts_with("Waiting for"),
            idle: command == "Sleep",
            user,
        });
    }
    Ok(clients)
}

/// A full disk must not keep clients hanging. Without evidence the tail waits for an operator.
async fn record(parts: &RejoinParts, evidence: Evidence) {
    if let Err(error) = evidence.store(parts).await {
        tracing::info!(error = causes(&error), "the fence could not be recorded");
    }
}
