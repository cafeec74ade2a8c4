//! One connection of the standby's WAL receiver.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use wal::postgres::lsn_text;
use wal::{Cursor, LogReader, Lsn, Record, Timestamp};

use super::stream::{Step, Stream, missing};
use crate::client::Reader;
use crate::directory::DataDirectory;
use crate::error::{Error, Kind, blocking, within};
use crate::protocol::{Command, Feedback, Streamed, put_message, put_texts};
use crate::timeline::Timeline;

/// PostgreSQL's own limit for a startup packet.
const STARTUP_MAX: u32 = 10_000;
const STARTUP: Duration = Duration::from_secs(5);
/// The log is read ahead of the socket by this much (I14).
const AHEAD_BYTES: usize = 512 << 10;
/// The number of skipped records after which the socket is polled.
const BATCH_RECORDS: usize = 4096;
const KEEPALIVE: Duration = Duration::from_secs(1);
/// A standby reports when it has caught up. Until then it is asked this often.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The standby's last known state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standby {
    /// The timeline that it is streaming now.
    pub timeline: Option<u32>,
    /// The standby has flushed this timeline's WAL up to here.
    pub flushed: u64,
    /// Its replay position, as last reported on any connection.
    pub replayed: u64,
    /// The last record that is visible on the standby. `None` without a connection, because a restart moves its replay
    /// back.
    pub applied: Option<(Lsn, Timestamp)>,
    /// Its `hot_standby_feedback`.
    pub feedback: Feedback,
    /// Why the standby cannot be served. Cleared when it gets WAL again.
    pub error: Option<Error>,
}

/// The handles that a connection uses.
#[derive(Clone)]
pub struct Feed {
    pub log: LogReader,
    /// The last record that may be served.
    pub limit: watch::Receiver<Option<Lsn>>,
    /// Publishes the standby's state.
    pub standby: watch::Sender<Standby>,
    /// The standby's files.
    pub directory: Arc<DataDirectory>,
}

impl Feed {
    /// Clears the state that is valid only during a connection.
    pub fn disconnected(&self) {
        self.standby.send_modify(|now| {
            *now = Standby { replayed: now.replayed, error: now.error.take(), ..Standby::default() }
        });
    }

    /// The timeline at the last record that may be served.
    pub async fn timeline(&self) -> Result<Timeline, Error> {
        let (log, limit) = (self.log.clone(), *self.limit.borrow());
        let limit = limit
            .ok_or_else(|| Error::new(Kind::Down, "this member knows of no committed WAL yet"))?;
        blocking(move || Timeline::at(&log, limit)).await
    }

    /// The standby would fetch an empty history file for each skipped timeline number. With `archive_mode = always` it
    /// would then archive that in place of the real one.
    async fn fill_skipped_timelines(&self) -> Result<(), Error> {
        let (logged, directory) = (self.timeline().await?, self.directory.clone());
        if logged.numbers().is_sorted_by(|one, next| one + 1 == *next) {
            return Ok(());
        }
        blocking(move || directory.write_history(&logged)).await
    }
}

/// Serves the standby until it disconnects. With `refusal`, only sends that message as an error.
pub async fn serve(mut socket: UnixStream, feed: Feed, refusal: Option<&str>) -> Result<(), Error> {
    within(STARTUP, read_startup(&mut socket)).await?;
    let (reader, writer) = socket.into_split();
    let mut connection =
        Connection { reader: Reader::new(reader), writer, out: BytesMut::new(), feed };
    let served = match refusal {
        Some(why) => Err(Error::new(Kind::Down, why)),
        None => connection.run().await,
    };
    let Err(error) = served else { return Ok(()) };
    if matches!(error.kind, Kind::Missing | Kind::Unfit | Kind::Log(_)) {
        connection
            .feed
            .standby
            .send_modify(|now| (now.applied, now.error) = (None, Some(error.clone())));
    }
    let text = format!("Mplimsoll: {error}");
    put_message(&mut connection.out, b'E', |out| {
        put_texts(out, &["SFATAL", "VFATAL", "C57P03", &text, ""])
    });
    within(STARTUP, connection.flush()).await.and(Err(error))
}

