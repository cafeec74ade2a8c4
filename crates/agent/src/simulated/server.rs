//! A server: its binlog, its rows, COMMITs that wait for an ACK, and the dump that an agent asks for.

mod bypass;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use plimsoll_mysql::protocol::packets::frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{oneshot, watch};
use turmoil::net::TcpListener;
use turmoil::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use wal::BinlogPosition;

use super::events;

const HEARTBEAT: Duration = Duration::from_secs(1);
const OK: [u8; 7] = [0, 0, 0, 2, 0, 0, 0];
const COM_BINLOG_DUMP: u8 = 0x12;
const SEMI_SYNC: u8 = 0xef;

/// Why a COMMIT did not return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Refused {
    /// Nothing was written.
    ReadOnly,
    /// The server died: the transaction is there or not.
    Unknown,
}

/// Clones are the same server. It outlives the agent beside it.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Server {
    state: Arc<Mutex<State>>,
    /// Where the binlog ends.
    end: watch::Sender<u64>,
    pub uuid: Arc<str>,
    /// A planted fault: COMMITs wait for nobody.
    pub hasty: bool,
    /// A planted fault: rejoin undoes every tail.
    pub blind_rejoin: bool,
}

#[derive(Debug)]
struct State {
    binlog: Vec<Written>,
    /// Transactions of the binlog that are in the rows.
    committed: usize,
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
    /// Every transaction that it has, in order.
    rows: Vec<u64>,
    read_only: bool,
    /// The epoch in which it was opened last, unless it has followed since.
    reign: Option<u32>,
    bypass: bypass::Bypass,
}

#[derive(Debug)]
struct Written {
    number: u64,
    start: u64,
    end: u64,
    events: Vec<Bytes>,
}

impl Server {
    /// An empty one, closed.
    pub fn new(name: &str, hasty: bool) -> Server {
        let state = State {
            binlog: Vec::new(),
            committed: 0,
            waiting: VecDeque::new(),
            rows: Vec::new(),
            read_only: true,
            reign: None,
            bypass: bypass::Bypass::default(),
        };
        let first = BinlogPosition::FIRST_OFFSET + events::format_description().len() as u64;
        Server {
            state: Arc::new(Mutex::new(state)),
            end: watch::Sender::new(first),
            uuid: format!("uuid of {name}").into(),
            hasty,
            blind_rejoin: false,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where its binlog ends.
    pub fn end(&self) -> BinlogPosition {
        BinlogPosition::new(events::FILE, *self.end.borrow())
    }

    /// Where it began.
    pub fn beginning() -> BinlogPosition {
        let first = BinlogPosition::FIRST_OFFSET + events::format_description().len() as u64;
        BinlogPosition::new(events::FILE, first)
    }

    /// Every transaction that it has, in order.
    pub fn rows(&self) -> Vec<u64> {
        self.state().rows.clone()
    }

    /// A client's transaction; returns when its COMMIT does.
    pub async fn commit(&self, number: u64) -> Result<(), Refused> {
        let released = {
            let mut state = self.state();
            if state.read_only {
                return Err(Refused::ReadOnly);
            }
            let start = *self.end.borrow();
            let events = events::transaction(number, start);
            let end = start + events.iter().map(|event| event.len() as u64).sum::<u64>();
            state.binlog.push(Written { number, start, end, events });
            let (done, released) = oneshot::channel();
            state.waiting.push_back((end, done));
            if self.hasty {
                state.release(end);
            } else if state.bypass.semi_sync_off {
                state.release_without_ack();
            }
            self.end.send_replace(end);
            released
        };
        released.await.map_err(|_| Refused::Unknown)
    }

    /// Its process died, and another one has recovered: what is in the binlog is committed, whoever has
    /// acknowledged it.
    fn restart(&self) {
        let mut state = self.state();
        state.waiting.clear();
        state.release(u64::MAX);
        state.read_only = true;
    }

    pub fn is_open(&self) -> bool {
        !self.state().read_only
    }

    pub fn open(&self, epoch: u32) {
        let mut state = self.state();
        (state.read_only, state.reign) = (false, Some(epoch));
        state.opened();
    }

    /// The epoch in which it was opened last, unless it has followed since.
    pub fn reign(&self) -> Option<u32> {
        self.state().reign
    }

    /// As a replica: it has `all`, in this order. What else a former source had is undone.
    pub fn apply(&self, all: &[u64]) {
        let mut state = self.state();
        if state.reign.is_some() && !self.blind_rejoin {
            state.judge_tail(all);
        }
        state.rows = all.to_vec();
        state.reign = None;
    }

    /// Takes transactions of clients, each a number, and says when their COMMIT has returned.
    pub async fn serve_clients(self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (mut stream, _) = listener.accept().await?;
            let server = self.clone();
            tokio::spawn(async move {
                while let Ok(number) = stream.read_u64().await {
                    if number == super::probe::QUESTION {
                        let unguarded = server.is_open() && server.state().bypass.semi_sync_off;
                        return drop(stream.write_u64(unguarded.into()).await);
                    }
                    // The connection ends where its COMMIT did not return.
                    if server.commit(number).await.is_err()
                        || stream.write_u64(number).await.is_err()
                    {
                        return;
                    }
                }
            });
        }
    }

    /// Takes replication connections until its host is gone.
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (stream, _) = listener.accept().await?;
            let (reader, writer) = stream.into_split();
            // Whoever breaks off a connection needs no more words.
            let dump = Dump { server: self.clone(), reader, writer };
            tokio::spawn(async move { dump.run().await.ok() });
        }
    }
}

