//! Restarting one process.

use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::Cluster;
use crate::playground::view;

/// A child that is not up by then will not come.
const RESTART_MAX: Duration = Duration::from_secs(60);
/// A server with COMMITs that wait may never end when asked; then it is killed.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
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
            // COMMITs may wait there that nobody acknowledges: asked to end, MySQL tells them OK.
            if former {
                process.kill();
            }
            process.stop(STOP_PATIENCE).await;
        }
        self.rewind(name).await;
        self.start(name)?;
        say!("{name} restarted");
        // Whoever reads the file while this waits sees the pid that is there.
        self.write_ready()?;
        self.is_up(name, Instant::now() + RESTART_MAX).await
    }

    async fn restart_postgres(&mut self, name: &str) -> Result<()> {
        if let Some(process) = self.children.get(name) {
            // A fast shutdown. After SIGTERM it would wait for its clients to leave.
            process.stop_by(libc::SIGINT, STOP_PATIENCE).await;
        }
        let until = Instant::now() + RESTART_MAX;
        loop {
            self.start(name)?;
            self.write_ready()?;
            let up = self.is_up(name, until).await;
            // It refuses to start until the backends of a killed server have exited.
            let words = self.children[name].last_words();
            let mut errors = words.lines().filter(|line| line.contains("FATAL:"));
            let busy = errors.next_back().is_some_and(|line| line.contains("is still in use"));
            if up.is_ok() || !busy || Instant::now() > until {
                say!("{name} restarted");
                return up;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// A server that was the source before another one, and does not follow yet.
    async fn is_former(&self, name: &str) -> bool {
        let Some(server) = self.server(name).filter(|_| !self.layout.bare) else { return false };
        view::ends_at(server.agent.http).await.is_ok_and(|end| end.is_some())
    }

    /// As a unit does before it starts a server that may have died as the source.
    async fn rewind(&self, name: &str) {
        let Some(server) = self.server(name) else { return };
        let agent = self.children.get(&server.agent.process);
        if agent.is_none_or(|agent| agent.ended().is_some()) {
            return;
        }
        let mut command = tokio::process::Command::new(&self.program);
        command.args(["rewind", "--wait", "10", "--agent", &server.agent.http.to_string()]);
        command.arg("--binlog-index").arg(self.layout.home(name).join("binlog.index"));
        match command.output().await {
            Ok(done) => {
                let said = [done.stdout, done.stderr].concat();
                say!("{name}: {}", String::from_utf8_lossy(&said).trim());
            }
            Err(error) => {
                say!("{name}: rewind: {error}");
            }
        }
    }
}
