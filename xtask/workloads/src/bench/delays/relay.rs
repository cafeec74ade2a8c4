//! A TCP relay on loopback that delays each direction by a fixed time, without limiting throughput.
//!
//! It uses threads and `ppoll`, because tokio's timers round up to a millisecond.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// Accepts connections until it is dropped. A connection ends with its peers.
pub struct Relay {
    address: SocketAddr,
    dropped: Arc<AtomicBool>,
}

impl Relay {
    pub fn start(port: u16, delay: Duration) -> io::Result<Relay> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let relay = Relay { address: listener.local_addr()?, dropped: Arc::default() };
        let dropped = relay.dropped.clone();
        spawn(move || {
            for client in listener.incoming().take_while(|_| !dropped.load(Ordering::SeqCst)) {
                // The client sees its connection closed, and tries again.
                drop(client.and_then(|client| connect(client, port, delay)));
            }
        });
        Ok(relay)
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.dropped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
    }
}

fn connect(client: TcpStream, port: u16, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        to.set_nodelay(true)?;
        spawn(move || {
            let how = forward(&from, &to, delay).map_or(Shutdown::Both, |()| Shutdown::Write);
            drop(to.shutdown(how));
        });
    }
    Ok(())
}

/// One direction, until the end of its stream has been delivered.
fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (mut queue, mut buffer) = (VecDeque::<(Instant, Vec<u8>)>::new(), vec![0; 64 << 10]);
    loop {
        let left = queue.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        if left == Some(Duration::ZERO) {
            to.write_all(&queue.pop_front().map(|(_, bytes)| bytes).unwrap_or_default())?;
        } else if left.is_none_or(|left| is_readable_within(from, left)) {
            match from.read(&mut buffer)? {
                0 => break,
                length => queue.push_back((Instant::now() + delay, buffer[..length].to_vec())),
            }
        }
    }
    for (due, bytes) in queue {
        sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes)?;
    }
    Ok(())
}

#[allow(unsafe_code)]
fn is_readable_within(stream: &TcpStream, time: Duration) -> bool {
    let mut wanted = libc::pollfd { fd: stream.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let tv_sec = time.as_secs().try_into().unwrap_or(1);
    let timeout = libc::timespec { tv_sec, tv_nsec: time.subsec_nanos().into() };
    // SAFETY: both structures live until the call returns, and the count of descriptors is 1.
    unsafe { libc::ppoll(&raw mut wanted, 1, &raw const timeout, std::ptr::null()) > 0 }
}
