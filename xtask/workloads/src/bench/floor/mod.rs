//! The floor of a commit: a minimal log shipper that makes only the hops and flushes which the design cannot avoid.
//!
//! It reads the binlog or WAL as a synchronous replica, writes the raw bytes to three files, two of them over TCP, and
//! acknowledges when two are flushed. It has no timestamps, decoding, compression, checksums or TLS, and tells no one
//! the commit point.

pub mod mysql;
pub mod postgres;

use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::Result;

use super::delays::Delays;

/// Each file is filled beforehand and reused as a ring, so that a flush writes no metadata.
const FILE_BYTES: u64 = 16 << 20;
const BUFFER_BYTES: usize = 1 << 20;

/// The connections to the three logs. Dropping it ends their threads.
struct Logs(Vec<Box<dyn Write + Send>>);

impl Logs {
    /// `acknowledge` gets each position that two logs have flushed.
    fn start(
        delays: &mut Delays,
        (round_trip, flush): (Duration, Duration),
        acknowledge: impl Fn(u64) -> io::Result<()> + Send + Sync + 'static,
    ) -> Result<Logs> {
        let quorum = Arc::new(Quorum { acknowledge, flushed: Mutex::default() });
        let mut logs = Logs(Vec::new());
        for member in [1, 2] {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let port = listener.local_addr()?.port();
            let port =
                if round_trip.is_zero() { port } else { delays.add_link(port, round_trip)? };
            let (near, (far, _)) = (connect(port)?, listener.accept()?);
            far.set_nodelay(true)?;
            logs.0.push(Box::new(near.try_clone()?));
            let (quorum, log) = (quorum.clone(), Log::new(flush)?);
            spawn(move || log.store(&far, |end| (&far).write_all(&end.to_le_bytes())));
            spawn(move || -> io::Result<()> {
                loop {
                    quorum.report(member, u64::from_le_bytes(read_array(&mut &near)?))?;
                }
            });
        }
        let ((near, far), log) = (UnixStream::pair()?, Log::new(flush)?);
        logs.0.push(Box::new(near));
        spawn(move || log.store(far, |end| quorum.report(0, end)));
        Ok(logs)
    }

    /// Sends each log the position at which `batch` ends, its length and its bytes, and empties it.
    fn send(&mut self, end: u64, batch: &mut Vec<u8>) -> io::Result<()> {
        let message = [&end.to_le_bytes()[..], &(batch.len() as u64).to_le_bytes(), batch].concat();
        batch.clear();
        self.0.iter_mut().try_for_each(|log| log.write_all(&message))
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        // An empty batch ends a log.
        drop(self.send(0, &mut Vec::new()));
    }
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
    fn store(self, input: impl Read, report: impl Fn(u64) -> io::Result<()>) -> io::Result<()> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let (mut bytes, mut at) = (Vec::new(), 0);
        loop {
            let end = u64::from_le_bytes(read_array(&mut input)?);
            let length = u64::from_le_bytes(read_array(&mut input)?);
            if (&mut input).take(length).read_to_end(&mut bytes)? == 0 {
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

struct Quorum<A> {
    acknowledge: A,
    /// The position that each log has flushed.
    flushed: Mutex<[u64; 3]>,
}

impl<A: Fn(u64) -> io::Result<()>> Quorum<A> {
    fn report(&self, member: usize, end: u64) -> io::Result<()> {
        let in_two = |mut all: [u64; 3]| *all.select_nth_unstable(1).1;
        let mut flushed = self.flushed.lock().unwrap_or_else(PoisonError::into_inner);
        let before = in_two(*flushed);
        flushed[member] = end;
        if in_two(*flushed) == before {
            return Ok(());
        }
        (self.acknowledge)(in_two(*flushed))
    }
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
