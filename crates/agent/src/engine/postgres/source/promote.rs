//! Makes a standby the primary, once it has every committed record (I23).

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::capture::LogEnd;
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::{CONFLICT, Session};
use plimsoll_postgres::{Error, Kind};
use tokio::time::{Instant, sleep, timeout};

use super::decoding;
use super::protection::Protection;
use crate::engine::postgres::former_settings;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::Wrote;
use crate::engine::postgres::verdict::{Verdict, same_number};
use crate::state::Mode;

const POLL: Duration = Duration::from_millis(10);
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Tells the coordinator while the server receives or replays WAL, until it is writable.
pub(super) async fn report_progress(Protection { parts, server }: Protection) {
    let (mut received, mut replayed) = (0, 0);
    let show = |alarm| parts.shared.change(|state| state.slow_promotion = alarm);
    show(None);
    loop {
        sleep(PROGRESS_EVERY).await;
        if parts.shared.now().serving {
            return show(None);
        }
        // The standby reports nothing after `pg_promote`, and replays the rest then.
        let read = async { State::read(&Session::connect(server.config()).await?).await };
        let state = Box::pin(read).await.ok().filter(|state| state.in_recovery);
        let (position, standby) = (state.map(|state| state.lsn), server.standby.borrow().clone());
        let now =
            (standby.flushed.max(received), position.unwrap_or(standby.replayed).max(replayed));
        let advanced = if replayed == 0 { 0 } else { now.1 - replayed };
        let left = position.map_or(0, |at| server.replay_target.borrow().saturating_sub(at));
        show(replay_alarm(left, advanced));
        if now != (received, replayed) {
            (received, replayed) = now;
            parts.shared.promotion_advanced();
        }
    }
}

/// `left` and `advanced` are bytes of WAL, the latter replayed within [`PROGRESS_EVERY`].
fn replay_alarm(left: u64, advanced: u64) -> Option<Coded> {
    let (mebibytes, seconds) =
        (left >> 20, (left * PROGRESS_EVERY.as_secs()).checked_div(advanced));
    let time = seconds.map(|seconds| format!(", in about {seconds} s")).unwrap_or_default();
    let text = format!(
        "this standby is being promoted, and takes writes after replaying {mebibytes} MiB more WAL{time}"
    );
    (mebibytes > 0).then(|| Coded::new(Code::SLOW_FAILOVER, text))
}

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
    server.replay_target.send_replace(end.complete);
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
        unblock_replay(server, session).await?;
        standby.borrow().error.clone().map_or(Ok(()), Err)?;
    }
}

/// A delay stays switched off until the promotion.
async fn unblock_replay(server: &Server, session: &Session) -> Result<(), Error> {
    session.rows("SELECT pg_wal_replay_resume()").await?;
    session.end_conflicts().await?;
    if session.is_replay_delayed().await? {
        server.directory.set_temporarily(&[("recovery_min_apply_delay", 0)])?;
        server.directory.reload().await?;
    }
    Ok(())
}

/// Waits until a restarted primary has replayed what it once sent.
pub(super) async fn replays_own_wal(
    server: &Server,
    session: &Session,
    end: &LogEnd,
) -> Result<(), Error> {
    let (refused, mut unblocked) = (server.refused.subscribe(), Instant::now());
    loop {
        // It asks for more only at the end of its own WAL.
        let at_end = refused.has_changed().unwrap_or(true);
        if State::read(session).await?.lsn >= end.complete {
            return Ok(());
        }
        if at_end {
            return Err(end.lost("its WAL ends before that"));
        }
        if unblocked.elapsed() > CONFLICT {
            unblock_replay(server, session).await?;
            unblocked = Instant::now();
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
    server.directory.set_temporarily(&[])?;
    let wrote = Wrote { first_timeline: logged.saturating_add(1), tail: protection.tail() };
    server.store(|stored| stored.wrote = stored.wrote.or(Some(wrote)))?;
    if protection.mode() != Mode::Protect && !State::read(session).await?.standby_names.is_empty() {
        // Copied from the former primary, whose native standbys do not follow this one.
        server.set_synchronous(session, false).await?;
    }
    let restore_command = former_settings::restore_command(server, session).await?;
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
    )?;
    if let Err(error) = Box::pin(decoding::after_promotion(protection, session)).await {
        tracing::info!(%error, "cannot prepare the logical slots");
    }
    Ok(())
}
