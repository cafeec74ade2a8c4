//! This host's etcd node: its directory and its process.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::causes;
use plimsoll_node::cluster_ca::{CaSeeds, ClusterCa};
use plimsoll_node::config::{EtcdConfig, ManagedEtcd};
use plimsoll_node::explain::Code;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use super::program;
use crate::store::replace_file;

const NODE: &str = "node.json";
const AUTHORITIES: &str = "ca.pem";
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";
const RESTART_PAUSE: Duration = Duration::from_secs(3);
/// A node cannot start if it has exited with an error this many times in a row, each within `STARTS_WITHIN`.
const FAILED_STARTS: u32 = 6;
const STARTS_WITHIN: Duration = Duration::from_secs(20);
/// The time for etcd to hand over its leadership. Then it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// The state is rewritten every second. Without these limits, etcd would keep every version, and 100,000 in memory.
const FLAGS: [&str; 8] = [
    "--auto-compaction-mode=revision",
    "--auto-compaction-retention=100",
    "--snapshot-count=5000",
    "--pre-vote",
    "--client-cert-auth",
    "--peer-client-cert-auth",
    "--logger=zap",
    "--log-level=error",
];
/// A host with several addresses may connect from one that its certificate lacks. Before etcd 3.6, the flag is experimental.
const ANY_PEER_ADDRESS: &str = "peer-skip-client-san-verification";

/// What `node.json` holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Node {
    /// The Plimsoll cluster's id. Another cluster's leader cannot remove the node.
    pub cluster: String,
    /// etcd's id for it.
    pub id: String,
    /// `NAME=URL` of the nodes that it joins; none for the first node. etcd reads them only at its first start.
    pub others: Vec<String>,
    /// An operator has given up the other nodes. This one starts only so that its content can be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_last: bool,
}

/// `etcd` in the coordinator's directory.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    path: PathBuf,
    managed: ManagedEtcd,
}

impl Directory {
    pub fn new(managed: &ManagedEtcd) -> Directory {
        Directory { path: managed.data_dir.join("etcd"), managed: managed.clone() }
    }

    fn cannot(&self, doing: &str) -> String {
        format!("cannot {doing} {}", self.path.display())
    }

    pub fn load(&self) -> anyhow::Result<Option<Node>> {
        match fs::read(self.path.join(NODE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).map(Some),
        }
        .with_context(|| self.cannot("read node.json in"))
    }

    pub fn save(&self, node: &Node) -> anyhow::Result<()> {
        self.write(NODE, &serde_json::to_vec(node)?)?;
        let folders = [&self.path, &self.managed.data_dir];
        let synced = folders.into_iter().try_for_each(|folder| File::open(folder)?.sync_all());
        synced.with_context(|| self.cannot("write to"))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        let written = created.and_then(|()| replace_file(&self.path.join(name), bytes));
        written.with_context(|| self.cannot("write to"))
    }

    /// `node.json` goes first: a node must never start under its id with part of its data.
    pub fn delete(&self) -> anyhow::Result<()> {
        let unless_missing = |done: io::Result<()>| match done {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            done => done,
        };
        unless_missing(fs::remove_file(self.path.join(NODE)))
            .and_then(|()| unless_missing(fs::remove_dir_all(&self.path)))
            .with_context(|| self.cannot("delete"))
    }

    /// Whether the node has ever joined etcd, and still has its files.
    pub fn has_data(&self) -> bool {
        self.path.join("data/member/wal").exists()
    }

    /// Whether `node.json` exists, but cannot be parsed.
    pub fn is_corrupt(&self) -> bool {
        fs::read(self.path.join(NODE))
            .is_ok_and(|json| serde_json::from_slice::<Node>(&json).is_err())
    }

    /// Renames the directory to `etcd.replaced`, in place of an earlier one.
    pub fn set_aside(&self) -> anyhow::Result<()> {
        let old = self.path.with_extension("replaced");
        let removed = if old.exists() { fs::remove_dir_all(&old) } else { Ok(()) };
        let renamed = removed.and_then(|()| fs::rename(&self.path, old));
        renamed
            .and_then(|()| File::open(&self.managed.data_dir)?.sync_all())
            .with_context(|| self.cannot("rename"))
    }

    /// Writes new certificates, and returns how the coordinator reaches the node.
    pub fn certify(&self, seeds: &CaSeeds) -> anyhow::Result<EtcdConfig> {
        let host = plimsoll_node::address::host(&self.managed.listen);
        let ca = ClusterCa::derive(seeds)?;
        let issued = ca.issue([host, "127.0.0.1"].map(str::to_owned))?;
        self.write(AUTHORITIES, ca.roots_pem().as_bytes())?;
        self.write(CERTIFICATE, issued.chain_pem().as_bytes())?;
        self.write(KEY, issued.key_pem().as_bytes())?;
        Ok(EtcdConfig {
            endpoints: vec![self.client_url()],
            login: None,
            ca: Some(self.path.join(AUTHORITIES)),
            own: Some((self.path.join(CERTIFICATE), self.path.join(KEY))),
        })
    }