/// libpq asks for no encryption on a Unix socket, and nothing in the packet matters.
async fn read_startup(socket: &mut UnixStream) -> Result<(), Error> {
    let length = socket.read_u32().await?;
    if !(8..=STARTUP_MAX).contains(&length) {
        return Err(Error::protocol("an invalid startup packet"));
    }
    socket.read_exact(&mut vec![0; length as usize - 4]).await?;
    Ok(())
}

struct Connection {
    reader: Reader,
    writer: OwnedWriteHalf,
    out: BytesMut,
    feed: Feed,
}

/// The log, from the record that a stream needs next.
struct Records {
    cursor: Cursor,
    read: VecDeque<Record>,
}

impl Records {
    fn next(&mut self, limit: Lsn) -> Result<Option<Record>, Error> {
        if self.read.is_empty()
            && let Some(frame) = self.cursor.next_frame(limit)?
        {
            self.read = frame.records()?.into();
        }
        Ok(self.read.pop_front_if(|record| record.lsn <= limit))
    }
}

impl Connection {
    async fn flush(&mut self) -> Result<(), Error> {
        Ok(self.writer.write_all_buf(&mut self.out).await?)
    }

    async fn run(&mut self) -> Result<(), Error> {
        let version = format!("{}.0", self.feed.timeline().await?.system.major);
        put_message(&mut self.out, b'R', |out| out.put_u32(0));
        for setting in [["server_version", &version], ["integer_datetimes", "on"]] {
            put_message(&mut self.out, b'S', |out| put_texts(out, &setting));
        }
        loop {
            put_message(&mut self.out, b'Z', |out| out.put_u8(b'I'));
            self.flush().await?;
            let (b'Q', query) = self.reader.next().await? else { return Ok(()) };
            let unknown =
                "only streaming without a slot is offered; primary_slot_name must be empty";
            let command =
                Command::parse(&query).ok_or_else(|| Error::new(Kind::Server, unknown))?;
            let logged = self.feed.timeline().await?;
            match command {
                Command::IdentifySystem => {
                    self.feed.fill_skipped_timelines().await?;
                    let (id, number) = (&logged.system.system_id, logged.number.to_string());
                    self.row(&[
                        ("systemid", id),
                        ("timeline", &number),
                        ("xlogpos", "0/0"),
                        ("dbname", ""),
                    ]);
                }
                Command::TimelineHistory(number) => {
                    self.row(&[
                        ("filename", &format!("{number:08X}.history")),
                        ("content", &logged.history_file(number)),
                    ]);
                }
                Command::StartReplication { start, timeline } => {
                    let streamed = Box::pin(self.start(&logged, timeline, start)).await;
                    self.feed.disconnected();
                    streamed?;
                }
            }
        }
    }

    /// A result of one row of texts.
    fn row(&mut self, columns: &[(&str, &str)]) {
        put_message(&mut self.out, b'T', |out| {
            out.put_u16(columns.len() as u16);
            for (name, _) in columns {
                put_texts(out, &[name]);
                // No table or column; the type text, of any length, without a modifier, in text format.
                out.put_slice(b"\0\0\0\0\0\0\0\0\0\x19\xff\xff\xff\xff\xff\xff\0\0");
            }
        });
        put_message(&mut self.out, b'D', |out| {
            out.put_u16(columns.len() as u16);
            for (_, value) in columns {
                out.put_u32(value.len() as u32);
                out.put_slice(value.as_bytes());
            }
        });
        put_message(&mut self.out, b'C', |out| put_texts(out, &["SELECT 1"]));
    }

