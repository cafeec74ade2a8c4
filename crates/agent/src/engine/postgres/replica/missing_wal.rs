//! Puts WAL files into `pg_wal` that the server needs and cannot stream, so that it need not be rebuilt.

use std::ops::Range;
use std::time::Duration;

use plimsoll_postgres::directory::staging::Staging;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::standby::segment;
use plimsoll_postgres::{Error, Kind, blocking};
use tokio::time::{Instant, timeout};

use super::copied::logged;
use crate::engine::postgres::former_settings;
use crate::engine::postgres::server::Server;
use crate::replica::ReplicaParts;

/// Restored ahead of replay, or for one more run of `pg_rewind`.
const BATCH_BYTES: u64 = 256 << 20;
/// After the archive has lacked a file, and the longest wait for the log's end to be committed.
const RETRY: Duration = Duration::from_secs(5);

/// From the log: the file that `pg_rewind` has missed according to its `refusal`, and earlier ones. It reads back to the
/// last common checkpoint. Returns whether another run can get further.
pub(super) async fn for_rewind(
    parts: &ReplicaParts,
    server: &Server,
    refusal: &str,
) -> Result<bool, Error> {
    let (log, visible) = (logged(parts).await?, *parts.log.visible().borrow());
    let name = refusal.split_once("pg_wal/").and_then(|(_, rest)| rest.get(..24));
    let missed = name.and_then(|name| log.system.parse_segment_name(name));
    let Some(((number, last), limit)) =
        missed.filter(|(number, _)| log.contains(*number)).zip(visible)
    else {
        return Ok(false);
    };
    let (timeline, reader, directory) =
        (log.up_to(number), parts.log.reader().clone(), server.directory.clone());
    let restore = move || {
        let mut restored = false;
        for start in (last.saturating_sub(BATCH_BYTES)..=last)
            .rev()
            .step_by(timeline.system.segment_bytes as usize)
        {
            let name = format!("pg_wal/{}", timeline.segment_file(start));
            if directory.path().join(&name).exists() {
                break;
            }
            let Some(bytes) = segment::read(&reader, limit, &timeline, start)? else { break };
            directory.write(name, &bytes)?;
            restored = true;
        }
        Ok(restored)
    };
    blocking(restore).await
}

/// From the log: the WAL that makes a resumed copy consistent. `range` is committed, and ends with a segment.
pub(super) async fn for_copy(
    parts: &ReplicaParts,
    server: &Server,
    timeline: u32,
    range: Range<u64>,
) -> Result<(), Error> {
    let (timeline, visible) = (logged(parts).await?.up_to(timeline), *parts.log.visible().borrow());
    let (reader, directory) = (parts.log.reader().clone(), server.directory.clone());
    let restore = move || {
        let first = timeline.system.segment_start(range.start);
        for start in (first..range.end).step_by(timeline.system.segment_bytes as usize) {
            let name = timeline.segment_file(start);
            let bytes = visible
                .map(|limit| segment::read(&reader, limit, &timeline, start))
                .transpose()?
                .flatten();
            let bytes = bytes.ok_or_else(|| {
                Error::new(Kind::Program, format!("the log lacks the WAL file {name}"))
            })?;
            directory.write(Staging::wal_file(&name), &bytes)?;
        }
        Ok(())
    };
    blocking(restore).await
}

/// Feeds a standby from the user's WAL archive, where the log has a gap or begins too late.
#[derive(Default)]
pub(super) struct FromArchive {
    /// The end of the last restored segment.
    restored: u64,
    replayed: u64,
    /// When either last moved. The archive ends somewhere, which is a failure only if the log does not go on from there.
    progressed: Option<Instant>,
    failure: Option<(Instant, Error)>,
}

impl FromArchive {
    /// Restores what follows `replayed`. Fails if replay cannot go on with that.
    pub async fn advance(
        &mut self,
        (parts, server): (&ReplicaParts, &Server),
        session: &Session,
        replayed: u64,
    ) -> Result<(), Error> {
        let before = self.restored;
        if self.failure.as_ref().is_none_or(|(at, _)| at.elapsed() > RETRY) {
            let failure = Box::pin(self.restore(parts, server, session, replayed)).await.err();
            self.failure = failure.map(|error| (Instant::now(), error));
        }
        if self.restored > before || replayed > self.replayed {
            self.progressed = (self.restored > 0).then(Instant::now);
        }
        self.replayed = replayed;
        match &self.failure {
            _ if self.progressed.is_some_and(|at| at.elapsed() < RETRY) => Ok(()),
            Some((_, error)) => Err(error.clone()),
            None => Err(Error::new(
                Kind::Missing,
                "the standby does not replay the restored files; see its log",
            )),
        }
    }

    async fn restore(
        &mut self,
        parts: &ReplicaParts,
        server: &Server,
        session: &Session,
        replayed: u64,
    ) -> Result<(), Error> {
        let command = former_settings::restore_command(server, session).await?;
        if command.is_empty() {
            return Err(Error::new(Kind::Missing, "the server has no restore_command"));
        }
        // The archive can have WAL that the quorum lacks, which no standby may show (I4).
        let end = timeout(RETRY, committed_end(parts)).await.ok().flatten();
        let log = logged(parts).await?;
        let end = end.and_then(|end| log.covered(&end));
        let end =
            end.ok_or_else(|| Error::new(Kind::Missing, "the log's end is not committed yet"))?;
        let mut start = self.restored.max(log.system.segment_start(replayed));
        while start < replayed + BATCH_BYTES && start + log.system.segment_bytes <= end {
            server.directory.restore_segment(&command, &log, start).await?;
            start += log.system.segment_bytes;
            self.restored = start;
        }
        Ok(())
    }
}

/// Where the log ends now, once that is committed.
async fn committed_end(parts: &ReplicaParts) -> Option<wal::BinlogPosition> {
    let log_state = parts.log.current_state().await.ok()?;
    let (tail, context) = log_state.tail.zip(log_state.context)?;
    drop(parts.log.visible().wait_for(|visible| *visible >= Some(tail.lsn)).await.ok()?);
    (parts.log.reader().point_at(tail.lsn).ok()? == Some(tail)).then(|| context.position.clone())
}
