//! Patroni in synchronous mode: three servers and one etcd node, all on loopback.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plimsoll_driver::{Signal, send, wait};
use serde_json::{Map, Value, json};

use super::SETTINGS;
use super::reaper::Reaper;
use super::unprivileged::{HBA, Home, LOOPBACK, free_ports};
use crate::cluster::get;
use crate::postgres::Login;
use crate::session::Address;

const HEALTHY_MAX: Duration = Duration::from_secs(120);
/// Three of its loops, in which every member reads a changed configuration.
const CONFIGURED: Duration = Duration::from_secs(3);

/// A running cluster. Dropping it ends all its processes.
pub struct Patroni {
    home: Home,
    program: PathBuf,
    etcd: Child,
    members: Vec<Member>,
    _reaper: Reaper,
}

struct Member {
    name: String,
    login: Login,
    /// `host:port` of its REST API.
    api: String,
    process: Option<Child>,
}

impl Patroni {
    /// Installs Patroni if it is missing, and starts it with the PostgreSQL in `bin`.
    pub async fn start(bin: &Path) -> Result<Patroni> {
        let program = xtask::servers::tools::patroni()?;
        let _reaper = Reaper::start()?;
        let (home, [client, peer, ports @ ..]) = (Home::new()?, free_ports::<8>()?);
        let [client_url, peer_url] = [client, peer].map(|port| format!("http://{LOOPBACK}:{port}"));
        let mut etcd = home.command("etcd", Path::new("etcd"))?;
        etcd.args(["--data-dir=etcd", "--initial-cluster", &format!("default={peer_url}")]);
        etcd.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        etcd.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        let etcd = etcd.spawn().context("start etcd")?;
        let mut patroni = Patroni { home, program, etcd, members: Vec::new(), _reaper };
        let store = format!("{LOOPBACK}:{client}");
        let up = wait::until("etcd starts", HEALTHY_MAX, async || get(&store, "/health").await);
        up.await.with_context(|| patroni.home.output("etcd"))?;
        for (index, ports) in ports.chunks(2).enumerate() {
            let (name, api) = (format!("p{}", index + 1), format!("{LOOPBACK}:{}", ports[1]));
            let member = Member { name, login: patroni.home.login(ports[0]), api, process: None };
            // JSON is YAML.
            let text = configuration(&patroni.home, bin, &store, &member).to_string();
            fs::write(patroni.home.join(&format!("{}.yml", member.name)), text)?;
            patroni.members.push(member);
        }
        patroni.start_missing()?;
        patroni.healthy().await?;
        Ok(patroni)
    }

    /// The superuser at each server.
    pub fn servers(&self) -> Vec<Login> {
        self.members.iter().map(|member| member.login.clone()).collect()
    }

    /// Starts each Patroni that does not run.
    pub fn start_missing(&mut self) -> Result<()> {
        for member in self.members.iter_mut().filter(|member| member.process.is_none()) {
            let mut command = self.home.command(&member.name, &self.program)?;
            command.arg(format!("{}.yml", member.name));
            member.process = Some(command.spawn().context("start Patroni")?);
        }
        Ok(())
    }

    /// Waits until two standbys stream and one of them may be promoted. Returns the primary's index.
    pub async fn healthy(&self) -> Result<usize> {
        let healthy = wait::until("Patroni is healthy", HEALTHY_MAX, async || {
            let cluster = get(&self.members[0].api, "/cluster").await?;
            let members = cluster["members"].as_array().context("no members")?;
            let with_role = |role: &str| members.iter().find(|member| member["role"] == role);
            let leader = with_role("leader").with_context(|| format!("no leader: {cluster}"))?;
            let streaming = members.iter().filter(|member| member["state"] == "streaming").count();
            ensure!(streaming == 2 && with_role("sync_standby").is_some(), "{cluster}");
            // What etcd has may be older than the last kill.
            let index = self.members.iter().position(|member| leader["name"] == *member.name);
            let index = index.context("an unknown leader")?;
            let query = "SELECT string_agg(sync_state, ' ' ORDER BY sync_state) \
                         FROM pg_stat_replication WHERE state = 'streaming'";
            let mut primary = Address::postgres(&self.members[index].login).open().await?;
            let states = primary.text(query).await?;
            ensure!(states == "async sync", "the standbys are {states}");
            Ok(index)
        });
        let logs = || self.members.iter().map(|member| self.home.output(&member.name));
        healthy.await.with_context(|| logs().collect::<Vec<_>>().join("\n\n"))
    }