    fn client_url(&self) -> String {
        format!("https://127.0.0.1:{}", self.managed.client_port)
    }

    /// Starts etcd, and restarts it when it exits. `alone`: it removes all other nodes.
    pub fn run(&self, others: &[String], alone: bool) -> Process {
        let (directory, others, stop) = (self.clone(), others.to_vec(), CancellationToken::new());
        let guard = stop.clone().drop_guard();
        let (counter, failed_starts) = watch::channel(0);
        let task = tokio::spawn(async move {
            while !stop.is_cancelled() {
                let began = Instant::now();
                let reason = match directory.start(&others, alone).await {
                    Ok(mut child) => {
                        match stop.run_until_cancelled(wait(&mut child, &counter)).await {
                            Some(status) => {
                                // A signal says nothing about its data.
                                let has_failed = began.elapsed() < STARTS_WITHIN
                                    && status.as_ref().is_ok_and(|it| it.code() > Some(0));
                                counter.send_modify(|count| {
                                    *count = if has_failed { *count + 1 } else { 0 }
                                });
                                status.map_or_else(|why| why.to_string(), |it| it.to_string())
                            }
                            None => return terminate(child).await,
                        }
                    }
                    Err(error) => {
                        counter.send_modify(|count| *count += u32::from(program::path().is_none()));
                        causes(error.as_ref())
                    }
                };
                warn!(code = %Code::COORDINATORS_DEGRADED, reason, "etcd has exited and is restarted");
                stop.run_until_cancelled(sleep(RESTART_PAUSE)).await;
            }
        });
        Process { guard, task, failed_starts }
    }

    #[allow(unsafe_code)]
    async fn start(&self, others: &[String], alone: bool) -> anyhow::Result<Child> {
        let ManagedEtcd { listen, member, .. } = &self.managed;
        let program = program::path().context("the etcd program is not on PATH; install it")?;
        let help = Command::new(&program).arg("--help").env_clear().output().await?;
        let help = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).into_owned();
        let stable = help.contains(&format!("--{ANY_PEER_ADDRESS}"));
        // etcd listens only on an IP address.
        let address = tokio::net::lookup_host(listen).await.ok().and_then(|mut all| all.next());
        let address = address.with_context(|| format!("cannot resolve {listen}"))?;
        let nodes = [others, &[format!("{member}=https://{listen}")]].concat().join(",");
        let mut command = Command::new(program);
        // `ETCD_*` variables are meant for another etcd, and a proxy for other hosts.
        command.env_clear().args(FLAGS).args(alone.then_some("--force-new-cluster")).args([
            format!("--{}{ANY_PEER_ADDRESS}", if stable { "" } else { "experimental-" }),
            format!("--name={member}"),
            format!("--listen-peer-urls=https://{address}"),
            format!("--initial-advertise-peer-urls=https://{listen}"),
            format!("--listen-client-urls={}", self.client_url()),
            format!("--advertise-client-urls={}", self.client_url()),
            format!("--initial-cluster={nodes}"),
            format!(
                "--initial-cluster-state={}",
                if others.is_empty() { "new" } else { "existing" }
            ),
            // Gives a new etcd cluster ids that no earlier one had.
            format!("--initial-cluster-token={}", rand::random::<u64>()),
        ]);
        command.arg("--data-dir").arg(self.path.join("data"));
        for (flag, file) in [("trusted-ca", AUTHORITIES), ("cert", CERTIFICATE), ("key", KEY)] {
            for port in ["", "peer-"] {
                command.arg(format!("--{port}{flag}-file")).arg(self.path.join(file));
            }
        }
        // Without it, etcd 3.4 refuses to run on Arm.
        command.envs(cfg!(target_arch = "aarch64").then_some(("ETCD_UNSUPPORTED_ARCH", "arm64")));
        command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0).kill_on_drop(true);
        // SAFETY: between fork and exec, it makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        let child = command.spawn().context("cannot run etcd")?;
        info!(pid = child.id(), "started etcd");
        Ok(child)
    }
}

/// A node that keeps running has started, whatever came before.
async fn wait(child: &mut Child, failed_starts: &watch::Sender<u32>) -> io::Result<ExitStatus> {
    if let Ok(status) = timeout(STARTS_WITHIN, child.wait()).await {
        return status;
    }
    failed_starts.send_replace(0);
    child.wait().await
}

async fn terminate(mut child: Child) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        // It may have exited just now.
        let _ = kill_process(pid, Signal::TERM);
    }
    if timeout(STOP_WITHIN, child.wait()).await.is_err() {
        drop(child.kill().await);
    }
}

/// A running etcd. Dropping it stops that in the background.
pub(super) struct Process {
    guard: DropGuard,
    task: JoinHandle<()>,
    failed_starts: watch::Receiver<u32>,
}

impl Process {
    pub fn cannot_start(&self) -> bool {
        *self.failed_starts.borrow() >= FAILED_STARTS
    }

    pub fn has_failed_twice(&self) -> bool {
        *self.failed_starts.borrow() >= 2
    }

    pub async fn stop(self) {
        drop(self.guard);
        drop(self.task.await);
    }
}