impl State {
    /// An ACK of everything up to `end`.
    fn release(&mut self, end: u64) {
        while let Some(next) = self.binlog.get(self.committed).filter(|next| next.end <= end) {
            self.rows.push(next.number);
            self.committed += 1;
        }
        while let Some((_, done)) = self.waiting.pop_front_if(|(at, _)| *at <= end) {
            // The client may be gone.
            let _ = done.send(());
        }
    }
}

struct Dump {
    server: Server,
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
}

impl Dump {
    async fn run(mut self) -> io::Result<()> {
        let greeting = [
            &b"\x0a9.7.4\0\x01\0\0\0aaaaaaaa\0\xff\xf7\x2d\x02\0\xff\xdf\x15"[..],
            &[0; 10],
            b"bbbbbbbbbbbb\0mysql_native_password\0",
        ];
        self.send(&greeting.concat()).await?;
        packet(&mut self.reader).await?;
        self.send(&OK).await?;
        let mut semi_sync = false;
        let command = loop {
            let command = packet(&mut self.reader).await?;
            if command[0] == COM_BINLOG_DUMP {
                break command;
            }
            semi_sync |= String::from_utf8_lossy(&command).contains("semi_sync");
            self.send(&OK).await?;
        };
        let start = u64::from(u32::from_le_bytes(command[1..5].try_into().expect("4 bytes")));
        if semi_sync {
            // Both families take the position that is asked for as an ACK.
            self.server.state().release(start);
        }
        let Dump { server, reader, writer } = self;
        tokio::select! {
            ended = heed(&server, reader) => ended,
            ended = tell(&server, writer, start, semi_sync) => ended,
        }
    }

    async fn send(&mut self, payload: &[u8]) -> io::Result<()> {
        send(&mut self.writer, payload).await
    }
}

async fn send(writer: &mut OwnedWriteHalf, payload: &[u8]) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    frame(&mut bytes, 0, payload).map_err(io::Error::other)?;
    writer.write_all(&bytes).await
}

async fn packet(reader: &mut OwnedReadHalf) -> io::Result<Vec<u8>> {
    let mut head = [0; 4];
    reader.read_exact(&mut head).await?;
    let len = u32::from_le_bytes([head[0], head[1], head[2], 0]);
    let mut packet = vec![0; len as usize];
    reader.read_exact(&mut packet).await?;
    Ok(packet)
}

/// ACKs.
async fn heed(server: &Server, mut reader: OwnedReadHalf) -> io::Result<()> {
    loop {
        let ack = packet(&mut reader).await?;
        assert_eq!(ack[0], SEMI_SYNC, "an ACK");
        let offset = u64::from_le_bytes(ack[1..9].try_into().expect("8 bytes"));
        server.state().release(offset);
    }
}

/// The binlog from `start` on, and what is written meanwhile.
async fn tell(
    server: &Server,
    mut writer: OwnedWriteHalf,
    start: u64,
    semi_sync: bool,
) -> io::Result<()> {
    let (mut at, mut end) = (start, server.end.subscribe());
    let first = BinlogPosition::new(events::FILE, start);
    for event in [events::rotate(&first), events::format_description()] {
        send(&mut writer, &marked(&event, semi_sync, false)).await?;
    }
    loop {
        let next = {
            let state = server.state();
            let next = state.binlog.iter().find(|written| written.start >= at);
            next.map(|written| (written.events.clone(), written.end))
        };
        let Some((events, next)) = next else {
            let more = end.wait_for(|end| *end > at);
            if tokio::time::timeout(HEARTBEAT, more).await.is_err() {
                send(&mut writer, &marked(&events::heartbeat(at), semi_sync, false)).await?;
            }
            continue;
        };
        for (left, event) in (0..events.len()).rev().zip(&events) {
            send(&mut writer, &marked(event, semi_sync, left == 0)).await?;
        }
        at = next;
    }
}

fn marked(event: &[u8], semi_sync: bool, wants_ack: bool) -> Vec<u8> {
    let mark: &[u8] = if semi_sync { &[0, SEMI_SYNC, wants_ack as u8] } else { &[0] };
    [mark, event].concat()
}
