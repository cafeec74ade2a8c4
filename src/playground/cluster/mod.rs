//! Starts a playground, serves its restart requests, and stops it.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::args::{Leftovers, Start};
use super::cleanup::Cleanup;
use super::control::{self, Request};
use super::folder::Folder;
use super::installation::{Installation, find_program};
use super::layout::{Layout, Server};
use super::ports::Reserved;
use super::postgres::{self, Instance};
use super::process::Process;
use super::ready::{Ready, ReadyFile};
use super::view::Roles;
use super::{files, view};

/// A slow machine needs a while for its first templates; more than this is a fault.
const START_MAX: Duration = Duration::from_secs(120);
/// Short, because the data is discarded at the end.
const END_TIMEOUT: Duration = Duration::from_secs(3);
/// How soon a change of roles is seen.
const ROLE_INTERVAL: Duration = Duration::from_millis(250);
/// Between checks while waiting for a process.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Beside a MySQL's socket.
const SOCKET_LOCK: &str = "server.sock.lock";

/// Prints a line. A closed standard output does not stop the playground.
macro_rules! say {
    ($($text:tt)*) => {
        let _ = writeln!(std::io::stdout(), $($text)*);
    };
}

// After the macro, which they use.
mod announce;
mod commands;
mod restart;

/// Runs a cluster until SIGINT, SIGTERM or `stop`.
pub async fn run(
    start: Start,
    ready_file: ReadyFile,
    stop: &CancellationToken,
) -> Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let folder = Folder::prepare(start.dir.as_deref(), start.keep)?;
    let mut cluster = Cluster::plan(&start, &folder, ready_file)?;
    let outcome = tokio::select! {
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        () = stop.cancelled() => Ok(()),
        outcome = cluster.live(&folder) => outcome,
    };
    say!("stopping");
    cluster.end().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

struct Cluster {
    layout: Layout,
    /// Of MySQL or MariaDB.
    installation: Option<Installation>,
    /// By name: the servers of a PostgreSQL source, or the PostgreSQL replicas of another one.
    postgres: BTreeMap<String, Instance>,
    /// This executable, which runs every role.
    program: PathBuf,
    /// The store's program, if several coordinators need one.
    etcd: Option<PathBuf>,
    ready_file: ReadyFile,
    reserved: Reserved,
    children: BTreeMap<String, Process>,
    /// As the coordinator last reported them.
    roles: Roles,
    /// The latest process ID of each PostgreSQL server.
    postmasters: BTreeMap<String, u32>,
    /// If the source is PostgreSQL.
    cleanup: Option<Cleanup>,
}

impl Cluster {
    fn plan(start: &Start, folder: &Folder, ready_file: ReadyFile) -> Result<Cluster> {
        let installation = start
            .flavor()
            .map(|flavor| Installation::find(flavor, start.server_version.as_deref()))
            .transpose()?;
        let mut reserved = Reserved::default();
        let layout = Layout::plan(start, folder.path(), &mut reserved)?;
        let program = std::env::current_exe().context("cannot find the plimsoll executable")?;
        let source = layout.servers[0].agent.member.clone();
        let leader = layout.coordinators[0].process.clone();
        let roles = Roles { source, timestamps: Vec::new(), leader };
        let etcd = if layout.etcd.is_empty() { None } else { Some(find_program("etcd")?) };
        let mut postgres = BTreeMap::new();
        let names: Vec<&String> = match layout.flavor {
            Some(_) => layout.postgres.iter().map(|replica| &replica.name).collect(),
            None => layout.servers.iter().map(|server| &server.name).collect(),
        };
        if !names.is_empty() {
            let found = postgres::Installation::find(start.postgres_version.as_deref())?;
            say!("postgresql {}", found.version);
            for name in names {
                postgres.insert(name.clone(), Instance::new(&found, &layout.home(name)));
            }
        }
        let children = BTreeMap::new();
        Ok(Cluster {
            layout,
            installation,
            postgres,
            program,
            etcd,
            ready_file,
            reserved,
            children,
            roles,
            postmasters: BTreeMap::new(),
            cleanup: None,
        })
    }

