//! A host that is lost: its processes die, and nobody is told.
//!
//! When a process is killed, the kernel closes its connections, and the other ends know at once. A host
//! without power or network is silent. So before the processes are killed, this process takes a copy of each
//! of their sockets, and has the kernel drop whatever comes to it: connections stay open without an answer,
//! and new ones get none. When this value is dropped, the host is on the network again.

use std::io::Error;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use plimsoll_driver::{Signal, send};

/// The sockets that keep silent.
pub struct LostHost {
    sockets: Vec<OwnedFd>,
}

impl LostHost {
    /// These processes were on it.
    ///
    /// # Errors
    /// Their sockets cannot be had: that needs Linux 5.6, and the same user or root.
    pub fn lose(pids: &[u32]) -> Result<LostHost> {
        for pid in pids {
            send(*pid, Signal::Stop)?;
        }
        let mut sockets = Vec::new();
        for pid in pids {
            sockets.extend(sockets_of(*pid).with_context(|| format!("sockets of process {pid}"))?);
        }
        for pid in pids {
            send(*pid, Signal::Kill)?;
        }
        ensure!(!sockets.is_empty(), "processes {pids:?} have no sockets");
        Ok(LostHost { sockets })
    }

    /// The host is back.
    pub fn end(self) {
        drop(self.sockets);
    }
}

/// Copies of them, each deaf already.
fn sockets_of(pid: u32) -> Result<Vec<OwnedFd>> {
    let process = call(libc::SYS_pidfd_open, [i64::from(pid), 0, 0])?;
    let mut sockets = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/{pid}/fd"))? {
        let entry = entry?;
        let of = std::fs::read_link(entry.path()).unwrap_or_default();
        if !is_socket(&of) {
            continue;
        }
        let number: i64 = entry.file_name().to_string_lossy().parse()?;
        let socket = call(libc::SYS_pidfd_getfd, [i64::from(process.as_raw_fd()), number, 0])?;
        deafen(&socket)?;
        sockets.push(socket);
    }
    Ok(sockets)
}

fn is_socket(of: &Path) -> bool {
    of.to_string_lossy().starts_with("socket:")
}

/// One of the system calls that return a new descriptor.
#[allow(unsafe_code)]
fn call(number: libc::c_long, arguments: [i64; 3]) -> Result<OwnedFd> {
    let [first, second, third] = arguments;
    // SAFETY: both calls take plain numbers only.
    let made = unsafe { libc::syscall(number, first, second, third) };
    if made < 0 {
        return Err(Error::last_os_error().into());
    }
    // SAFETY: the kernel has just made it for us alone.
    Ok(unsafe { OwnedFd::from_raw_fd(i32::try_from(made)?) })
}

/// Has the kernel drop what comes to it, also the first packet of a new connection.
#[allow(unsafe_code)]
fn deafen(socket: &OwnedFd) -> Result<()> {
    // "Keep 0 bytes of the packet".
    let mut nothing = libc::sock_filter { code: 0x06, jt: 0, jf: 0, k: 0 };
    let program = libc::sock_fprog { len: 1, filter: &raw mut nothing };
    let length = libc::socklen_t::try_from(size_of_val(&program))?;
    // SAFETY: the program and its only instruction live until the call returns; the kernel copies them.
    let done = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_FILTER,
            (&raw const program).cast(),
            length,
        )
    };
    if done == 0 { Ok(()) } else { Err(Error::last_os_error()).context("attach a filter") }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    const MOMENT: Duration = Duration::from_millis(300);
    const PORT: &str = "LOST_HOST_PORT";

    #[test]
    #[ignore = "the process that the other test kills"]
    fn a_process_on_it() {
        let port = std::env::var(PORT).expect("started by the other test");
        // Held to the end: without it a new connection is refused.
        let listener = TcpListener::bind(port).expect("the port is free");
        let (mut conn, _) = listener.accept().expect("a client");
        conn.write_all(b"x").expect("it listens");
        std::thread::sleep(Duration::from_secs(60));
    }

    /// Neither the end of a connection nor a refusal is seen while it is lost.
    #[test]
    fn a_lost_host_is_silent() {
        let port = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port");
        let mut host = Command::new(std::env::current_exe().expect("this program"));
        host.args(["--ignored", "--exact", "bench::host::tests::a_process_on_it"]);
        let mut host = host.env(PORT, port.to_string()).spawn().expect("it starts");
        let mut conn = loop {
            match TcpStream::connect(port) {
                Ok(conn) => break conn,
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        let mut byte = [0];
        conn.read_exact(&mut byte).expect("it speaks");
        let lost = LostHost::lose(&[host.id()]).expect("its sockets");
        host.wait().expect("it is dead");
        conn.set_read_timeout(Some(MOMENT)).expect("a timeout");
        let silent = conn.read(&mut byte).expect_err("the connection is still open");
        assert_eq!(silent.kind(), ErrorKind::WouldBlock);
        let connect = |port: &SocketAddr| TcpStream::connect_timeout(port, MOMENT);
        let silent = connect(&port).expect_err("nobody answers");
        assert_eq!(silent.kind(), ErrorKind::TimedOut);
        lost.end();
        let refused = connect(&port).expect_err("there is no process");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
}
