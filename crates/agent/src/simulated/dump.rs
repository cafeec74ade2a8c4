//! The simulated server's side of the replication protocol: the binlog dump, and ACKs.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use plimsoll_mysql::protocol::packets::frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use turmoil::net::TcpListener;
use turmoil::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use wal::BinlogPosition;

use super::events;
use super::server::Server;

const HEARTBEAT: Duration = Duration::from_secs(1);
const OK: [u8; 7] = [0, 0, 0, 2, 0, 0, 0];
const COM_BINLOG_DUMP: u8 = 0x12;
const SEMI_SYNC: u8 = 0xef;

impl Server {
    /// Takes replication connections until its host is gone.
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (stream, _) = listener.accept().await?;
            let (reader, writer) = stream.into_split();
            // Errors on a connection that the client broke off are ignored.
            let dump = Dump { server: self.clone(), reader, writer };
            tokio::spawn(async move { dump.run().await.ok() });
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
            // Both flavors take the position that is asked for as an ACK.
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