    async fn live(&mut self, folder: &Folder) -> Result<()> {
        let began = Instant::now();
        if let Some(installation) = &self.installation {
            say!("{} {}", installation.flavor.name(), installation.version);
        } else {
            let data = self.postgres.values().map(Instance::data).collect();
            let leftovers = Leftovers { data, sockets: self.layout.sockets.clone() };
            self.cleanup = Some(Cleanup::start(&self.program, folder, leftovers)?);
        }
        tokio::task::block_in_place(|| {
            files::write(&self.layout, self.installation.as_ref(), &self.postgres)
        })?;
        let mut requests = control::listen(folder)?;
        let servers = self.layout.servers.len() + self.layout.postgres.len();
        for (index, name) in self.layout.names().into_iter().enumerate() {
            // A standby's agent starts it, after the base backup.
            if self.layout.flavor.is_none() && (1..servers).contains(&index) {
                continue;
            }
            // Wait for the servers, so that each agent finds its own up. The agents do not depend on this.
            if index == servers {
                self.servers_are_up().await?;
                if self.layout.bare {
                    break;
                }
            }
            self.start(&name)?;
        }
        self.becomes_usable(began + START_MAX).await?;
        self.write_ready()?;
        self.announce(began.elapsed());
        self.serve(&mut requests).await
    }

    /// Starts the process of this name, which must not run.
    fn start(&mut self, name: &str) -> Result<()> {
        let command = self.command(name).with_context(|| self.unknown(name))?;
        let mut ports = self.ports(name);
        ports.extend(self.postgres_server_of(name).map(|server| server.listen.port()));
        self.reserved.release(&ports);
        if self.server(name).is_some() {
            // A killed MySQL leaves its pid in this file, and does not start while another process has that pid.
            // Usually there is no file. If it cannot be removed, the server reports that.
            let _ = std::fs::remove_file(self.layout.home(name).join(SOCKET_LOCK));
        }
        let command = self.layout.hosts.within(name, command);
        let process = Process::start(command, &self.layout.log_of(name))?;
        self.children.insert(name.to_owned(), process);
        Ok(())
    }

    fn server(&self, name: &str) -> Option<&Server> {
        self.layout.servers.iter().find(|server| server.name == name)
    }

    fn unknown(&self, name: &str) -> String {
        format!("there is no process {name}; the processes are: {}", self.layout.names().join(" "))
    }

    async fn servers_are_up(&self) -> Result<()> {
        for name in self.children.keys() {
            self.is_up(name, Instant::now() + START_MAX).await?;
        }
        Ok(())
    }

