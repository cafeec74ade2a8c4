//! A running playground: its start, its processes, its end.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use crate::process::{
    Signal, end_with_this_thread, exists, has_stopped, in_own_session, send, send_to_postgres,
};
use crate::ready::{Postgres, Ready, Router, Server};
use crate::wait;

/// The environment variable that says where clusters keep their files, if not with other temporary files.
const DIRECTORY: &str = "PLIMSOLL_TEST_DIR";
/// The first start on a machine makes templates.
const START_MAX: Duration = Duration::from_secs(150);
/// What the playground promises for its end.
const END_MAX: Duration = Duration::from_secs(20);

/// A running cluster. It is killed when dropped, or when the thread that started it ends.
pub struct Playground {
    program: PathBuf,
    child: Option<Child>,
    home: TempDir,
}

impl Playground {
    /// Starts `command`, which runs `program playground` with the caller's arguments.
    /// [`Playground::usable`] waits for the cluster.
    pub fn spawn(program: &Path, command: Command) -> Result<Playground> {
        let parent = std::env::var_os(DIRECTORY).map_or_else(std::env::temp_dir, PathBuf::from);
        Playground::spawn_in(&parent, program, command)
    }

    /// As [`Playground::spawn`], with the cluster's files under `parent`.
    pub fn spawn_in(parent: &Path, program: &Path, mut command: Command) -> Result<Playground> {
        let home = tempfile::tempdir_in(parent)
            .with_context(|| format!("make a folder in {}", parent.display()))?;
        let words = File::create(home.path().join("playground.log"))?;
        command.arg("--dir").arg(home.path().join("play"));
        command.arg("--ready-file").arg(home.path().join("ready.json"));
        command.stdin(Stdio::null()).stdout(words.try_clone()?).stderr(words);
        end_with_this_thread(&mut command);
        in_own_session(&mut command);
        let child = command.spawn().with_context(|| format!("start {}", program.display()))?;
        Ok(Playground { program: program.to_owned(), child: Some(child), home })
    }

    /// Returns when the cluster is usable, or with the playground's output if it has failed.
    pub async fn usable(&mut self) -> Result<()> {
        let file = self.ready_file();
        let ended = wait::until("the playground is usable", START_MAX, async || {
            let ended = self.child.as_mut().context("just started")?.try_wait()?;
            ensure!(ended.is_some() || file.exists(), "neither ready nor ended");
            Ok(ended)
        });
        if let Some(status) = ended.await? {
            bail!("the playground ended with {status}:\n{}", self.words("../playground"));
        }
        Ok(())
    }

    /// Where everything is now.
    pub fn ready(&self) -> Result<Ready> {
        let text = std::fs::read_to_string(self.ready_file()).context("read the ready file")?;
        serde_json::from_str(&text).with_context(|| format!("the ready file: {text}"))
    }

    fn ready_file(&self) -> PathBuf {
        self.home.path().join("ready.json")
    }

    /// The playground's folder.
    pub fn dir(&self) -> PathBuf {
        self.home.path().join("play")
    }

    /// A folder for the caller's own files, removed with the playground.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Whether [`Playground::end`] has been called.
    pub fn has_ended(&self) -> bool {
        self.child.is_none()
    }

    /// Leaves the folder behind, for a look at what went wrong.
    pub fn keep_files(&mut self) {
        self.home.disable_cleanup(true);
    }

