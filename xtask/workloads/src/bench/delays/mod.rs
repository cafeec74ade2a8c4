//! Makes the local disk as slow as a network volume, and loopback as slow as a network, for one cluster.
//!
//! `preload.c` delays reads and flushes, and redirects connections to a [`Relay`]. Neither needs root or netem.

mod relay;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::cluster::Cluster;
use relay::Relay;

/// The compiled library and its settings.
pub struct Delays {
    directory: TempDir,
    relays: Vec<Relay>,
}

/// What the disk does more slowly.
#[derive(Debug, Clone, Copy)]
pub enum Disk {
    /// Reading one InnoDB page.
    Read,
    /// `fsync` and `fdatasync`.
    Flush,
}

impl Delays {
    /// Compiles the library. Nothing is delayed yet.
    pub fn build() -> Result<Delays> {
        let built = Delays { directory: tempfile::tempdir()?, relays: Vec::new() };
        let source = built.directory.path().join("preload.c");
        std::fs::write(&source, include_str!("preload.c"))?;
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O2", "-o"]).args([built.library(), source]).arg("-ldl");
        let status = cc.status().context("start cc; run: cargo xtask servers")?;
        ensure!(status.success(), "compile preload.c: {status}");
        Ok(built)
    }

    /// The variables that the cluster must be started with.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![("LD_PRELOAD", self.library()), ("PLIMSOLL_DELAYS", self.directory.path().to_owned())]
    }

    /// Zero ends the delay.
    pub fn set_disk(&self, what: Disk, delay: Duration) -> Result<()> {
        let name = match what {
            Disk::Read => "reads",
            Disk::Flush => "flushes",
        };
        self.set(name, delay.as_micros())
    }

    /// Adds a round trip time to the cluster's future connections to `port`. Returns the port to use instead from
    /// outside the cluster.
    pub fn add_link(&mut self, port: u16, round_trip: Duration) -> Result<u16> {
        let relay = Relay::start(port, round_trip / 2)?;
        let delayed = relay.port();
        self.set(&port.to_string(), delayed.into())?;
        self.relays.push(relay);
        Ok(delayed)
    }

    /// The same for the member ports of a cluster of three.
    pub fn add_member_links(&mut self, cluster: &Cluster, round_trip: Duration) -> Result<()> {
        for server in cluster.ready()?.timestamps {
            let address: SocketAddr = server.addr.parse().context("an agent's address")?;
            self.add_link(address.port(), round_trip)?;
        }
        Ok(())
    }

    fn set(&self, name: &str, value: u128) -> Result<()> {
        let [new, path] = ["new", name].map(|name| self.directory.path().join(name));
        let done = std::os::unix::fs::symlink(value.to_string(), &new);
        done.and_then(|()| std::fs::rename(&new, &path)).with_context(|| path.display().to_string())
    }

    fn library(&self) -> PathBuf {
        self.directory.path().join("preload.so")
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Instant;

    use super::*;

    const DELAY: Duration = Duration::from_millis(300);

    /// Only lower bounds are checked, which no load can break.
    fn time(delays: &Delays, script: &str) -> Duration {
        let (mut bash, began) = (Command::new("bash"), Instant::now());
        bash.args(["-ec", script]).envs(delays.environment()).current_dir(delays.directory.path());
        assert!(bash.status().expect("bash starts").success(), "{script}");
        began.elapsed()
    }

    #[test]
    fn both_kinds_of_flush_are_delayed() {
        let delays = Delays::build().expect("compiles");
        delays.set_disk(Disk::Flush, DELAY).expect("is set");
        assert!(time(&delays, "sync preload.c; sync --data preload.c") >= 2 * DELAY);
    }

    #[test]
    fn a_link_delays_both_directions_and_passes_the_end_of_the_stream() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("its address").port();
        let echo = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut line = [0; 5];
            stream.read_exact(&mut line).expect("a line");
            stream.write_all(&line).expect("an answer");
        });
        let mut delays = Delays::build().expect("compiles");
        delays.add_link(port, DELAY).expect("a relay");
        let script =
            format!("exec 3<>/dev/tcp/127.0.0.1/{port}; echo ping >&3; test \"$(cat <&3)\" = ping");
        assert!(time(&delays, &script) >= DELAY);
        echo.join().expect("it has answered");
    }
}
