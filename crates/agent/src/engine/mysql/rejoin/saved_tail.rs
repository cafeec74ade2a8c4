//! Tails that wait for an operator's decision in files, while their server is back in service (I20).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_node::Error;
use plimsoll_node::explain::{Code, Coded};
use tokio::task::spawn_blocking;
use wal::Disk;

use super::RejoinParts;
use super::held_tail::{Summary, Tail};
use crate::error;
use crate::state::Topic;

/// In place of the SQL file's extension.
const EXTENSION: &str = "undecided";

fn path_of(data_dir: &Path, summary: &Summary) -> PathBuf {
    data_dir.join(summary.file.file_name().unwrap_or_default()).with_extension(EXTENSION)
}

/// The oldest first.
fn list(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        fs::read_dir(data_dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|found| found == EXTENSION));
    // The names differ only in the epoch's number.
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(paths)
}

/// The SQL file of the oldest tail in an agent's directory that waits for a decision.
///
/// # Errors
/// The directory cannot be read.
pub fn undecided_tail(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let paths = if data_dir.exists() { list(data_dir)? } else { Vec::new() };
    Ok(paths.first().map(|path| path.with_extension("sql")))
}

/// Runs `work` on `data_dir`, and then raises or clears the alarm.
async fn with_files<T: Send + 'static>(
    parts: &RejoinParts,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let data_dir = parts.config.data_dir.clone();
    let done = spawn_blocking(move || Ok((work(&data_dir)?, list(&data_dir)?))).await;
    let (result, paths) = done.map_err(|_| Error::task_failed())?.map_err(error::state_file)?;
    let text = |path: &PathBuf| {
        format!(
            "the cluster lacks transactions of this former source for which clients may have received OK. They are saved \
         in {}: run `plimsoll rejoin --replica {}`",
            path.with_extension("sql").display(),
            parts.config.name
        )
    };
    parts.shared.alarm(
        Topic::SavedTail,
        paths.first().map(|path| Coded::new(Code::TAIL_SAVED, text(path))),
    );
    Ok(result)
}

/// At the agent's start.
pub(crate) async fn restore_alarm(parts: &RejoinParts) -> Result<(), Error> {
    with_files(parts, |_| Ok(())).await
}

/// Durable on return.
pub(crate) async fn save(parts: &RejoinParts, tail: Arc<Tail>) -> Result<(), Error> {
    with_files(parts, move |data_dir| {
        Disk::system()
            .replace(&path_of(data_dir, &tail.summary), &serde_json::to_vec(&*tail)?)
            .map_err(io::Error::other)
    })
    .await
}

pub(crate) async fn oldest(parts: &RejoinParts) -> Result<Option<Arc<Tail>>, Error> {
    with_files(parts, |data_dir| {
        let Some(path) = list(data_dir)?.into_iter().next() else { return Ok(None) };
        let damaged = |error| {
            io::Error::other(format!(
                "{} is damaged ({error}): use the SQL file beside it, and then delete it",
                path.display()
            ))
        };
        let mut tail: Tail = serde_json::from_slice(&fs::read(&path)?).map_err(damaged)?;
        // Nothing is left to undo.
        tail.summary.cannot_undo = None;
        Ok(Some(Arc::new(tail)))
    })
    .await
}

/// An operator has decided. The SQL and the events stay.
pub(crate) async fn close(parts: &RejoinParts, tail: Arc<Tail>) -> Result<(), Error> {
    with_files(parts, move |data_dir| match fs::remove_file(path_of(data_dir, &tail.summary)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => File::open(data_dir)?.sync_all(),
    })
    .await
}
