//! The floor of a commit: a minimal log shipper that makes only the hops and flushes which the design cannot avoid.
//!
//! It reads the binlog as a semi-sync replica, writes the raw bytes to three files, two of them over TCP, and acknowledges
//! when two are flushed. It has no timestamps, decoding, compression, checksums or TLS, and tells no one the commit point.

use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::super::delays::Delays;
use super::super::native;
use crate::cluster::{Cluster, Family, Server};

/// Each file is filled beforehand and reused as a ring, so that a flush writes no metadata.
const FILE_BYTES: u64 = 16 << 20;
const BUFFER_BYTES: usize = 1 << 20;
const SEMI_SYNC: u8 = 0xef;

/// Makes the commits of `source` wait for the shipper. Its threads end with the server.
pub async fn attach(
    family: Family,
    source: &Server,
    delays: &mut Delays,
    (round_trip, flush): (Duration, Duration),
) -> Result<()> {
    // The shipper does not follow a rotation.
    let prepare = "SET GLOBAL max_binlog_size = 1073741824; CREATE USER minimal@'127.0.0.1'; \
                   GRANT REPLICATION SLAVE ON *.* TO minimal@'127.0.0.1'";
    Cluster::run(source, prepare).await?;
    native::wait_for_acknowledgements(family, source).await?;
    let (file, offset) = native::binlog_end(family, source).await?;
    let binlog = request_binlog(source.port, &file, offset.try_into()?)?;
    let server = binlog.get_ref().try_clone()?;
    let quorum = Arc::new(Quorum { server, file, flushed: Mutex::default() });

    let mut logs: Vec<Box<dyn Write + Send>> = Vec::new();
    for member in [1, 2] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let port = if round_trip.is_zero() { port } else { delays.add_link(port, round_trip)? };
        let (near, (far, _)) = (connect(port)?, listener.accept()?);
        far.set_nodelay(true)?;
        logs.push(Box::new(near.try_clone()?));
        let (quorum, log) = (quorum.clone(), Log::new(flush)?);
        spawn(move || log.store(&far, |end| (&far).write_all(&end.to_le_bytes())));
        spawn(move || -> io::Result<()> {
            loop {
                quorum.report(member, read_u32(&mut &near)?)?;
            }
        });
    }
    let ((near, far), log) = (UnixStream::pair()?, Log::new(flush)?);
    logs.push(Box::new(near));
    spawn(move || log.store(far, |end| quorum.report(0, end)));
    spawn(move || ship(binlog, logs));
    native::attached(family, source, 1).await
}

/// Sends each log whatever has arrived whenever a commit waits: its end offset, the length and the bytes.
fn ship(mut binlog: BufReader<TcpStream>, mut logs: Vec<Box<dyn Write + Send>>) -> Result<()> {
    let (mut batch, mut waiting) = (Vec::new(), None);
    while let Ok(packet) = read_packet(&mut binlog) {
        let [0, SEMI_SYNC, wants_ack, event @ ..] = &packet[..] else { break };
        batch.extend(event);
        if *wants_ack == 1 {
            waiting = Some(read_u32(&mut &event[13..])?);
        }
        if let Some(end) = waiting.take_if(|_| binlog.buffer().is_empty()) {
            let length = u32::try_from(batch.len())?;
            let message = [&end.to_le_bytes()[..], &length.to_le_bytes(), &batch].concat();
            logs.iter_mut().try_for_each(|log| log.write_all(&message))?;
            batch.clear();
        }
    }
    // An empty batch ends a log.
    Ok(logs.iter_mut().try_for_each(|log| log.write_all(&[0; 8]))?)
}

struct Log {
    file: std::fs::File,
    /// Added to each flush.
    delay: Duration,
}

impl Log {
    fn new(delay: Duration) -> io::Result<Log> {
        let mut file = tempfile::tempfile()?;
        (0..FILE_BYTES / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
        file.sync_all()?;
        Ok(Log { file, delay })
    }

    /// Group commit: one write and one flush for all batches that have arrived.
    fn store(self, input: impl Read, report: impl Fn(u32) -> io::Result<()>) -> io::Result<()> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let (mut bytes, mut at) = (Vec::new(), 0);
        loop {
            let (end, length) = (read_u32(&mut input)?, read_u32(&mut input)?);
            if (&mut input).take(length.into()).read_to_end(&mut bytes)? == 0 {
                return Ok(());
            }
            if input.buffer().is_empty() {
                self.file.write_all_at(&bytes, at)?;
                self.file.sync_data()?;
                sleep(self.delay);
                report(end)?;
                at = (at + bytes.len() as u64) % FILE_BYTES;
                bytes.clear();
            }
        }
    }
}

struct Quorum {
    server: TcpStream,
    file: String,
    /// The binlog offset that each log has flushed.
    flushed: Mutex<[u32; 3]>,
}

impl Quorum {
    fn report(&self, member: usize, end: u32) -> io::Result<()> {
        let in_two = |mut all: [u32; 3]| *all.select_nth_unstable(1).1;
        let mut flushed = self.flushed.lock().unwrap_or_else(PoisonError::into_inner);
        let before = in_two(*flushed);
        flushed[member] = end;
        if in_two(*flushed) == before {
            return Ok(());
        }
        let offset = u64::from(in_two(*flushed)).to_le_bytes();
        write_packet(&self.server, 0, &[&[SEMI_SYNC], &offset, self.file.as_bytes()])
    }
}

/// Logs in without a password and sends `COM_BINLOG_DUMP`. No client library exposes the semi-sync header.
fn request_binlog(port: u16, file: &str, offset: u32) -> Result<BufReader<TcpStream>> {
    /// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
    const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
    const UTF8MB4: u8 = 45;
    const AUTH_SWITCH: u8 = 0xfe;
    const SETTINGS: &[u8] = b"\x03SET @master_binlog_checksum = @@binlog_checksum, \
        @source_binlog_checksum = @@binlog_checksum, @mariadb_slave_capability = 4, \
        @rpl_semi_sync_slave = 1, @rpl_semi_sync_replica = 1";
    let mut server = BufReader::with_capacity(BUFFER_BYTES, connect(port)?);
    read_packet(&mut server)?;
    let mut ask = |sequence, parts: &[&[u8]]| {
        write_packet(server.get_ref(), sequence, parts)?;
        let answer = read_packet(&mut server)?;
        ensure!(answer.first() != Some(&0xff), "{}", String::from_utf8_lossy(&answer));
        Ok(answer.first().copied())
    };
    let account = b"minimal\0\0caching_sha2_password\0";
    let login = [&CAPABILITIES.to_le_bytes()[..], &[0, 0, 0, 1, UTF8MB4], &[0; 23], account];
    if ask(1, &login)? == Some(AUTH_SWITCH) {
        ask(3, &[])?;
    }
    ask(0, &[SETTINGS])?;
    let server_id = 4242_u32.to_le_bytes();
    ask(0, &[&[0x12], &offset.to_le_bytes(), &[0, 0], &server_id, file.as_bytes()])?;
    Ok(server)
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn read_u32(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}

fn read_packet(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; read_u32(input)? as usize & 0xff_ffff];
    input.read_exact(&mut packet)?;
    Ok(packet)
}

fn write_packet(mut output: &TcpStream, sequence: u8, parts: &[&[u8]]) -> io::Result<()> {
    let payload = parts.concat();
    output.write_all(&[&payload.len().to_le_bytes()[..3], &[sequence], &payload].concat())
}
