//! Sends a snapshot to a member that is being seeded or applies to PostgreSQL, over the member port (`schemas/wire.md`).

use std::pin::pin;
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::{Choice, Export};
use plimsoll_mysql_backend::seed::message::{
    Ask, Cursor, ExportRequest, Note, Selection, Start, Want,
};
use plimsoll_mysql_backend::seed::{Rows, SESSIONS_MAX};
use plimsoll_mysql_backend::snapshot::{Batch, Contents, Error, Scan, Table};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Coded;
use plimsoll_node::wire::{self, Message, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{EXPORT, SEED_NOTE, SEED_ROWS};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::SnapshotParts;
use super::answer::answer;
use super::copy::{Copy, everything};
use super::open::{Opened, open};

/// The memory of one batch (I14). Three are held here, and one by each of the target's sessions.
const BATCH_BYTES: usize = 4 << 20;
/// Under a rate limit a batch is a fraction of a second's bytes, but no smaller than this.
const BATCH_BYTES_MIN: usize = 4 << 10;
/// Well above the ranges that a target asks for at once.
const WANT_BYTES_MAX: usize = 64 << 20;
/// The keepalive interval towards the target.
const ALIVE: Duration = Duration::from_secs(5);
/// The snapshot is given up if the target takes nothing for so long. The server's `net_write_timeout` is as long.
const SEND_MAX: Duration = Duration::from_secs(600);

/// Answers the request `message`. Ends at once when the target closes the connection.
pub(crate) async fn serve(
    (to, mut from): (Sender, Receiver),
    message: Message,
    parts: SnapshotParts,
) {
    let mut to = to.with_deadline(SEND_MAX);
    let sent = match message.kind {
        EXPORT => Box::pin(export(&mut to, &mut from, &message, &parts)).await,
        _ => Box::pin(seed(&mut to, &mut from.with_limit(WANT_BYTES_MAX), &message, &parts)).await,
    };
    let note = match sent {
        Ok(()) => Note::Done,
        Err(error) => {
            tracing::info!(code = %error.code(), error = causes(&error), "a snapshot was not sent completely");
            Note::Failed(Coded::new(error.code(), causes(&error)))
        }
    };
    // The target treats a connection that ends without this as a failure.
    let _ = to.send_json(SEED_NOTE, &note).await;
}

fn lost(error: wire::Error) -> Error {
    Error::Unavailable(causes(&error))
}

async fn until_closed<T>(
    from: &mut Receiver,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        done = work => done,
        _ = from.next() => Err(closed()),
    }
}

fn closed() -> Error {
    Error::Unavailable("the target has closed the connection".to_owned())
}

/// Shows the target that this agent is alive while `work` runs.
async fn working<T>(
    to: &mut Sender,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut work = pin!(work);
    loop {
        match timeout(ALIVE, &mut work).await {
            Ok(done) => return done,
            Err(_) => to.send_json(SEED_NOTE, &Note::Working).await.map_err(lost)?,
        }
    }
}

async fn export(
    to: &mut Sender,
    from: &mut Receiver,
    message: &Message,
    parts: &SnapshotParts,
) -> Result<(), Error> {
    let contents = match message.json().map_err(lost)? {
        None => Contents::Tables,
        Some(ExportRequest::Copy) => Contents::ChangingTables,
        Some(ExportRequest::Question(question)) => {
            let answer = until_closed(from, Box::pin(answer(parts, question))).await?;
            return to.send_json(SEED_NOTE, &Note::Answer(answer)).await.map_err(lost);
        }
    };
    let opening = Box::pin(async {
        let Opened { lsn, timestamp, catalog, mut copy, .. } = open(parts, contents).await?;
        let mut export = Export::describe(copy.outside(), &catalog, (lsn, timestamp)).await?;
        if contents == Contents::ChangingTables {
            let later;
            (later, export.read_until) = copy.since_snapshot().await?;
            for table in &mut export.tables {
                table.changing = later.may_redefine(&table.database, &table.name);
            }
        }
        Ok((export, catalog, copy))
    });
    let (export, catalog, mut copy) = until_closed(from, working(to, opening)).await?;
    to.send_json(SEED_NOTE, &Note::Export(Box::new(export.clone()))).await.map_err(lost)?;
    let late = |_| Error::Unavailable("the target has chosen no tables for 10 minutes".to_owned());
    let chosen = timeout(SEND_MAX, from.next()).await.map_err(late)?.map_err(lost)?;
    let choice: Choice = chosen.ok_or_else(closed)?.json().map_err(lost)?;
    let tables = export.select(&catalog, &choice)?;
    if let (Some(cursor), [table]) = (choice.from, &tables[..]) {
        let sending = send_ranges(to, copy, (table, cursor), choice.max_rate);
        return until_closed(from, Box::pin(sending)).await;
    }
    let ask = Ask { interleave: 1, max_rate: choice.max_rate, automatic: false, selective: false };
    let (verdicts, notes) = mpsc::unbounded_channel();
    if contents == Contents::ChangingTables {
        copy.judge_each_table(verdicts);
    }
    until_closed(
        from,
        Box::pin(send_rows(to, &mut copy, (&tables, everything(&tables)), &ask, notes)),
    )
    .await
}

