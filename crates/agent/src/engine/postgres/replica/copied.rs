//! A copy of the source has its newest WAL, which no standby may show before it is committed (I4).

use std::time::Duration;

use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind, blocking};
use tokio::time::{Instant, sleep};

use crate::engine::postgres::server::Server;
use crate::replica::ReplicaParts;

const POLL: Duration = Duration::from_millis(20);
/// An idle source flushes its last WAL only when it is asked to.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// The timeline of the committed log, once this member knows any.
pub(super) async fn logged(parts: &ReplicaParts) -> Result<Timeline, Error> {
    let visible =
        parts.log.visible().wait_for(Option::is_some).await.ok().and_then(|visible| *visible);
    let visible = visible.ok_or_else(|| Error::new(Kind::Server, "the log has stopped"))?;
    let log = parts.log.reader().clone();
    blocking(move || Timeline::at(&log, visible)).await
}

/// Waits until `timeline` is committed up to `end`. `false`: a failover has removed some of that.
pub(super) async fn becomes_committed(
    parts: &ReplicaParts,
    server: &Server,
    (timeline, end): (u32, u64),
) -> Result<bool, Error> {
    let mut flushed: Option<Instant> = None;
    loop {
        let visible = *parts.log.visible().borrow();
        let log = logged(parts).await?;
        if log.number > timeline {
            return Ok(log.fork(timeline).is_some_and(|(fork, _)| end <= fork));
        }
        let (reader, is_current) = (parts.log.reader().clone(), log.number == timeline);
        let found = tokio::task::spawn_blocking(move || log.find(&reader, end)).await;
        if is_current && matches!(found, Ok(Ok(Some(lsn))) if Some(lsn) <= visible) {
            return Ok(true);
        }
        if flushed.is_none_or(|at| at.elapsed() > FLUSH_EVERY) {
            let flush = async {
                server.connect_to_source(&parts.link.controls()).await?.wal_end(true).await
            };
            if let Err(error) = Box::pin(flush).await {
                tracing::debug!(%error, "cannot have the source flush its WAL");
            }
            flushed = Some(Instant::now());
        }
        sleep(POLL).await;
    }
}