    async fn start(&mut self, logged: &Timeline, timeline: u32, start: u64) -> Result<(), Error> {
        if !logged.contains(timeline) {
            return Err(Error::new(
                Kind::Server,
                format!("timeline {timeline} is not in the cluster's history"),
            ));
        }
        let (directory, wanted) = (self.feed.directory.clone(), logged.up_to(timeline));
        blocking(move || directory.check_start(&wanted, start)).await?;
        put_message(&mut self.out, b'W', |out| out.put_slice(&[0; 3]));
        let (fork, next) = match logged.fork(timeline) {
            Some(fork) if start >= fork.0 => fork,
            ended => {
                let (log, wanted) = (self.feed.log.clone(), logged.up_to(timeline));
                let found = blocking(move || wanted.find(&log, start)).await?;
                if found.is_none() && ended.is_some() {
                    return Err(missing(timeline, start));
                }
                // A standby that is ahead of the committed log waits for it.
                let from =
                    found.into_iter().chain(*self.feed.limit.borrow()).min().unwrap_or(Lsn::FIRST);
                let records =
                    Records { cursor: self.feed.log.cursor(from)?, read: VecDeque::new() };
                self.stream(Stream::new(logged.up_to(timeline), start), timeline, records).await?
            }
        };
        self.feed.fill_skipped_timelines().await?;
        put_message(&mut self.out, b'c', |_| {});
        self.flush().await?;
        while self.reader.next().await?.0 != b'c' {}
        self.row(&[("next_tli", &next.to_string()), ("next_tli_startpos", &lsn_text(fork))]);
        put_message(&mut self.out, b'C', |out| put_texts(out, &["START_REPLICATION"]));
        Ok(())
    }

    /// Streams until the timeline ends. Returns the fork, and the next timeline.
    async fn stream(
        &mut self,
        mut stream: Stream,
        timeline: u32,
        mut records: Records,
    ) -> Result<(u64, u32), Error> {
        let (mut replayed, mut asked, start) = (None, Instant::now(), stream.position());
        loop {
            let (limit, mut room) =
                (self.feed.limit.borrow_and_update().unwrap_or(Lsn::FIRST), BATCH_RECORDS);
            while self.out.len() < AHEAD_BYTES
                && room > 0
                && let Some(record) = records.next(limit)?
            {
                match stream.step(&record)? {
                    Step::Send(message) => message.put(&mut self.out),
                    Step::Fork(fork, next) => return Ok((fork, next)),
                    Step::Pass => room -= 1,
                }
            }
            if let Some(applied) = replayed.and_then(|replayed| stream.applied(replayed)) {
                self.feed.standby.send_modify(|now| now.applied = Some(applied));
            }
            let waits = stream.is_replaying() || replayed.is_none();
            tokio::select! {
                written = self.writer.write_buf(&mut self.out), if !self.out.is_empty() => drop(written?),
                () = tokio::task::yield_now(), if room == 0 => {}
                changed = self.feed.limit.changed() => changed.map_err(|_| Error::new(Kind::Down, "the agent is stopping"))?,
                () = sleep_until(asked + if waits { ASK_EVERY } else { KEEPALIVE }), if self.out.is_empty() => {
                    asked = Instant::now();
                    Streamed::Keepalive { end: stream.position(), reply: waits }.put(&mut self.out);
                }
                message = self.reader.next() => match message? {
                    (b'd', body) => match Streamed::decode(body)? {
                        Streamed::Status { flushed, applied, .. } => {
                            replayed = Some(applied);
                            self.reported(timeline, (flushed, applied), flushed > start && flushed <= stream.position());
                        }
                        Streamed::Feedback(feedback) => self.feed.standby.send_modify(|now| now.feedback = feedback),
                        _ => {}
                    },
                    _ => return Err(Error::new(Kind::Server, "the standby has ended the stream")),
                },
            }
        }
    }

    fn reported(&self, timeline: u32, (flushed, replayed): (u64, u64), served: bool) {
        self.feed.standby.send_modify(|now| {
            // Before a gap, the standby gets the same WAL again with every attempt.
            now.error.take_if(|error| {
                served && (error.kind != Kind::Missing || replayed > now.replayed)
            });
            (now.timeline, now.flushed, now.replayed) =
                (Some(timeline), flushed.max(replayed), replayed);
        });
    }
}
