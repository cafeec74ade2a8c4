//! A new member's log, made from the archive as far as that reaches: the other members have the less to
//! send.

use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::Keep;
use plimsoll_node::explain::Code;
use plimsoll_replication::archive::{self, Archive};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wal::{Log, Lsn};

use super::recompression::give_way;

/// A storage that does not say by then what it has is done without.
const ANSWER: Duration = Duration::from_secs(30);
/// Between two words of how far it is.
const TELL: Duration = Duration::from_secs(10);

/// Fills `log` from the archive, as far back as `keep` would let it. Where the archive fails, what is
/// there is kept, and the rest comes from the source: a member that could serve does not wait for it.
///
/// # Errors
/// The log's own: what was to be written may be lost.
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
                tell(&error);
                None
            }
            Err(_) => {
                tell(&Error::retry(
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
    // The thread is not given back with its low priority.
    let (filled, done) = tokio::sync::oneshot::channel();
    let runtime = Handle::current();
    let thread = std::thread::Builder::new().name("restore".to_owned());
    let running = thread.spawn(move || {
        let _entered = runtime.enter();
        // Nobody waits any more where the agent has stopped.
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
    give_way();
    let (began, mut told) = (log.tail(), Instant::now());
    let go_on = |last: Lsn| {
        if told.elapsed() > TELL {
            tracing::info!(%last, "filling the log from the archive");
            told = Instant::now();
        }
        !stop.is_cancelled()
    };
    let filled = archive::fill((&Handle::current(), archive), &mut log, from, None, go_on);
    match filled {
        Ok(()) => {}
        // The log has stopped: what it holds is known when it is opened again.
        Err(error) if error.code() == Code::LOG_SYNC => {
            return Err(error).context("filling the log from the archive");
        }
        Err(error) => tell(&error),
    }
    if log.tail() != began {
        tracing::info!(first = ?log.reader().first_lsn(), last = ?log.tail(), "the log is filled from the archive");
    }
    Ok(log)
}

fn tell(error: &plimsoll_node::Error) {
    tracing::warn!(code = %error.code(), error = causes(error),
        "cannot fill the new log from the archive; the source sends the rest");
}
