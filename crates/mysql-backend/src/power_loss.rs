//! Finds out whether a server may have lost part of its binlog or of its redo log (I25).
//!
//! A row in `plimsoll.relaxed` names the run of the server in which its flushes were relaxed, by its start time. If that
//! run has ended, the data is intact only if the host's page cache outlived it. A power loss would have ended the agent
//! too, so an agent that has once seen the server intact is the proof.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql::server::{Error, Session, text};
use plimsoll_node::cluster::MemberName;
use wal::{ClusterId, Lsn};

/// No such database; no such table.
const MISSING: [u16; 2] = [1049, 1146];

/// To read the time and the uptime within one second.
const ATTEMPTS: u32 = 10;

/// What to tell the operator.
pub const CAUSE: &str = "the server stopped while its flushes were relaxed, and its agent did not outlive it, so a \
                         power loss may have left its binlog and its tables at different transactions";

/// What a server's row says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Absent,
    /// It names the present run.
    Current,
    /// It names an earlier run, and the server has lost nothing. Some of its writes may still be unflushed.
    Earlier,
    /// The server must be seeded.
    PowerLost,
}

/// One agent's knowledge. Clones share it.
#[derive(Debug, Clone)]
pub struct PowerWatch {
    /// A row in a copy of another server does not count.
    owner: (ClusterId, MemberName),
    /// A run whose writes an earlier agent has put on disk, after it had ended.
    flushed: Option<i64>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Debug, Default)]
struct Seen {
    intact: bool,
    /// The run that the row last named.
    run: Option<i64>,
    /// The LSN of the DDL statement that has found its table torn.
    torn: Option<i64>,
}

impl PowerWatch {
    pub fn new(cluster: ClusterId, member: &MemberName, flushed: Option<i64>) -> PowerWatch {
        PowerWatch { owner: (cluster, member.clone()), flushed, seen: Arc::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn check(&self, session: &mut Session) -> Result<Mark, Error> {
        let (cluster, member) = &self.owner;
        let run =
            marked_run(session, &format!("cluster='{cluster}' AND member='{member}'")).await?;
        let is_current = run.is_some() && run == Some(server_start(session).await?);
        let mut seen = self.seen();
        seen.intact |= run.is_none() || is_current || run == self.flushed;
        seen.run = run;
        Ok(match run {
            _ if seen.torn.is_some() => Mark::PowerLost,
            None => Mark::Absent,
            Some(_) if is_current => Mark::Current,
            Some(_) if seen.intact => Mark::Earlier,
            Some(_) => Mark::PowerLost,
        })
    }

    /// The DDL statement of record `lsn` has found its table torn.
    pub(crate) fn torn_at(&self, lsn: Lsn) {
        self.seen().torn = i64::try_from(lsn.get()).ok();
    }

    /// The server's data was seeded or restored.
    pub fn replaced(&self) {
        self.seen().torn = None;
    }

    /// What identifies the loss, if the last check gave [`Mark::PowerLost`].
    pub fn lost_run(&self) -> Option<i64> {
        let seen = self.seen();
        seen.torn.or(seen.run.filter(|_| !seen.intact))
    }

    /// The marked run, if the server has lost nothing of it.
    pub fn intact_run(&self) -> Option<i64> {
        let seen = self.seen();
        seen.run.filter(|_| seen.intact)
    }

    /// Marks the present run. The session must write no binlog, and the flushes must be full.
    pub async fn mark(&self, session: &mut Session) -> Result<(), Error> {
        let ((cluster, member), (run, uptime)) = (&self.owner, start_and_uptime(session).await?);
        if uptime == 0 {
            // The next run could start in this same second, and would be taken for this one.
            session.execute("DO SLEEP(1 - MICROSECOND(NOW(6)) / 1e6)").await?;
        }
        let sql =
            format!("REPLACE INTO plimsoll.relaxed VALUES (1, '{cluster}', '{member}', {run})");
        session.execute(sql).await?;
        self.seen().run = Some(run);
        Ok(())
    }
}

/// As [`PowerWatch::check`], for a command that has not watched the server.
pub async fn check_unwatched(session: &mut Session) -> Result<Mark, Error> {
    Ok(match marked_run(session, "TRUE").await? {
        None => Mark::Absent,
        Some(run) if run == server_start(session).await? => Mark::Current,
        Some(_) => Mark::PowerLost,
    })
}

/// Deletes the row, outside the binlog: the server's data is on disk, or is trusted on an operator's order.
pub async fn clear_mark(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    session.execute("DELETE FROM plimsoll.relaxed").await.map(drop)
}

async fn marked_run(session: &mut Session, condition: &str) -> Result<Option<i64>, Error> {
    match session
        .value(format!("SELECT server_start FROM plimsoll.relaxed WHERE {condition}"))
        .await
    {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => Ok(None),
        found => found?.map(parse).transpose(),
    }
}

/// The server's start in Unix seconds, and its uptime. Not from MariaDB's `global_status` table, which waits for any
/// account statement.
async fn start_and_uptime(session: &mut Session) -> Result<(i64, i64), Error> {
    const NOW: &str = "SELECT UNIX_TIMESTAMP()";
    let mut now = session.value(NOW).await?.unwrap_or_default();
    for _ in 0..ATTEMPTS {
        let uptime = parse(text(&session.row("SHOW GLOBAL STATUS LIKE 'Uptime'").await?, 1))?;
        let before = std::mem::replace(&mut now, session.value(NOW).await?.unwrap_or_default());
        if before == now {
            return Ok((parse(now)? - uptime, uptime));
        }
    }
    Err(Error::Answer { what: "the server's start time", found: "too slow an answer".to_owned() })
}

async fn server_start(session: &mut Session) -> Result<i64, Error> {
    Ok(start_and_uptime(session).await?.0)
}

fn parse(found: String) -> Result<i64, Error> {
    found.parse().map_err(|_| Error::Answer { what: "the server's start time", found })
}
