//! A cluster to tell of and to measure: `plimsoll playground` as a child process, seen through its
//! ready file, its servers' SQL, and the HTTP of its other processes.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use mysql_async::{Conn, OptsBuilder};
pub use plimsoll_driver::ready::Server;
use plimsoll_driver::{Playground, Signal, exists, send, send_to_postgres};
use serde_json::Value;
pub use xtask::servers::Flavor;

use crate::session::Session;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Of `/proc/PID/stat`; Linux tells programs 100 on every machine that it runs on here (USER_HZ).
const TICKS_A_SECOND: u64 = 100;

/// A running playground, with SQL and HTTP access. Dropping it ends it.
pub struct Cluster(Playground);

impl Deref for Cluster {
    type Target = Playground;

    fn deref(&self) -> &Playground {
        &self.0
    }
}

impl Cluster {
    /// Starts one with these further arguments and returns when it is usable.
    pub async fn start(flavor: Flavor, arguments: &[&str]) -> Result<Cluster> {
        Cluster::start_with(flavor, arguments, &[]).await
    }

    /// The same, with environment variables for all its processes.
    pub async fn start_with(
        flavor: Flavor,
        arguments: &[&str],
        environment: &[(&str, PathBuf)],
    ) -> Result<Cluster> {
        Cluster::start_of(&program(), flavor, arguments, environment).await
    }

    /// The same, with another `plimsoll` binary.
    pub async fn start_of(
        program: &Path,
        flavor: Flavor,
        arguments: &[&str],
        environment: &[(&str, PathBuf)],
    ) -> Result<Cluster> {
        let mut command = Command::new(program);
        command.args(["playground", "--server", flavor.name()]).args(arguments);
        command.envs(environment.iter().cloned());
        let mut playground = Playground::spawn(program, command)?;
        playground.usable().await?;
        Ok(Cluster(playground))
    }

    /// Starts one whose source is PostgreSQL. Its files are in `TMPDIR`, like those of the peers.
    pub async fn start_postgres(arguments: &[&str]) -> Result<Cluster> {
        Cluster::start_postgres_with(arguments, &[]).await
    }

    /// The same, with environment variables for all its processes.
    pub async fn start_postgres_with(
        arguments: &[&str],
        environment: &[(&str, PathBuf)],
    ) -> Result<Cluster> {
        let mut command = Command::new(program());
        command.args(["playground", "--server", "postgresql"]).args(arguments);
        command.envs(environment.iter().cloned());
        let mut playground = Playground::spawn_in(&std::env::temp_dir(), &program(), command)?;
        playground.usable().await?;
        Ok(Cluster(playground))
    }

    pub fn servers(&self) -> Result<Vec<Server>> {
        Ok(self.ready()?.servers)
    }

    /// Returns when another server than `old` is the source.
    pub async fn successor(&self, old: &str, within: Duration) -> Result<Server> {
        let until = Instant::now() + within;
        loop {
            match self.source() {
                Ok(source) if source.name != old => return Ok(source),
                _ if Instant::now() > until => bail!("nobody has followed {old}"),
                _ => tokio::time::sleep(LOOK_INTERVAL).await,
            }
        }
    }

