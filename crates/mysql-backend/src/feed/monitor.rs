//! Keeps a feed responsive during a long read that produces no lines, as ahead in a large transaction.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use plimsoll_mysql::changes;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::Error;

/// The default interval between progress lines.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Checked between the frames of such a read. The default never cancels, and reports nothing.
#[derive(Clone, Default)]
pub(super) struct Monitor {
    stop: CancellationToken,
    reader: Option<mpsc::Sender<Result<Bytes, Error>>>,
    /// A progress line, and when it is next due.
    progress: Arc<Mutex<Option<(Bytes, Instant)>>>,
}

impl Monitor {
    pub fn new(stop: CancellationToken, reader: mpsc::Sender<Result<Bytes, Error>>) -> Monitor {
        Monitor { stop, reader: Some(reader), progress: Arc::default() }
    }

    /// Sends this progress line from `due` on, until [`Monitor::silence`]. Earlier lines must have been sent.
    pub fn repeat(&self, line: &str, due: Instant) {
        *self.progress() = Some((format!("{line}\n").into(), due));
    }

    pub fn silence(&self) {
        *self.progress() = None;
    }

    /// Sends the progress line if it is due. Fails if the agent is stopping or the reader has gone.
    pub fn check(&self) -> Result<(), changes::Error> {
        let Some(reader) = &self.reader else { return Ok(()) };
        if self.stop.is_cancelled() || reader.is_closed() {
            // No reader sees this: the feed reports that the agent is stopping.
            return Err(changes::Error::Unrepresentable { what: "a cancelled read".to_owned() });
        }
        if let Some((line, due)) = self.progress().as_mut().filter(|it| it.1 <= Instant::now()) {
            *due = Instant::now() + PROGRESS_EVERY;
            // A reader that has lines waiting needs none.
            let _ = reader.try_send(Ok(line.clone()));
        }
        Ok(())
    }

    /// The chunks of a transaction, with a check before each is used.
    pub fn watch<I>(self, chunks: I) -> impl Iterator<Item = I::Item>
    where
        I: Iterator<Item = Result<Bytes, changes::Error>>,
    {
        chunks.map(move |chunk| self.check().and(chunk))
    }

    fn progress(&self) -> MutexGuard<'_, Option<(Bytes, Instant)>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::binlog::Checksum;
    use plimsoll_mysql::changes::{Changes, Dialect};

    use super::*;

    /// Reads ahead in a transaction of three chunks.
    fn read_ahead(monitor: &Monitor) -> Result<Changes, changes::Error> {
        let dialect = Dialect { checksum: Checksum::None, mariadb: true, is_5_7: false };
        Changes::in_chunks(dialect, || Ok(monitor.clone().watch((0..3).map(|_| Ok(Bytes::new())))))
    }

    #[test]
    fn reading_ahead_reports_progress_until_silenced() {
        let (sender, mut lines) = mpsc::channel(1);
        let monitor = Monitor::new(CancellationToken::new(), sender);
        monitor.repeat("progress", Instant::now());
        read_ahead(&monitor).unwrap();
        assert_eq!(lines.try_recv().unwrap().unwrap(), "progress\n");
        monitor.repeat("progress", Instant::now());
        monitor.silence();
        read_ahead(&monitor).unwrap();
        assert!(lines.try_recv().is_err());
    }

    #[test]
    fn reading_ahead_ends_with_the_agent_or_the_reader() {
        let ((sender, lines), stop) = (mpsc::channel(1), CancellationToken::new());
        let other = Monitor::new(CancellationToken::new(), sender.clone());
        let monitor = Monitor::new(stop.clone(), sender);
        stop.cancel();
        assert!(read_ahead(&monitor).is_err() && read_ahead(&other).is_ok());
        drop(lines);
        assert!(read_ahead(&other).is_err());
    }
}
