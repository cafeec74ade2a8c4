//! Copies a server's binlog files before a rejoin or a repair resets them: point-in-time recovery may need them.
//!
//! If the copy shares their disk and would not fit, the oldest files are moved.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_mysql::binlog::{Event, EventKind};
use plimsoll_mysql::server::{self, Session, text};
use plimsoll_mysql::tail::copy::RawDump;
use plimsoll_mysql::tail::{StartAt, TailOptions};
use plimsoll_node::Error;
use plimsoll_node::config::AgentServer;
use plimsoll_node::private;
use tokio::sync::mpsc;
use wal::BinlogPosition;

use super::RejoinParts;
use super::tail_export::MAGIC;
use crate::engine::mysql::capture::reader::replica_uuid;
use crate::engine::mysql::health::disks::read_directories;
use crate::error;

/// Events between the dump and the disk (I14).
const QUEUE: usize = 16;
/// The server reports the end of its binlog with a heartbeat.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// A copy of all binlog files for which there is room.
pub(crate) struct BinlogBackup {
    folder: PathBuf,
    names: Vec<String>,
    /// So many of the oldest files are purged, each once its copy is durable.
    moved: usize,
}

impl BinlogBackup {
    /// For the folder `binlogs-NAME` in `data_dir`. The server keeps its binlog from `needed` on.
    ///
    /// # Errors
    /// The copy would take more than half of the space that the log has left.
    pub async fn plan(
        parts: &RejoinParts,
        (server, session): (&AgentServer, &mut Session),
        name: &str,
        needed: &BinlogPosition,
    ) -> Result<BinlogBackup, Error> {
        let rows = session.rows("SHOW BINARY LOGS").await?;
        let names: Vec<String> = rows.iter().map(|row| text(row, 0)).collect();
        let sizes: Vec<u64> = rows.iter().map(|row| text(row, 1).parse().unwrap_or(0)).collect();
        let folder = parts.config.data_dir.join(format!("binlogs-{name}"));
        private::create_dir(&folder).map_err(error::state_file)?;
        let free = wal::free_bytes(&folder).map_err(plimsoll_replication::log::Error::Log)?;
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let binlogs = read_directories(&server.connection, session)
            .await?
            .pop()
            .and_then(|path| device(&path));
        let shares_disk = binlogs.is_some() && binlogs == device(&folder);
        let movable =
            names.iter().position(|name| shares_disk && *name == needed.file).unwrap_or(0);
        match files_to_move(&sizes, movable, free / 2) {
            Some(moved) => Ok(BinlogBackup { folder, names, moved }),
            None => Err(error::state_file(io::Error::other(format!(
                "rejoin must first copy {} MiB of binlogs to {folder:?}, and uses at most half of the free \
                 space there. Make room, replace that folder with a link to a directory on the binlogs' \
                 disk, or back up the older binlogs and run PURGE BINARY LOGS",
                sizes.iter().sum::<u64>() >> 20
            )))),
        }
    }

    /// Returns the folder, whose files are durable by then.
    pub async fn run(
        self,
        parts: &RejoinParts,
        (server, session): (&AgentServer, &mut Session),
    ) -> Result<PathBuf, Error> {
        let BinlogBackup { folder, names, moved } = self;
        for at in 0..moved {
            Box::pin(copy(parts, server, &folder, &names[at..], 1)).await?;
            session
                .execute_unbounded(&format!(
                    "PURGE BINARY LOGS TO {}",
                    server::quote(&names[at + 1])
                ))
                .await?;
            if session.rows("SHOW BINARY LOGS").await?.iter().any(|row| text(row, 0) == names[at]) {
                let why = format!(
                    "the server does not purge {}, so the next binlog's copy has no room; disconnect its readers",
                    names[at]
                );
                return Err(error::state_file(io::Error::other(why)));
            }
        }
        Box::pin(copy(parts, server, &folder, &names[moved..], names.len() - moved)).await?;
        Ok(folder)
    }
}

/// The fewest of the first `movable` files that must be moved, so that the copies never take more than `room`.
fn files_to_move(sizes: &[u64], movable: usize, room: u64) -> Option<usize> {
    let moved = (0..=movable).find(|moved| sizes[*moved..].iter().sum::<u64>() <= room)?;
    sizes[..moved].iter().all(|size| *size <= room).then_some(moved)
}

/// Copies the first `count` of the server's files, which have these `names`.
async fn copy(
    parts: &RejoinParts,
    server: &AgentServer,
    folder: &Path,
    names: &[String],
    count: usize,
) -> Result<(), Error> {
    let first = names.first().ok_or(server::Error::NoBinlog)?;
    let dump_from = |file: &str| {
        let start = StartAt::Position(BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET));
        // The server would first wait for the end of an earlier dump with the same id.
        let id = rand::random_range(1 << 31..=u32::MAX);
        let mut options =
            TailOptions::new(server.connection.clone(), id, replica_uuid(&parts.log), start);
        options.heartbeat = HEARTBEAT;
        Box::pin(RawDump::connect(options))
    };
    let mut dump = dump_from(first).await?;
    let ((events, received), into, all) =
        (mpsc::channel(QUEUE), folder.to_owned(), names[..count].to_vec());
    let writing = tokio::task::spawn_blocking(move || write(&into, &all, received));
    let read = async move {
        let (mut begun, mut dumped_from) = (0, 0);
        loop {
            let event = match dump.next().await {
                Err(torn) if torn.is_torn_file() && begun > dumped_from => {
                    dump = dump_from(names.get(begun).ok_or(torn)?).await?;
                    dumped_from = begun;
                    continue;
                }
                next => next?,
            };
            let Some(event) = event else { return Ok::<_, Error>(()) };
            begun += usize::from(event.header.kind == EventKind::FORMAT_DESCRIPTION);
            if begun > count && count < names.len() || events.send(event).await.is_err() {
                return Ok(());
            }
        }
    };
    let (read, written) = (read.await, writing.await.map_err(|_| Error::task_failed())?);
    read.and(written.map_err(error::state_file))
}

fn write(folder: &Path, names: &[String], mut events: mpsc::Receiver<Event>) -> io::Result<()> {
    let changed = || io::Error::other("the server's binlog files changed while they were copied");
    let mut next = events.blocking_recv();
    for name in names {
        let name = Path::new(name).file_name().ok_or_else(changed)?;
        let first = next.take().ok_or_else(changed)?;
        let mut file = BufWriter::new(private::file().truncate(true).open(folder.join(name))?);
        file.write_all(MAGIC)?;
        file.write_all(&first.raw)?;
        while let Some(event) = events.blocking_recv() {
            if event.header.kind == EventKind::FORMAT_DESCRIPTION {
                next = Some(event);
                break;
            }
            file.write_all(&event.raw)?;
        }
        file.into_inner()?.sync_all()?;
    }
    if next.is_some() {
        return Err(changed());
    }
    folder.ancestors().take(2).try_for_each(|folder| File::open(folder)?.sync_all())
}
