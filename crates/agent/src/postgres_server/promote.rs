//! Makes a standby the primary, once it has every committed record (I23).

use std::time::Duration;

use plimsoll_postgres::physical::capture::LogEnd;
use plimsoll_postgres::physical::facts::State;
use plimsoll_postgres::physical::session::{CONFLICT, Session};
use plimsoll_postgres::physical::timeline::Timeline;
use plimsoll_postgres::physical::{Error, Kind};
use plimsoll_replication::log::Standing;
use tokio::time::{sleep, timeout};

use super::former_settings;
use super::protection::Protection;
use super::server::Server;
use super::stored::Wrote;
use super::verdict::{Verdict, same_number};
use crate::state::Mode;

const POLL: Duration = Duration::from_millis(10);
/// For a standby that accepts no logins to receive the rest of the log. Then a new epoch begins.
const FED: Duration = Duration::from_secs(10);

/// Refuses a server that cannot continue the log.
pub(super) fn admit(verdict: Verdict) -> Result<Verdict, Error> {
    match verdict {
        Verdict::SameNumber => Err(same_number()),
        Verdict::Diverged => Err(Error::new(
            Kind::Diverged,
            "this server has WAL that the log lacks, and must be rewound: promote another server",
        )),
        fit => Ok(fit),
    }
}

/// Waits until the standby has the log's last whole WAL record on its disk. It need not have replayed it: a promotion does that first.
pub(super) async fn feed(
    protection: &Protection,
    session: &Session,
    end: &LogEnd,
) -> Result<(), Error> {
    let server = &protection.server;
    let mut standby = server.standby.subscribe();
    let on_timeline = standby.borrow().timeline == Some(end.timeline.number);
    let verdict = if on_timeline {
        Verdict::Follows
    } else {
        admit(server.examine(session, &end.timeline).await?)?
    };
    match verdict {
        Verdict::Follows => {}
        Verdict::Latest => return replays_own_wal(server, session, end).await,
        _ => return Ok(()),
    }
    loop {
        let has_all = standby.wait_for(|now| {
            now.timeline == Some(end.timeline.number) && now.flushed >= end.complete
        });
        if timeout(CONFLICT, has_all).await.is_ok() {
            return Ok(());
        }
        // Only replay moves a standby to the next timeline, or starts its WAL receiver.
        session.rows("SELECT pg_wal_replay_resume()").await?;
        session.end_conflicts().await?;
        standby.borrow().error.clone().map_or(Ok(()), Err)?;
    }
}

/// Waits until a restarted primary has replayed what it once sent.
async fn replays_own_wal(server: &Server, session: &Session, end: &LogEnd) -> Result<(), Error> {
    let refused = server.refused.subscribe();
    loop {
        // It asks for more only at the end of its own WAL.
        let at_end = refused.has_changed().unwrap_or(true);
        if State::read(session).await?.lsn >= end.complete {
            return Ok(());
        }
        if at_end {
            return Err(end.lost("its WAL ends before that"));
        }
        sleep(POLL).await;
    }
}

/// Promotes the server. The log's newest timeline is `logged`.
pub(super) async fn promote(
    protection: &Protection,
    session: &Session,
    logged: u32,
) -> Result<(), Error> {
    let server = &protection.server;
    let wrote = Wrote { first_timeline: logged.saturating_add(1), tail: protection.tail() };
    server.store(|stored| stored.wrote = stored.wrote.or(Some(wrote)))?;
    if protection.mode() != Mode::Protect && !State::read(session).await?.standby_names.is_empty() {
        // Copied from the former primary, whose native standbys do not follow this one.
        server.set_synchronous(session, false).await?;
    }
    let former = former_settings::former(server, session).await?;
    let restore_command = former_settings::effective(session, &former, "restore_command").await?;
    if !restore_command.is_empty() {
        Box::pin(server.directory.reserve_archived_timelines(&restore_command, logged)).await?;
    }
    // The promotion fails without it. It is gone if the agent has read a shutdown checkpoint after the restart.
    server.directory.set_standby_signal(true)?;
    session.promote().await?;
    tracing::info!("promoted the standby");
    // The promotion has removed it.
    server.directory.set_standby_signal(
        protection.mode() == Mode::Protect && !protection.parts.shared.is_asynchronous(),
    )
}

/// Makes a server the primary that accepts no logins as a standby, once this member has an epoch and has recovered `log`.
/// Its COMMITs wait until the next epoch.
pub(super) async fn open_without_login(
    protection: &Protection,
    log: &Standing,
) -> Result<(), Error> {
    match protection.server.connect_unless_closed().await? {
        Some(_) => Ok(()),
        None if protection.server.tail().is_some() => restart_as_primary(protection, log).await,
        None => promote_by_pg_ctl(protection, log).await,
    }
}

/// Lets the standby have records that are not known to be committed, for as long as it lives. It shows them to nobody.
struct Uncommitted<'a>(&'a Server);

impl Drop for Uncommitted<'_> {
    fn drop(&mut self) {
        self.0.committed.send_replace(None);
    }
}

async fn promote_by_pg_ctl(protection: &Protection, log: &Standing) -> Result<(), Error> {
    let server = &protection.server;
    let empty = || Error::new(Kind::Unfit, "the standby accepts no logins, and the log is empty");
    let (tail, context) = log.tail.zip(log.context.as_ref()).ok_or_else(empty)?;
    let end = LogEnd::of(protection.parts.log.reader(), tail.lsn, context)?;
    let (_uncommitted, mut standby) = (Uncommitted(server), server.standby.subscribe());
    server.committed.send_replace(Some(tail.lsn));
    let has_all = standby
        .wait_for(|now| now.timeline == Some(end.timeline.number) && now.flushed >= end.complete);
    let late = |_| Error::new(Kind::Timeout, "the standby has not received all WAL yet");
    drop(timeout(FED, has_all).await.map_err(late)?);
    let wrote =
        Wrote { first_timeline: end.timeline.number.saturating_add(1), tail: protection.tail() };
    server.store(|stored| stored.wrote = Some(wrote))?;
    tracing::info!("the standby accepts no logins; promoting it with pg_ctl");
    server.directory.promote().await?;
    server.directory.set_standby_signal(protection.mode() == Mode::Protect)
}

/// A crashed source goes on with its own timeline.
async fn restart_as_primary(protection: &Protection, log: &Standing) -> Result<(), Error> {
    let (server, reader) = (&protection.server, protection.parts.log.reader());
    let control = server.directory.control().await?;
    let logged = log.tail.map(|tail| Timeline::at(reader, tail.lsn)).transpose()?;
    let verdict = logged.map(|logged| server.judge((control.timeline, control.reached), &logged));
    if !matches!(verdict, Some(Verdict::Latest | Verdict::Unlogged)) {
        let why = "this server accepts no logins as a standby, and did not write the log's last timeline: promote another server";
        return Err(Error::new(Kind::Unfit, why));
    }
    tracing::info!("the server accepts no logins as a standby; starting it as the primary");
    server.stop().await?;
    server.directory.set_standby_signal(false)?;
    server.directory.start().await?;
    server.set_step(None)
}