async fn seed(
    to: &mut Sender,
    from: &mut Receiver,
    message: &Message,
    parts: &SnapshotParts,
) -> Result<(), Error> {
    let ask: Ask = message.json().map_err(lost)?;
    let opened = until_closed(from, working(to, Box::pin(open(parts, Contents::Everything)))).await;
    let Opened { lsn, timestamp, catalog, prepared, gtids, mut copy } = match opened {
        Err(Error::Changed(why)) if ask.automatic => return Err(Error::Unavailable(why)),
        opened => opened?,
    };
    let lower_case_table_names =
        copy.outside().value("SELECT @@lower_case_table_names").await?.unwrap_or_default();
    let (flavor, tables) = (copy.outside().flavor(), catalog.tables.clone());
    let start = Start {
        lsn,
        timestamp,
        flavor,
        lower_case_table_names,
        gtids,
        prepared,
        catalog,
        selective: ask.selective,
    };
    to.send_json(SEED_NOTE, &Note::Start(Box::new(start))).await.map_err(lost)?;
    let sent = if ask.selective {
        Box::pin(send_wanted((to, from), &mut copy, &tables, &ask)).await
    } else {
        let all = (&tables[..], everything(&tables));
        until_closed(
            from,
            Box::pin(send_rows(to, &mut copy, all, &ask, mpsc::unbounded_channel().1)),
        )
        .await
    };
    parts.busy_tables.note(&tables, &sent);
    sent
}

async fn send_wanted(
    (to, from): (&mut Sender, &mut Receiver),
    copy: &mut Copy,
    tables: &[Table],
    ask: &Ask,
) -> Result<(), Error> {
    let late = |_| Error::Unavailable("the target has asked for nothing for 10 minutes".to_owned());
    let table = |at: usize| {
        tables.get(at).ok_or_else(|| Error::Failed(format!("the snapshot has no table {at}")))
    };
    while let Some(message) = timeout(SEND_MAX, from.next()).await.map_err(late)?.map_err(lost)? {
        let note = match message.json().map_err(lost)? {
            Want::Digest(at, range, rows) => Note::Digest(
                until_closed(from, working(to, copy.digest(table(at)?, &range, rows))).await?,
            ),
            Want::Readable(numbers) => {
                let reading = async {
                    for at in numbers {
                        copy.check_readable(table(at)?, BATCH_BYTES).await?;
                    }
                    Ok(())
                };
                until_closed(from, working(to, reading)).await?;
                Note::Done
            }
            Want::Nothing => return Ok(()),
            Want::Rows(selection) => {
                let sending =
                    send_rows(to, copy, (tables, selection), ask, mpsc::unbounded_channel().1);
                until_closed(from, Box::pin(sending)).await?;
                Note::Done
            }
        };
        to.send_json(SEED_NOTE, &note).await.map_err(lost)?;
    }
    Err(closed())
}

fn batch_bytes(max_rate: Option<u64>) -> usize {
    let bytes = max_rate.and_then(|rate| usize::try_from(rate / 4).ok()).unwrap_or(BATCH_BYTES);
    bytes.clamp(BATCH_BYTES_MIN, BATCH_BYTES)
}

/// Confirms each range, so that the target keeps those that it has when DDL ends the snapshot.
async fn send_ranges(
    to: &mut Sender,
    mut copy: Copy,
    (table, cursor): (&Table, Cursor),
    max_rate: Option<u64>,
) -> Result<(), Error> {
    let after = cursor.after.filter(|_| cursor.key == table.key);
    let mut scan = Scan::new(table, 0, batch_bytes(max_rate)).after(after).starting_small();
    loop {
        let (batches, received) = mpsc::channel(1);
        let (range, sent) = tokio::join!(
            Box::pin(copy.range(table, &mut scan, batches)),
            forward(to, received, mpsc::unbounded_channel().1, max_rate)
        );
        let range = sent.and(range)?;
        let is_last = range.next.is_none();
        to.send_json(SEED_NOTE, &Note::Range(range)).await.map_err(lost)?;
        if is_last {
            return Ok(());
        }
    }
}

async fn send_rows(
    to: &mut Sender,
    copy: &mut Copy,
    rows: (&[Table], Selection),
    ask: &Ask,
    notes: mpsc::UnboundedReceiver<Note>,
) -> Result<(), Error> {
    let Ask { interleave, max_rate, .. } = *ask;
    let (batches, received) = mpsc::channel(1);
    let mut reading =
        Box::pin(copy.send(rows, interleave.min(SESSIONS_MAX), batch_bytes(max_rate), batches));
    let mut sending = pin!(forward(to, received, notes, max_rate));
    tokio::select! {
        // Also after a failure: a message that is cut short would hide the reason from the target.
        read = &mut reading => sending.await.and(read),
        sent = &mut sending => sent.and(reading.await),
    }
}

async fn forward(
    to: &mut Sender,
    mut batches: mpsc::Receiver<Batch>,
    mut notes: mpsc::UnboundedReceiver<Note>,
    max_rate: Option<u64>,
) -> Result<(), Error> {
    let mut due = Instant::now();
    loop {
        let next = async {
            sleep_until(due).await;
            batches.recv().await
        };
        let next = timeout(ALIVE, next).await;
        while let Ok(note) = notes.try_recv() {
            to.send_json(SEED_NOTE, &note).await.map_err(lost)?;
        }
        let rows = match next {
            Ok(Some(batch)) => Rows::of(batch),
            Ok(None) => return Ok(()),
            Err(_) => {
                to.send_json(SEED_NOTE, &Note::Working).await.map_err(lost)?;
                continue;
            }
        };
        if let Some(rate) = max_rate {
            due = Instant::now()
                + Duration::from_secs_f64(rows.text.len() as f64 / rate.max(1) as f64);
        }
        to.send(SEED_ROWS, &[&rows.encode()?]).await.map_err(lost)?;
    }
}