    /// The playground's own pid.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("it has ended")?.id())
    }

    /// The server that takes writes.
    pub fn source(&self) -> Result<Server> {
        let servers = self.ready()?.servers;
        servers.into_iter().find(|server| server.role == "source").context("no source")
    }

    /// The others.
    pub fn replicas(&self) -> Result<Vec<Server>> {
        let servers = self.ready()?.servers;
        Ok(servers.into_iter().filter(|server| server.role == "replica").collect())
    }

    /// The server of this name.
    pub fn server(&self, name: &str) -> Result<Server> {
        let servers = self.ready()?.servers;
        servers.into_iter().find(|server| server.name == name).with_context(|| format!("no {name}"))
    }

    /// The PostgreSQL replica of this name: `pg1`.
    pub fn postgres(&self, name: &str) -> Result<Postgres> {
        let all = self.ready()?.postgres;
        all.into_iter().find(|replica| replica.name == name).with_context(|| format!("no {name}"))
    }

    /// The first router.
    pub fn router(&self) -> Result<Router> {
        self.ready()?.routers.into_iter().next().context("no router")
    }

    /// `host:port` of the HTTP of the coordinator that leads.
    pub fn coordinator(&self) -> Result<String> {
        let all = self.ready()?.coordinators;
        let leader = all.into_iter().find(|one| one.leads);
        Ok(leader.context("no coordinator")?.http)
    }

    /// The pid of a process, by the name that `restart` knows it under.
    pub fn pid_of(&self, name: &str) -> Result<u32> {
        let ready = self.ready()?;
        let number = |prefix: &str| -> Option<usize> {
            name.strip_prefix(prefix)?.parse::<usize>().ok()?.checked_sub(1)
        };
        let server = ready.servers.iter().find(|server| name.starts_with(&server.name));
        let pid = match server {
            Some(server) if server.name == name => server.postmaster().or(Some(server.pid)),
            Some(server) => Some(server.agent.pid),
            None => None,
        };
        let postgres = ready.postgres.iter().find(|replica| name.starts_with(&replica.name));
        let pid =
            pid.or(postgres.map(|one| if one.name == name { one.pid } else { one.agent.pid }));
        let coordinator =
            || number("coordinator-").and_then(|i| Some(ready.coordinators.get(i)?.pid));
        let witness = || number("witness-").and_then(|i| Some(ready.witnesses.get(i)?.agent.pid));
        let router = || number("router-").and_then(|i| Some(ready.routers.get(i)?.pid));
        let etcd = || number("etcd-").and_then(|i| Some(ready.etcd.get(i)?.pid));
        let pid = pid.or_else(coordinator).or_else(etcd).or_else(witness).or_else(router);
        pid.with_context(|| format!("no process {name}"))
    }

    /// Sends a signal to a process; after a kill or a stop, returns when that has taken effect.
    pub async fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let pid = self.pid_of(name)?;
        let member = self.server(name).is_ok_and(|server| server.data_directory.is_some());
        if member || self.postgres(name).is_ok() {
            send_to_postgres(pid, signal)?;
        } else {
            send(pid, signal)?;
        }
        if signal == Signal::Kill {
            wait::until("a killed process is gone", Duration::from_secs(10), async || {
                ensure!(!exists(pid), "{name} ({pid}) still runs");
                Ok(())
            })
            .await?;
        }
        if signal == Signal::Stop {
            wait::until("a process stops", Duration::from_secs(30), async || {
                ensure!(has_stopped(pid), "{name} ({pid}) still runs");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// `plimsoll playground restart`.
    pub async fn restart(&self, name: &str) -> Result<()> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(["playground", "restart", "--dir"]).arg(self.dir()).arg(name);
        let done = command.output().await.context("start playground restart")?;
        let said = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "restart {name}: {}: {said}", done.status);
        Ok(())
    }

    /// Everything a process has said so far.
    pub fn words(&self, name: &str) -> String {
        let file = self.dir().join("output").join(format!("{name}.log"));
        let file = match name.strip_prefix("../") {
            Some(own) => self.home.path().join(format!("{own}.log")),
            None => file,
        };
        String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned()
    }

    /// Ends the cluster, and checks that nothing of it is left.
    pub async fn end(&mut self) -> Result<()> {
        let pids = self.pids()?;
        let mut child = self.child.take().context("it has ended")?;
        send(child.id(), Signal::Terminate)?;
        let status = wait::until("the playground ends", END_MAX, async || {
            child.try_wait()?.context("still runs")
        })
        .await?;
        ensure!(
            status.success(),
            "the playground ended with {status}: {}",
            self.words("../playground")
        );
        let left: Vec<u32> = pids.into_iter().filter(|pid| exists(*pid)).collect();
        ensure!(left.is_empty(), "left behind: processes {left:?}");
        ensure!(!self.dir().exists(), "left behind: {}", self.dir().display());
        Ok(())
    }

    /// All children, as the ready file has them.
    pub fn pids(&self) -> Result<Vec<u32>> {
        let file: serde_json::Value = serde_json::from_slice(&std::fs::read(self.ready_file())?)?;
        let all = file["clusters"].as_array().cloned().unwrap_or_else(|| vec![file]);
        let all = all.into_iter().map(|one| Ok(Playground::pids_of(&serde_json::from_value(one)?)));
        Ok(all.collect::<Result<Vec<_>>>()?.concat())
    }

    fn pids_of(ready: &Ready) -> Vec<u32> {
        let servers = ready.servers.iter();
        let servers = servers.flat_map(|one| [one.postmaster().unwrap_or(one.pid), one.agent.pid]);
        let servers = servers.chain(ready.postgres.iter().flat_map(|one| [one.pid, one.agent.pid]));
        let witnesses = ready.witnesses.iter().map(|witness| witness.agent.pid);
        let coordinators = ready.coordinators.iter().map(|coordinator| coordinator.pid);
        let routers = ready.routers.iter().map(|router| router.pid);
        let etcd = ready.etcd.iter().map(|node| node.pid);
        servers.chain(witnesses).chain(coordinators).chain(etcd).chain(routers).collect()
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        // Its children end with it.
        drop(child.kill());
        drop(child.wait());
        // PostgreSQL servers that agents have started end a moment later.
        if let Ok(cleanup) = File::open(self.dir().join("cleanup.lock")) {
            drop(cleanup.lock());
        }
    }
}
