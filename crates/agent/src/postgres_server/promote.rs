//! Makes a standby the primary, once it has every committed record (I23).

use std::time::Duration;

use plimsoll_postgres::physical::capture::LogEnd;
use plimsoll_postgres::physical::session::Session;
use plimsoll_postgres::physical::{Error, Kind};
use tokio::time::timeout;

use super::protection::Protection;
use super::stored::Wrote;
use super::verdict::{Verdict, same_number};
use crate::state::Mode;

/// Between checks that the server is still there.
const POLL: Duration = Duration::from_millis(200);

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

/// Waits until the standby has the log's WAL on its disk. It need not have replayed it: a promotion does that first.
pub(super) async fn feed(
    protection: &Protection,
    session: &Session,
    end: &LogEnd,
) -> Result<(), Error> {
    let server = &protection.server;
    let mut standby = server.standby.subscribe();
    let on_timeline = standby.borrow().timeline == Some(end.timeline.number);
    if !on_timeline && admit(server.examine(session, &end.timeline).await?)? != Verdict::Follows {
        return Ok(());
    }
    loop {
        let has_all = standby
            .wait_for(|now| now.timeline == Some(end.timeline.number) && now.flushed >= end.lsn);
        if timeout(POLL, has_all).await.is_ok() {
            return Ok(());
        }
        session.in_recovery().await?;
        standby.borrow().error.clone().map_or(Ok(()), Err)?;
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
    session.promote().await?;
    tracing::info!("promoted the standby");
    // The promotion has removed it.
    server.directory.set_standby_signal(
        protection.mode() == Mode::Protect && !protection.parts.shared.is_asynchronous(),
    )
}