    /// Returns when the child answers. Fails if it exits, or at `until`.
    async fn is_up(&self, name: &str, until: Instant) -> Result<()> {
        let process = self.children.get(name).with_context(|| self.unknown(name))?;
        loop {
            let Err(reason) = self.answers(name).await else {
                return Ok(());
            };
            if let Some(status) = process.ended() {
                bail!("{name} exited with {status}:\n  {}", process.log_tail());
            }
            if Instant::now() > until {
                bail!("{name} did not start in time: {reason:#}\n  {}", process.log_tail());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn answers(&self, name: &str) -> Result<()> {
        let layout = &self.layout;
        if let Some(instance) = self.postgres.get(name) {
            let ready = instance.postmaster().is_some_and(|pid| instance.is_ready(pid));
            ensure!(ready, "it does not accept connections yet");
            return Ok(());
        }
        if let Some(server) = self.server(name) {
            return Ok(view::log_in(layout, server.listen).await?.disconnect().await?);
        }
        if let Some((agent, _)) = layout.agent(name) {
            let mut started =
                layout.coordinators.iter().filter_map(|one| self.children.get(&one.process));
            let alone = started.all(|process| process.ended().is_some());
            if alone && !agent.data_dir(layout).join("log").exists() {
                // A new agent answers HTTP only once a coordinator has told it its cluster.
                return view::listens(agent.http).await;
            }
            return view::status(agent.http).await.map(drop);
        }
        if let Some(router) = layout.routers.iter().find(|router| router.process == name) {
            return Ok(view::log_in(layout, router.listen).await?.disconnect().await?);
        }
        if let Some(node) = layout.etcd.iter().find(|node| node.process == name) {
            return view::listens(node.http).await;
        }
        let coordinator = layout.coordinators.iter().find(|one| one.process == name);
        view::coordinator(layout, coordinator.with_context(|| self.unknown(name))?.http).await
    }

    async fn becomes_usable(&mut self, until: Instant) -> Result<()> {
        if self.layout.bare {
            return Ok(());
        }
        loop {
            let reason = match view::usable(&self.layout).await {
                Ok(roles) => {
                    self.roles = roles;
                    return Ok(());
                }
                Err(reason) => reason,
            };
            for (name, process) in &self.children {
                if let Some(status) = process.ended() {
                    bail!("{name} exited with {status}:\n  {}", process.log_tail());
                }
            }
            if Instant::now() > until {
                bail!("the cluster did not become ready in time: {reason:#}");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn serve(&mut self, requests: &mut mpsc::Receiver<Request>) -> Result<()> {
        let mut role_check = tokio::time::interval(ROLE_INTERVAL);
        role_check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                request = requests.recv() => {
                    let Request { name, answer } = request.context("the control socket closed")?;
                    // The requester may have disconnected.
                    drop(answer.send(self.restart(&name).await));
                }
                _ = role_check.tick() => {
                    if self.note_postmasters() {
                        self.write_ready()?;
                    }
                    self.check_roles().await?;
                }
            }
        }
    }

    /// While the coordinator is down, the roles stay what they were.
    async fn check_roles(&mut self) -> Result<()> {
        if self.layout.bare {
            return Ok(());
        }
        let Ok(roles) = view::roles(&self.layout).await else {
            return Ok(());
        };
        if roles != self.roles {
            if roles.source != self.roles.source {
                say!("{} is now the source", roles.source);
            }
            self.roles = roles;
            self.write_ready()?;
        }
        Ok(())
    }

    /// Returns whether a PostgreSQL server has been started, by an agent or otherwise, since the last call.
    fn note_postmasters(&mut self) -> bool {
        let mut changed = false;
        for (name, instance) in &self.postgres {
            if let Some(pid) = instance.recorded_pid() {
                changed |= self.postmasters.insert(name.clone(), pid) != Some(pid);
            }
        }
        changed
    }

    fn write_ready(&mut self) -> Result<()> {
        self.note_postmasters();
        let pid = |name: &str| {
            let child = self.children.get(name).map(Process::pid);
            self.postmasters.get(name).copied().or(child).unwrap_or(0)
        };
        self.ready_file.write(Ready::new(&self.layout, &self.roles, pid))
    }

    /// Ends every child. Plimsoll's processes get a signal first. Servers are killed, because their data is discarded,
    /// and one with waiting COMMITs would not shut down.
    async fn end(&mut self) {
        let is_server = |name: &str| self.server(name).is_some();
        let roles = self.children.iter().filter(|(name, _)| !is_server(name));
        let mut stopping = Vec::new();
        for (name, process) in roles {
            // PostgreSQL's immediate shutdown also ends its backends.
            let signal =
                if self.postgres.contains_key(name) { libc::SIGQUIT } else { libc::SIGTERM };
            stopping.push(process.stop_by(signal, END_TIMEOUT));
        }
        join_all(stopping).await;
        for process in self.children.values() {
            process.kill();
            process.wait().await;
        }
        match self.cleanup.take() {
            Some(cleanup) => tokio::task::block_in_place(|| cleanup.finish()),
            None => self.postgres.values().for_each(Instance::remove_shared_memory),
        }
        self.ready_file.remove();
    }
}
