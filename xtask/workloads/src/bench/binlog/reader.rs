//! A binlog reader that only counts events, so that the server's side decides the figures.

use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::cluster::Server;

/// It has no password.
pub const USER: &str = "reader";
const XID: u8 = 16;
/// MariaDB's and MySQL's.
const WRITE_ROWS: [u8; 2] = [23, 30];

/// What a reader has received.
#[derive(Debug, Default)]
pub struct Received {
    pub bytes: u64,
    pub commits: u64,
    /// When the commit of each transaction with an insert arrived.
    pub inserts: Vec<Instant>,
}

pub struct Reader {
    stream: BufReader<TcpStream>,
    packet: Vec<u8>,
}

impl Reader {
    /// Starts a dump at `(file, offset)`. With `server_id` 0, it ends at the binlog's end.
    pub fn open(at: &Server, (file, offset): &(String, u64), server_id: u32) -> Result<Reader> {
        let stream = TcpStream::connect((at.host.as_str(), at.port))?;
        stream.set_nodelay(true)?;
        let mut reader =
            Reader { stream: BufReader::with_capacity(256 << 10, stream), packet: Vec::new() };
        reader.read()?;
        // Protocol 4.1 with authentication plugins, 1 GiB packets, utf8mb4.
        let hello = [
            &[0, 0x82, 8, 0, 0, 0, 0, 0x40, 45][..],
            &[0; 23],
            USER.as_bytes(),
            b"\0\0mysql_native_password\0",
        ];
        reader.write(1, &hello.concat())?;
        if reader.read()? == 0xfe {
            reader.write(3, &[])?;
            reader.read()?;
        }
        let settings = b"\x03SET @master_binlog_checksum = 'CRC32', @mariadb_slave_capability = 4, net_write_timeout = 3600";
        reader.write(0, settings)?;
        reader.read()?;
        let (offset, flags) =
            (u32::try_from(*offset)?.to_le_bytes(), [u8::from(server_id == 0), 0]);
        reader.write(
            0,
            &[&[0x12][..], &offset, &flags, &server_id.to_le_bytes(), file.as_bytes()].concat(),
        )?;
        reader.read()?;
        Ok(reader)
    }

    fn write(&mut self, sequence: u8, payload: &[u8]) -> Result<()> {
        let length = u32::try_from(payload.len())?.to_le_bytes();
        Ok(self.stream.get_mut().write_all(&[&length[..3], &[sequence], payload].concat())?)
    }

    /// Returns the packet's first byte.
    fn read(&mut self) -> Result<u8> {
        let mut header = [0; 4];
        self.stream.read_exact(&mut header)?;
        header[3] = 0;
        let length = u32::from_le_bytes(header) as usize;
        ensure!(length < 0xff_ffff, "an event of 16 MiB");
        self.packet.resize(length, 0);
        self.stream.read_exact(&mut self.packet)?;
        match self.packet.first() {
            Some(0xff) => bail!("{}", String::from_utf8_lossy(&self.packet[3..])),
            first => first.copied().context("an empty packet"),
        }
    }

    /// Reads on a thread of its own, until the dump ends or it `has_enough`.
    pub fn start(
        mut self,
        has_enough: impl Fn(&Received) -> bool + Send + 'static,
    ) -> Result<Reading> {
        let socket = self.stream.get_ref().try_clone()?;
        let thread = thread::spawn(move || {
            let (mut received, mut has_insert) = (Received::default(), false);
            while !has_enough(&received) && self.read().is_ok_and(|first| first == 0) {
                let kind = self.packet.get(5).copied().unwrap_or(0);
                received.bytes += self.packet.len() as u64 - 1;
                has_insert |= WRITE_ROWS.contains(&kind);
                if kind == XID {
                    received.commits += 1;
                    received.inserts.extend(std::mem::take(&mut has_insert).then(Instant::now));
                }
            }
            received
        });
        Ok(Reading { socket, thread })
    }
}

pub struct Reading {
    socket: TcpStream,
    thread: JoinHandle<Received>,
}

impl Reading {
    pub fn is_done(&self) -> bool {
        self.thread.is_finished()
    }

    pub fn join(self) -> Result<Received> {
        self.thread.join().ok().context("a reader has panicked")
    }

    /// Ends the dump now.
    pub fn stop(self) -> Result<Received> {
        self.socket.shutdown(Shutdown::Both)?;
        self.join()
    }
}
