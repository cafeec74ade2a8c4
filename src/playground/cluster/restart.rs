//! Restarting one process.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::process::Signal;
use tokio::time::Instant;

use super::{CHECK_INTERVAL, Cluster};
use crate::playground::postgres::{Instance, processes};
use crate::playground::view;

/// Timeout for a restarted child to come up.
const RESTART_MAX: Duration = Duration::from_secs(60);
/// A server with waiting COMMITs may never shut down, and is killed after this long.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two starts of a PostgreSQL server whose old backends still run.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl Cluster {
    /// Stops the child if it runs, starts it, and returns when it is up and the file says so.
    pub(super) async fn restart(&mut self, name: &str) -> Result<()> {
        if self.postgres.contains_key(name) {
            return self.restart_postgres(name).await;
        }
        let former = self.is_former(name).await;
        if let Some(process) = self.children.get(name) {
            // Unacknowledged COMMITs may be waiting there, and MySQL answers them with OK at shutdown.
            if former {
                process.kill();
            }
            process.stop(STOP_TIMEOUT).await;
        }
        self.start(name)?;
        say!("{name} restarted");
        // Readers of the ready file must see the new pid during the wait.
        self.write_ready()?;
        self.is_up(name, Instant::now() + RESTART_MAX).await
    }

    async fn restart_postgres(&mut self, name: &str) -> Result<()> {
        let instance = self.postgres[name].clone();
        if !instance.data().join("PG_VERSION").exists() {
            bail!("{name} has no data yet; {name}-agent copies it from the source, and starts it");
        }
        stop_postgres(&instance).await;
        let until = Instant::now() + RESTART_MAX;
        let up = loop {
            if instance.postmaster().is_none() || !self.children.contains_key(name) {
                self.start(name)?;
            }
            let up = self.is_up(name, until).await;
            let Some(process) = self.children.get(name).filter(|_| up.is_err()) else { break up };
            // Its agent has stopped it at once, to rewind it.
            if process.ended().is_some_and(|status| status.success()) {
                break Ok(());
            }
            // It refuses to start until the processes of a killed server are gone.
            let words = process.log_tail();
            let error = words.lines().rfind(|line| line.contains("FATAL:")).unwrap_or_default();
            let busy = error.contains("is still in use") || error.contains("already exists");
            if !(busy || instance.postmaster().is_some()) || Instant::now() > until {
                break up;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        say!("{name} restarted");
        self.write_ready().and(up)
    }

    /// A server that was the source before another one, and does not follow yet.
    async fn is_former(&self, name: &str) -> bool {
        let Some(server) = self.server(name).filter(|_| !self.layout.bare) else { return false };
        view::ends_at(server.agent.http).await.is_ok_and(|end| end.is_some())
    }
}

/// A fast shutdown, and a kill if that takes too long.
async fn stop_postgres(instance: &Instance) {
    let Some(pid) = instance.postmaster() else { return };
    processes::send(pid, Signal::INT);
    // It may be frozen.
    processes::signal_with_children(pid, Signal::CONT);
    let began = Instant::now();
    while processes::works_on(pid, &instance.data()) {
        if began.elapsed() > STOP_TIMEOUT {
            processes::signal_with_children(pid, Signal::KILL);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