    /// Returns when the server is a replica that can be read.
    pub async fn follows(&self, name: &str, within: Duration) -> Result<()> {
        let until = Instant::now() + within;
        loop {
            let status = get(&self.server(name)?.agent.http, "/v1/status").await?;
            if status["role"] == "replica" && status["serving"] == true {
                return Ok(());
            }
            if Instant::now() > until {
                bail!("{name} does not follow: {status}");
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// The coordinator's view.
    pub async fn status(&self) -> Result<Value> {
        get(&self.coordinator()?, "/v1/status").await
    }

    /// How to log in at a server; at a router before it, by another port.
    pub fn login(server: &Server) -> OptsBuilder {
        OptsBuilder::default()
            .ip_or_hostname(server.host.clone())
            .tcp_port(server.port)
            .prefer_socket(false)
            .user(Some(server.user.clone()))
            .pass(Some(server.password.clone()))
    }

    /// A session at a MySQL or MariaDB server.
    pub async fn connect(server: &Server) -> Result<Conn> {
        Conn::new(Cluster::login(server))
            .await
            .with_context(|| format!("log in at {}", server.name))
    }

    /// Runs one statement.
    pub async fn run(server: &Server, statement: &str) -> Result<()> {
        let mut session = Session::open(server).await?;
        session.run(statement).await.with_context(|| statement.to_owned())?;
        session.close().await
    }

    /// The single number of a query; its last column.
    pub async fn number(server: &Server, query: &str) -> Result<u64> {
        Cluster::text(server, query).await?.parse().with_context(|| format!("{query}: no number"))
    }

    /// The single text of a query.
    pub async fn text(server: &Server, query: &str) -> Result<String> {
        let mut session = Session::open(server).await?;
        let text = session.text(query).await?;
        session.close().await?;
        Ok(text)
    }

    /// A token that covers everything acknowledged so far.
    pub async fn token(source: &Server) -> Result<String> {
        let answer = get(&source.agent.http, "/v1/token").await?;
        Ok(answer["token"].as_str().context("no token in the answer")?.to_owned())
    }

    /// Returns when the replica has applied up to the token.
    pub async fn applied(replica: &Server, token: &str, within: Duration) -> Result<()> {
        let path = format!("/v1/wait?after={token}&timeout={}ms", within.as_millis());
        get(&replica.agent.http, &path).await.map(drop)
    }

    /// What all its processes that still run have used of the processor.
    ///
    /// # Errors
    /// It has ended.
    pub fn processor(&self) -> Result<Duration> {
        processor_of(self.pid()?)
    }

    /// Sends a signal to a server's agent.
    pub fn signal_agent(&self, name: &str, signal: Signal) -> Result<()> {
        send(self.server(name)?.agent.pid, signal)
    }

    /// Kills the server itself.
    pub fn kill_server(&self, name: &str) -> Result<()> {
        let server = self.server(name)?;
        let send = if server.data_directory.is_some() { send_to_postgres } else { send };
        send(self.pid_of(name)?, Signal::Kill)
    }

    /// Runs a subcommand that takes `--coordinator`, and returns its output.
    pub async fn subcommand(&self, arguments: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new(program());
        command.args(arguments).args(["--coordinator", &self.coordinator()?]).kill_on_drop(true);
        let done = command.output().await.context("start plimsoll")?;
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        anyhow::ensure!(done.status.success(), "{arguments:?}: {}: {}", done.status, said.trim());
        Ok(said)
    }

    /// Kills every process but the servers and removes what they kept: none was ever started then.
    pub async fn forget_roles(&self) -> Result<()> {
        let ready = self.ready()?;
        let agents = ready.servers.iter().map(|server| &server.agent);
        let agents = agents.chain(ready.witnesses.iter().map(|witness| &witness.agent));
        let pids = agents.clone().map(|agent| agent.pid);
        let pids = pids.chain(ready.coordinators.iter().map(|coordinator| coordinator.pid));
        for pid in pids.filter(|pid| *pid != 0 && exists(*pid)) {
            send(pid, Signal::Kill)?;
            while exists(pid) {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        }
        let homes = agents.filter_map(|agent| agent.log.parent().map(Path::to_owned));
        let coordinator = self.dir().join("coordinator-1");
        for home in homes.chain([coordinator]).filter(|home| home.exists()) {
            std::fs::remove_dir_all(&home).with_context(|| format!("remove {}", home.display()))?;
        }
        Ok(())
    }

    /// Ends it, and checks that no process or file is left.
    pub async fn end(mut self) -> Result<()> {
        self.0.end().await
    }
}

/// Of a process and all below it.
pub fn processor_of(pid: u32) -> Result<Duration> {
    let tasks = format!("/proc/{pid}/task");
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    let stat = stat.with_context(|| format!("process {pid}"))?;
    // Its name, in parentheses, may hold anything; `utime` and `stime` are the 12th and 13th behind it.
    let behind = stat.rsplit_once(')').context("/proc/PID/stat")?.1;
    let ticks = behind.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks = ticks.sum::<Result<u64, _>>()?;
    let mut used = Duration::from_millis(ticks * 1000 / TICKS_A_SECOND);
    for task in std::fs::read_dir(tasks)? {
        // A thread may end meanwhile.
        let children = task.and_then(|task| std::fs::read_to_string(task.path().join("children")));
        let children = children.unwrap_or_default();
        for child in children.split_whitespace() {
            // One that has just ended no longer counts.
            used += processor_of(child.parse()?).unwrap_or_default();
        }
    }
    Ok(used)
}

/// The `plimsoll` binary, which the launcher builds next to this one.
pub fn program() -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name("plimsoll")
}

/// `http://at/path`: JSON.
pub async fn get(at: &str, path: &str) -> Result<Value> {
    let url = format!("http://{at}{path}");
    let asked = tokio::task::spawn_blocking(move || {
        let agent = ureq::Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(60)))
            .proxy(None)
            .http_status_as_error(false)
            .build()
            .new_agent();
        let mut answer = agent.get(&url).call().with_context(|| format!("GET {url}"))?;
        let (status, text) = (answer.status(), answer.body_mut().read_to_string()?);
        if !status.is_success() {
            bail!("GET {url}: {status}: {}", text.trim());
        }
        serde_json::from_str(&text).with_context(|| format!("GET {url}: {text}"))
    });
    asked.await.context("the asking task ended")?
}