    /// With 0, Patroni fails over when the server crashes. Otherwise it restarts the server in place.
    pub async fn set_primary_start_timeout(&self, seconds: u32) -> Result<()> {
        let url = format!("http://{}/config", self.members[0].api);
        let patch = move || {
            let config = ureq::Agent::config_builder().timeout_global(Some(HEALTHY_MAX));
            let request = config.proxy(None).build().new_agent().patch(&url);
            request.send_json(json!({ "primary_start_timeout": seconds })).map(drop)
        };
        tokio::task::spawn_blocking(patch).await?.context("configure Patroni")?;
        tokio::time::sleep(CONFIGURED).await;
        Ok(())
    }

    /// Kills a member's Patroni, and leaves its server running.
    pub fn kill_patroni(&mut self, index: usize) {
        if let Some(mut process) = self.members[index].process.take() {
            kill(&mut process);
        }
    }

    /// The process ID of a member's running server.
    pub fn postmaster(&self, index: usize) -> Result<u32> {
        let data = self.home.join(&self.members[index].name).canonicalize()?;
        let text = fs::read_to_string(data.join("postmaster.pid"))?;
        let pid = text.lines().next().unwrap_or_default().parse()?;
        // A killed server leaves the file behind, and another process may have its ID by now.
        ensure!(fs::read_link(format!("/proc/{pid}/cwd"))? == data, "the server does not run");
        Ok(pid)
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        let members = 0..self.members.len();
        members.clone().for_each(|index| self.kill_patroni(index));
        for pid in members.clone().filter_map(|index| self.postmaster(index).ok()) {
            // An immediate shutdown.
            drop(send(pid, Signal::Quit));
        }
        let until = Instant::now() + Duration::from_secs(10);
        while members.clone().any(|index| self.postmaster(index).is_ok()) && Instant::now() < until
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        kill(&mut self.etcd);
    }
}

fn kill(child: &mut Child) {
    // An error means that the reaper has taken it.
    if matches!(child.try_wait(), Ok(None)) {
        drop(child.kill());
        drop(child.wait());
    }
}

fn configuration(home: &Home, bin: &Path, etcd: &str, member: &Member) -> Value {
    let Member { name, login, api, .. } = member;
    let listen = format!("{}:{}", login.host, login.port);
    let settings = SETTINGS.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
    let account = |user: &str| json!({ "username": user, "password": login.password });
    json!({
        "scope": "bench", "name": name,
        "restapi": { "listen": api, "connect_address": api },
        "etcd3": { "hosts": [etcd] },
        "watchdog": { "mode": "off" },
        "bootstrap": {
            "initdb": ["data-checksums", "no-sync", { "encoding": "UTF8" }, { "locale": "C" }],
            "dcs": {
                // Patroni raises smaller values to these.
                "ttl": 20, "loop_wait": 1, "retry_timeout": 3,
                // Not strict: a new primary does not wait for a standby before it acknowledges.
                "synchronous_mode": true,
                "postgresql": { "use_pg_rewind": true, "parameters": settings.collect::<Map<_, _>>() },
            },
        },
        "postgresql": {
            "listen": listen, "connect_address": listen, "bin_dir": bin,
            "data_dir": home.join(name), "pgpass": home.join(&format!("{name}.pgpass")),
            "authentication": { "superuser": account(&login.user), "replication": account("replicator") },
            "parameters": { "unix_socket_directories": "" },
            "basebackup": { "checkpoint": "fast" },
            "pg_hba": HBA,
        },
    })
}
