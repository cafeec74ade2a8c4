//! Makes a server the primary that accepts no logins as a standby ([`Server::connect_unless_closed`]). The epoch then ends,
//! and the next one finds a primary whose COMMITs wait.
//!
//! [`Server::connect_unless_closed`]: crate::engine::postgres::server::Server::connect_unless_closed

use std::time::Duration;

use plimsoll_postgres::capture::LogEnd;
use plimsoll_postgres::{Error, Kind, NAME};
use plimsoll_replication::log::LogState;
use tokio::time::timeout;

use super::protection::Protection;
use crate::engine::postgres::former_settings::NAMES;
use crate::engine::postgres::stored::Wrote;
use crate::engine::postgres::verdict::Verdict;
use crate::state::Mode;

/// For the standby to receive the rest of the log. Then a new epoch begins.
const FED: Duration = Duration::from_secs(10);

/// Ends the epoch.
pub(super) fn starting() -> Error {
    Error::new(Kind::Down, "the server is starting as the primary")
}

/// Once this member has an epoch and has recovered `log`. Returns the log's end for a standby, which is to be [promoted](promote).
/// A crashed source is restarted instead, and goes on with its own timeline.
pub(super) async fn resume(protection: &Protection, log: &LogState) -> Result<LogEnd, Error> {
    let server = &protection.server;
    if server.connect_unless_closed().await?.is_some() {
        return Err(starting());
    }
    let empty = || Error::new(Kind::Unfit, "the server accepts no logins, and the log is empty");
    let (tail, context) = log.tail.zip(log.context.as_ref()).ok_or_else(empty)?;
    let end = LogEnd::of(protection.parts.log.reader(), tail.lsn, context)?;
    let Some(wrote) = server.stored.borrow().wrote else { return Ok(end) };
    let control = server.directory.control().await?;
    match server.judge((control.timeline, control.reached), &end.timeline) {
        Verdict::Latest | Verdict::Unlogged => {
            tracing::info!("the server accepts no logins as a standby; starting it as the primary");
            server.stop().await?;
            server.directory.set_standby_signal(false)?;
            server.directory.start().await?;
            server.set_step(None)?;
        }
        // It still asks for WAL, so its promotion has never begun.
        Verdict::Follows if wrote.first_timeline > end.timeline.number => {
            server.store(|stored| stored.wrote = None)?;
        }
        _ => {
            let why = "this server accepts no logins as a standby, and did not write the log's last timeline: promote another server";
            return Err(Error::new(Kind::Unfit, why));
        }
    }
    Err(starting())
}

/// Promotes the standby with `pg_ctl`. The EpochStart after `end` must be committed (I23).
pub(super) async fn promote(protection: &Protection, end: &LogEnd) -> Result<(), Error> {
    let (server, protects) = (&protection.server, protection.mode() == Mode::Protect);
    // The agent could not log in to set it.
    server.directory.set_offline(&[(NAMES, if protects { NAME } else { "" }.to_owned())])?;
    server.directory.reload().await?;
    let mut standby = server.standby.subscribe();
    let has_all = standby
        .wait_for(|now| now.timeline == Some(end.timeline.number) && now.flushed >= end.complete);
    let late = |_| Error::new(Kind::Timeout, "the standby has not received all WAL yet");
    drop(timeout(FED, has_all).await.map_err(late)?);
    let wrote =
        Wrote { first_timeline: end.timeline.number.saturating_add(1), tail: protection.tail() };
    server.store(|stored| stored.wrote = Some(wrote))?;
    tracing::info!("the standby accepts no logins; promoting it with pg_ctl");
    server.directory.promote().await?;
    server.directory.set_standby_signal(protects)
}
