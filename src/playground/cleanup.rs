//! Ends the PostgreSQL servers that agents have started with `pg_ctl`, even if the playground is killed.
//!
//! The kernel ends only the playground's own children with it. So a second process, `playground cleanup`, waits until
//! its standard input closes, and then kills the processes that use the data directories.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Signal, getpid, set_child_subreaper};
use tokio::signal::unix::{SignalKind, signal};

use super::args::Leftovers;
use super::folder::Folder;
use super::postgres::{processes, remove_shared_memory};

/// Long enough for a killed agent's `pg_ctl` to show up.
const SETTLE: Duration = Duration::from_millis(100);
/// A process that hangs in the kernel cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

impl Leftovers {
    /// The work of `playground cleanup`.
    pub fn remove_after_playground(&self) {
        // Nothing is ever written, so this returns when the playground is gone.
        drop(io::stdin().read_to_end(&mut Vec::new()));
        self.remove();
    }

    fn remove(&self) {
        let began = Instant::now();
        let kill = || self.data.iter().filter(|data| processes::kill_all(data)).count();
        kill();
        loop {
            std::thread::sleep(SETTLE);
            if kill() == 0 || began.elapsed() > KILL_TIMEOUT {
                break;
            }
        }
        for data in &self.data {
            remove_shared_memory(data);
        }
        if let Some(sockets) = &self.sockets {
            // Not there yet if the start failed.
            drop(std::fs::remove_dir_all(sockets));
        }
    }
}

/// The running `playground cleanup`.
#[derive(Debug)]
pub struct Cleanup {
    leftovers: Leftovers,
    process: Child,
}

impl Cleanup {
    /// Starts the cleanup process, and makes this process the parent of the servers that `pg_ctl` leaves behind.
    pub fn start(program: &Path, folder: &Folder, leftovers: Leftovers) -> Result<Cleanup> {
        set_child_subreaper(Some(getpid())).context("cannot adopt orphaned processes")?;
        let mut exits = signal(SignalKind::child()).context("cannot listen for SIGCHLD")?;
        tokio::spawn(async move {
            while exits.recv().await.is_some() {
                processes::reap_orphans();
            }
        });
        let mut command = Command::new(program);
        command.args(["playground", "cleanup"]).args(&leftovers.data);
        if let Some(sockets) = &leftovers.sockets {
            command.arg("--sockets").arg(sockets);
        }
        // It holds the lock for as long as it has the file open.
        command.stdin(Stdio::piped()).stdout(folder.lock_for_cleanup()?).stderr(Stdio::null());
        let process = command.process_group(0).spawn().context("cannot start the cleanup")?;
        Ok(Cleanup { leftovers, process })
    }

    /// Cleans up now, and ends the cleanup process. The agents must have exited.
    pub fn finish(mut self) {
        self.leftovers.remove();
        processes::reap_orphans();
        for orphan in processes::orphans(false) {
            processes::send(orphan, Signal::KILL);
        }
        // It may have been killed already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
