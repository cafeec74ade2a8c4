//! A coordinator and agents that host timestamp servers, behind lines that can be cut. There is no
//! server of either flavor: none is needed for the time.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use super::cut::Line;
use crate::support::playground::{PLIMSOLL, Signal, send};
use crate::support::ports::free_addresses;
use crate::support::{http, wait};

/// A process answers within this, however loaded the machine is.
const SOON: Duration = Duration::from_secs(60);

pub struct Cluster {
    folder: TempDir,
    /// HTTP of the coordinator.
    pub coordinator: String,
    /// One for each member.
    pub lines: Vec<Line>,
    /// The coordinator, then the members.
    children: Vec<Option<Child>>,
}

impl Cluster {
    /// With so many timestamp servers, each at a member of its own; returns when all serve.
    pub async fn start(servers: usize) -> Result<Cluster> {
        let folder = tempfile::tempdir().context("make a folder")?;
        let ports = free_addresses(2 + 2 * servers)?;
        let (listen, http) = (&ports[0], &ports[1]);
        let head =
            "[cluster]\nname = \"time\"\nsecret_file = \"secret\"\n\n[http]\nopen = true\n\n";
        let (mut lines, mut members) = (Vec::new(), String::new());
        for (member, ports) in ports[2..].chunks(2).enumerate() {
            let line = Line::to(ports[0].clone()).await?;
            let name = name(member);
            // The source has a server that is never there.
            let (witness, server) = match member {
                0 => ("", "\n[agent.server]\nport = 1\npassword_file = \"secret\"\n"),
                _ => (", witness = true", ""),
            };
            members += &format!("  {{ name = {name:?}, listen = {:?}{witness} }},\n", line.address);
            let text = format!(
                "{head}[agent]\nname = {name:?}\ndata_dir = {name:?}\nlisten = {:?}\nhttp = {:?}\n\
                 coordinators = [{listen:?}]\n{server}",
                ports[0], ports[1]
            );
            std::fs::write(folder.path().join(format!("{name}.toml")), text)?;
            lines.push(line);
        }
        let tolerate = usize::from(servers > 1);
        let text = format!(
            "{head}[coordinator]\ndata_dir = \"c\"\nlisten = {listen:?}\nhttp = {http:?}\n\
             source = \"s1\"\ntolerate = {tolerate}\ntimestamps = {servers}\nmembers = [\n{members}]\n"
        );
        std::fs::write(folder.path().join("coordinator.toml"), text)?;
        std::fs::write(folder.path().join("secret"), "a-secret-of-the-tests\n")?;
        let children = (0..=servers).map(|_| None).collect();
        let mut cluster = Cluster { folder, coordinator: http.clone(), lines, children };
        cluster.start_coordinator().await?;
        for member in 0..servers {
            cluster.start_member(member)?;
        }
        cluster.all_serve().await?;
        Ok(cluster)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Where a member keeps its part of the time.
    pub fn state(&self, member: usize) -> PathBuf {
        self.path(&name(member)).join("timestamp.state")
    }

    fn spawn(&self, role: &str, name: &str) -> Result<Child> {
        let words =
            File::options().create(true).append(true).open(self.path(&format!("{name}.log")))?;
        let mut command = Command::new(PLIMSOLL);
        command.arg(role).arg("--config").arg(self.path(&format!("{name}.toml")));
        command.stdin(Stdio::null()).stdout(words.try_clone()?).stderr(words);
        command.spawn().with_context(|| format!("start {name}"))
    }

    pub async fn start_coordinator(&mut self) -> Result<()> {
        self.children[0] = Some(self.spawn("coordinator", "coordinator")?);
        let port = self.coordinator.clone();
        wait::until("the coordinator answers", SOON, async || http::get(&port, "/healthz").await)
            .await?;
        Ok(())
    }

    /// It comes up by itself.
    pub fn start_member(&mut self, member: usize) -> Result<()> {
        self.children[member + 1] = Some(self.spawn("agent", &name(member))?);
        Ok(())
    }

    /// With -9; `None`: the coordinator.
    pub fn kill(&mut self, member: Option<usize>) -> Result<()> {
        let child = self.children[member.map_or(0, |member| member + 1)].take();
        let mut child = child.context("it does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    pub fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        let child = self.children[member + 1].as_ref().context("it does not run")?;
        send(child.id(), signal)
    }

    pub async fn status(&self) -> Result<Value> {
        Ok(http::json(&self.coordinator, "/v1/status").await?["timestamps"].clone())
    }

    pub async fn all_serve(&self) -> Result<()> {
        wait::until("every timestamp server is there", SOON, async || {
            let status = self.status().await?;
            let servers = status["servers"].as_array().context("no servers")?;
            let there = servers.iter().filter(|server| server["state"] == "serves").count();
            ensure!(there == self.lines.len(), "{status}");
            Ok(())
        })
        .await
    }

    /// Has a member lose its disk, and its timestamp server replaced.
    pub async fn lose_and_replace(&mut self, member: usize) -> Result<()> {
        self.kill(Some(member))?;
        std::fs::remove_file(self.state(member)).context("lose the state")?;
        self.start_member(member)?;
        let name = name(member);
        wait::until("the loss is known", SOON, async || {
            let status = self.status().await?;
            let servers = status["servers"].as_array().into_iter().flatten();
            let mut lost = servers.filter(|server| server["state"] == "lost");
            ensure!(lost.any(|server| server["member"] == name.as_str()), "{status}");
            Ok(())
        })
        .await?;
        let mut replace = tokio::process::Command::new(PLIMSOLL);
        replace.args(["timestamp", "replace", &name, "--coordinator", &self.coordinator]);
        let done = replace.output().await?;
        let words = [done.stdout, done.stderr].concat();
        ensure!(done.status.success(), "replace: {}", String::from_utf8_lossy(&words));
        Ok(())
    }

    /// A client process that records what it takes.
    pub fn measure(&self, run: u32, seconds: u32, record: &Path) -> Result<tokio::process::Child> {
        let mut measure = tokio::process::Command::new(PLIMSOLL);
        measure.args([
            "timestamp",
            "measure",
            "--clients",
            "2",
            "--coordinator",
            &self.coordinator,
        ]);
        measure.args(["--run", &run.to_string(), "--seconds", &seconds.to_string()]);
        measure.arg("--config").arg(self.path("coordinator.toml")).arg("--record").arg(record);
        measure.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        measure.spawn().context("start a client")
    }

    /// What the processes said last, for a test that failed.
    fn tell_last_words(&self) {
        let members = (0..self.lines.len()).map(name);
        for name in std::iter::once("coordinator".to_owned()).chain(members) {
            let text =
                std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let last = &lines[lines.len().saturating_sub(15)..];
            eprintln!("---- {name}, last of {} lines\n{}", lines.len(), last.join("\n"));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.tell_last_words();
        }
        for child in self.children.iter_mut().flatten() {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

fn name(member: usize) -> String {
    format!("s{}", member + 1)
}
