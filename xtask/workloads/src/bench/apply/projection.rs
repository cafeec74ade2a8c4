//! Projects how long a backlog takes with a core for each of the applier's sessions.
//!
//! A proxy passes the applier's statements to the server one at a time, and reads the server's processor time for each.
//! The projection is the longest path through them. It leaves out latch contention, flushes, purge and the agent.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::spawn;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_micros(100);
/// A statement that waits for a lock must not hold up the others for ever.
const WAIT_MAX: Duration = Duration::from_secs(1);
const COM_QUERY: u8 = 3;
const MORE_RESULTS: u8 = 8;

#[derive(Debug, Clone, Copy)]
struct Statement {
    /// Its run and the one that it waits for, unless it is the main session's.
    run: Option<(u64, u64)>,
    is_commit: bool,
    bytes: usize,
    cpu: Duration,
}

#[derive(Default)]
struct Recorded {
    statements: Vec<Statement>,
    committed: u64,
}

/// Accepts connections until the process ends.
#[derive(Clone)]
pub struct Proxy(Arc<(Mutex<Recorded>, Condvar)>);

#[derive(Debug, Default)]
pub struct Projection {
    pub time: Duration,
    pub cpu: Duration,
    pub bytes: usize,
    /// Of those, what had to wait for the run just before.
    pub serial_bytes: usize,
    pub runs: usize,
    pub retried_runs: usize,
}

impl Proxy {
    /// From a Unix socket to the server with this port and process id.
    pub fn start(socket: &Path, (port, pid): (u16, u32)) -> io::Result<Proxy> {
        drop(std::fs::remove_file(socket));
        let (listener, proxy) = (UnixListener::bind(socket)?, Proxy(Arc::default()));
        let own = proxy.clone();
        spawn(move || {
            for client in listener.incoming().flatten() {
                let own = own.clone();
                spawn(move || own.serve(client, port, pid));
            }
        });
        Ok(proxy)
    }

    fn recorded(&self) -> MutexGuard<'_, Recorded> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut client: UnixStream, port: u16, pid: u32) -> io::Result<()> {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        server.set_nodelay(true)?;
        let (mut from, mut to, (ended, ends)) =
            (server.try_clone()?, client.try_clone()?, mpsc::channel());
        spawn(move || {
            while let Ok(packet) = read_packet(&mut from) {
                if ends_answer(&packet[4..]) {
                    let _ = ended.send((Instant::now(), cpu_time(pid)));
                }
                drop(to.write_all(&packet));
            }
            to.shutdown(Shutdown::Both)
        });
        let mut run = None;
        while let Ok(packet) = read_packet(&mut client) {
            let head = String::from_utf8_lossy(&packet[4..packet.len().min(600)]);
            let is_commit = packet.ends_with(b"COMMIT") && packet.len() < 64;
            run = run_of(&head).or(run);
            let applies =
                head.contains("/* run ") || head.contains("BINLOG '") && packet.len() > 1000;
            if packet.get(3..5) != Some(&[0, COM_QUERY]) || !(applies || is_commit) {
                server.write_all(&packet)?;
                continue;
            }
            let is_early =
                |recorded: &mut Recorded| run.is_some_and(|(_, after)| recorded.committed < after);
            let waited = self.0.1.wait_timeout_while(self.recorded(), WAIT_MAX, is_early);
            let (mut recorded, _) = waited.unwrap_or_else(PoisonError::into_inner);
            ends.try_iter().for_each(drop);
            let (began, before) = (Instant::now(), cpu_time(pid));
            server.write_all(&packet)?;
            let (at, after) =
                ends.recv_timeout(WAIT_MAX).unwrap_or_else(|_| (Instant::now(), cpu_time(pid)));
            // Purge runs beside it.
            let cpu = (after - before).min(at - began);
            recorded.statements.push(Statement { run, is_commit, bytes: packet.len(), cpu });
            recorded.committed =
                run.filter(|_| is_commit).map_or(recorded.committed, |(run, _)| run);
            self.0.1.notify_all();
        }
        server.shutdown(Shutdown::Both)
    }

    /// With at most so many runs under way.
    pub fn projection(&self, sessions: u64) -> Projection {
        project(&self.recorded().statements, sessions)
    }
}

fn project(statements: &[Statement], sessions: u64) -> Projection {
    let (mut found, mut ends) = (Projection::default(), BTreeMap::<u64, Duration>::new());
    let (mut alone_until, mut commits) = (Duration::ZERO, 0);
    for Statement { run, is_commit, bytes, cpu } in statements {
        let end = |run: u64| ends.get(&run).copied().unwrap_or_default();
        let start = run.map_or(found.time, |(run, after)| {
            alone_until.max(end(run)).max(end(after)).max(end(run.saturating_sub(sessions)))
        });
        let until = start + *cpu + ROUND_TRIP;
        match run {
            Some((run, _)) => drop(ends.insert(*run, until)),
            None => alone_until = until,
        }
        commits += usize::from(*is_commit && run.is_some());
        (found.time, found.cpu, found.bytes) =
            (found.time.max(until), found.cpu + *cpu, found.bytes + bytes);
        found.serial_bytes +=
            if run.is_none_or(|(run, after)| after + 1 == run) { *bytes } else { 0 };
    }
    Projection { runs: ends.len(), retried_runs: ends.len() - commits, ..found }
}

/// The numbers in the applier's comment.
fn run_of(head: &str) -> Option<(u64, u64)> {
    let (run, rest) = head.split_once("/* run ")?.1.split_once(" after ")?;
    Some((run.parse().ok()?, rest.split_once(' ')?.0.parse().ok()?))
}

/// With its header.
fn read_packet(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 4];
    from.read_exact(&mut packet)?;
    let length = u32::from_le_bytes([packet[0], packet[1], packet[2], 0]);
    packet.resize(4 + length as usize, 0);
    from.read_exact(&mut packet[4..]).map(|()| packet)
}

/// An error, or an OK that no other result follows.
fn ends_answer(payload: &[u8]) -> bool {
    let skip = |at: usize| match payload.get(at) {
        Some(0xfc) => at + 3,
        Some(0xfd) => at + 4,
        Some(0xfe) => at + 9,
        _ => at + 1,
    };
    let is_last = payload.get(skip(skip(1))).is_some_and(|status| status & MORE_RESULTS == 0);
    payload.first() == Some(&0xff) || payload.first() == Some(&0) && is_last
}

/// Exact, unlike the figures in /proc. Zero for a process that has ended.
#[allow(unsafe_code)]
fn cpu_time(pid: u32) -> Duration {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: each call writes only to the variable that it is given.
    unsafe {
        if libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0 {
            libc::clock_gettime(clock, &raw mut time);
        }
    }
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_waits_adds_up() {
        let statement = |run, after, is_commit, micros| {
            let cpu = Duration::from_micros(micros) - ROUND_TRIP;
            Statement { run: Some((run, after)), is_commit, bytes: 1, cpu }
        };
        let run = |run| [statement(run, 0, false, 9000), statement(run, run - 1, true, 1000)];
        let all: Vec<_> = (1..=4).flat_map(run).collect();
        assert_eq!(
            [1, 2, 4].map(|sessions| project(&all, sessions).time.as_millis()),
            [40, 21, 13]
        );
    }
}
