//! Sends the rows of a feed's open snapshot.

use bytes::Bytes;
use plimsoll_mysql_backend::feed::snapshot::Lines;
use plimsoll_mysql_backend::feed::{self, Feed};
use plimsoll_mysql_backend::snapshot::{Batch, Error, Scan, Table, receiver_gone};
use tokio::sync::{SemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use wal::Lsn;

use crate::engine::mysql::snapshot::copy::{Copy, InOrder};

/// Rows that are read at a time (I14).
const BATCH_BYTES: usize = 1 << 20;

pub(super) type Chunks = mpsc::Sender<Result<Bytes, feed::Error>>;

/// An open snapshot.
pub(super) struct Rows {
    pub lsn: Lsn,
    /// For a reader that has some rows: their changes up to `lsn`.
    pub changes: Option<Feed>,
    pub lines: Lines,
    pub tables: Vec<Table>,
    pub copy: Copy,
    pub is_resumable: bool,
    pub _permit: SemaphorePermit<'static>,
}

impl Rows {
    /// A checkpoint or the last line is sent only when the log has shown that the rows before it were the snapshot's.
    pub async fn send(self, is_new: bool, to: &Chunks) -> Result<(), Error> {
        let Rows { mut lines, tables, copy, is_resumable, _permit, .. } = self;
        if is_new {
            send(lines.start(), to).await?;
        }
        if is_resumable {
            lines = Box::pin(in_order(lines, &tables, copy, to)).await?;
        } else {
            let (batches, received) = mpsc::channel(1);
            let reading = Box::pin(copy.run(&tables, 1, BATCH_BYTES, batches));
            (lines, ()) = write(lines, received, to, reading).await?;
        }
        send(lines.end(), to).await
    }
}

/// Reads one table after another, with a checkpoint after each range of rows.
async fn in_order(
    mut lines: Lines,
    tables: &[Table],
    copy: Copy,
    to: &Chunks,
) -> Result<Lines, Error> {
    let mut copy = InOrder::new(copy, tables);
    for (number, table) in tables.iter().enumerate() {
        let (line, after) = lines.start_table(number);
        send(line, to).await?;
        let mut scan = Scan::new(table, number, BATCH_BYTES).after(after);
        let mut is_complete = false;
        while !is_complete {
            let (batches, received) = mpsc::channel(1);
            let reading = Box::pin(copy.read(&mut scan, batches));
            (lines, is_complete) = write(lines, received, to, reading).await?;
            send(lines.checkpoint(number + usize::from(is_complete)), to).await?;
        }
    }
    Ok(lines)
}

/// Sends the batches that `reading` produces, converted on another thread.
async fn write<T>(
    mut lines: Lines,
    mut batches: mpsc::Receiver<Batch>,
    to: &Chunks,
    reading: impl Future<Output = Result<T, Error>>,
) -> Result<(Lines, T), Error> {
    let sender = to.clone();
    let writing = spawn_blocking(move || {
        while let Some(batch) = batches.blocking_recv()
            && sender.blocking_send(Ok(lines.rows(batch)?.into())).is_ok()
        {}
        Ok::<_, Error>(lines)
    });
    let read = reading.await;
    let lines = writing.await.map_err(|error| Error::Failed(error.to_string()))??;
    Ok((lines, read?))
}

async fn send(lines: Vec<u8>, to: &Chunks) -> Result<(), Error> {
    to.send(Ok(lines.into())).await.map_err(|_| receiver_gone())
}
