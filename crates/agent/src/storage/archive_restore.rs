//! Fills a new member's log from the archive, so that the other members have less to send.

use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::Keep;
use plimsoll_node::explain::Code;
use plimsoll_replication::archive::{self, Archive};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wal::{Log, Lsn};

use super::recompression::lower_thread_priority;

/// The archive is skipped if it cannot be listed within this time.
const ANSWER: Duration = Duration::from_secs(30);
/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Fills `log` from the archive, as far back as `keep` allows. If the archive fails, the records restored so far are
/// kept and the rest comes from the source, so the member does not wait for the archive.
///
/// # Errors
/// Only if the log fails. Records that were being written may be lost.
pub(crate) async fn fill(
    log: Log,
    archive: &Archive,
    keep: Keep,
    stop: &CancellationToken,
) -> anyhow::Result<Log> {
    let from = match log.tail() {
        Some(tail) => Some(tail.lsn.next()),
        None => match tokio::time::timeout(ANSWER, archive.beginning_for(keep)).await {
            Ok(Ok(from)) => from,
            Ok(Err(error)) => {
                report_failure(&error);
                None
            }
            Err(_) => {
                report_failure(&Error::retry(
                    Code::ARCHIVE_AWAY,
                    format!("the archive {} is not responding", archive.url()),
                ));
                None
            }
        },
    };
    let Some(from) = from else { return Ok(log) };
    let (archive, stop) = (archive.clone(), stop.clone());
    let filling = move || run(log, &archive, from, &stop);
    // A dedicated thread, so that its low priority affects no other work.
    let (filled, done) = tokio::sync::oneshot::channel();
    let runtime = Handle::current();
    let thread = std::thread::Builder::new().name("restore".to_owned());
    let running = thread.spawn(move || {
        let _entered = runtime.enter();
        // The receiver is gone if the agent has stopped.
        let _ = filled.send(filling());
    });
    running.context("starting a thread")?;
    done.await.context("filling the log from the archive")?
}

fn run(
    mut log: Log,
    archive: &Archive,
    from: Lsn,
    stop: &CancellationToken,
) -> anyhow::Result<Log> {
    lower_thread_priority();
    let (began, mut reported_at) = (log.tail(), Instant::now());
    let go_on = |last: Lsn| {
        if reported_at.elapsed() > PROGRESS_INTERVAL {
            tracing::info!(%last, "filling the log from the archive");
            reported_at = Instant::now();
        }
        !stop.is_cancelled()
    };
    let filled = archive::fill((&Handle::current(), archive), &mut log, from, None, go_on);
    match filled {
        Ok(()) => {}
        // The log has stopped. Its contents are unknown until it is reopened.
        Err(error) if error.code() == Code::LOG_SYNC => {
            return Err(error).context("filling the log from the archive");
        }
        Err(error) => report_failure(&error),
    }
    if log.tail() != began {
        tracing::info!(first = ?log.reader().first_lsn(), last = ?log.tail(), "the log is filled from the archive");
    }
    Ok(log)
}

fn report_failure(error: &Error) {
    tracing::warn!(code = %error.code(), error = causes(error),
        "cannot fill the new log from the archive; the source sends the rest");
}
