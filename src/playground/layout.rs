//! The names, folders and ports of a playground. Plain data; only [`Layout::plan`] takes a resource (ports).

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rand::RngExt;

use super::args::Start;
use super::hosts::Hosts;
use super::installation::ServerFlavor;
use super::ports::Reserved;
use crate::cluster::AckWhen;

/// Name of the cluster, in its tokens and in the ready file.
const CLUSTER: &str = "playground";
/// The user's account, with all privileges.
pub const USER: &str = "player";
/// Account of the agents.
pub const AGENT_USER: &str = "plimsoll";

/// Tolerates the loss of one node.
const ETCD_NODES: usize = 3;

#[derive(Debug)]
pub struct Layout {
    /// `cluster.name`.
    pub name: String,
    pub max_clock_skew: Option<std::time::Duration>,
    pub dir: PathBuf,
    /// `None` if the servers are PostgreSQL.
    pub flavor: Option<ServerFlavor>,
    /// Where the agents serve WAL to their standbys, if `dir` does not suit a socket's path.
    pub sockets: Option<PathBuf>,
    pub ack: AckWhen,
    /// `coordinator.promote`.
    pub promote: String,
    /// Only the servers are started; the other processes find their files, too, and wait for a restart.
    pub bare: bool,
    /// The cluster starts in observe mode.
    pub observe: bool,
    pub quorum_durability: bool,
    pub strong_routers: bool,
    /// `cluster.encryption` has its default.
    pub encrypt: bool,
    /// Lines for every server's option file.
    pub server_options: Vec<String>,
    /// Lines for every agent's `[agent]` table.
    pub agent_options: Vec<String>,
    /// Lines for every postgresql.conf.
    pub postgres_options: Vec<String>,
    /// Lines for every `[agent.postgres]` or `[agent.postgres_server]` table.
    pub postgres_agent_options: Vec<String>,
    pub servers: Vec<Server>,
    pub postgres: Vec<Postgres>,
    pub witnesses: Vec<Agent>,
    pub coordinators: Vec<Coordinator>,
    /// The coordinators' store, where there are several.
    pub etcd: Vec<Etcd>,
    /// As the coordinator's option; `None`: its default.
    pub timestamps: Option<usize>,
    pub routers: Vec<Router>,
    pub hosts: Hosts,
    pub password: String,
    pub agent_password: String,
    /// Of PostgreSQL's superuser.
    pub postgres_password: String,
    pub secret: String,
}

/// A server and its agent. The first is the source at the start.
#[derive(Debug)]
pub struct Server {
    pub name: String,
    /// From 1, also its `server_id`.
    pub number: usize,
    pub listen: SocketAddrV4,
    pub fallback_port: u16,
    pub agent: Agent,
}

/// A PostgreSQL replica and its agent.
#[derive(Debug)]
pub struct Postgres {
    pub name: String,
    pub listen: SocketAddrV4,
    pub agent: Agent,
}

/// An agent, beside a server or as a witness.
#[derive(Debug)]
pub struct Agent {
    /// Name of the process: `s1-agent`, `witness-1`.
    pub process: String,
    /// Name of the member: `s1`, `witness-1`.
    pub member: String,
    pub listen: SocketAddrV4,
    pub http: SocketAddrV4,
    /// Only beside a MySQL or MariaDB server.
    pub binlog: Option<SocketAddrV4>,
}

#[derive(Debug)]
pub struct Coordinator {
    pub process: String,
    pub listen: SocketAddrV4,
    pub http: SocketAddrV4,
}

/// A node of etcd.
#[derive(Debug)]
pub struct Etcd {
    pub process: String,
    /// For its clients.
    pub http: SocketAddrV4,
    /// For the other nodes.
    pub peers: SocketAddrV4,
}

#[derive(Debug)]
pub struct Router {
    pub process: String,
    /// Of the MySQL protocol.
    pub listen: SocketAddrV4,
    pub http: SocketAddrV4,
    /// `router.http`: health, status and metrics only.
    pub monitoring: SocketAddrV4,
}

impl Layout {
    /// Names every process and reserves the ports. Fails if there are no free ports, or `--host` names no process.
    pub fn plan(start: &Start, dir: &Path, ports: &mut Reserved) -> Result<Layout> {
        let hosts = Hosts::new(&start.host);
        let mut take = |name: &str| hosts.take(name, ports);
        let mut servers = Vec::new();
        for number in 1..=1 + start.replicas {
            let name = format!("s{number}");
            let mut agent = Agent::plan(&format!("{name}-agent"), &name, &mut take)?;
            agent.binlog = start.flavor().map(|_| take(&name)).transpose()?;
            let (listen, fallback_port) = (take(&name)?, take(&name)?.port());
            servers.push(Server { name, number, listen, fallback_port, agent });
        }
        let mut postgres = Vec::new();
        for number in 1..=start.postgres_replicas {
            let name = format!("pg{number}");
            let agent = Agent::plan(&format!("{name}-agent"), &name, &mut take)?;
            postgres.push(Postgres { listen: take(&name)?, name, agent });
        }
        let mut witnesses = Vec::new();
        for number in 1..=start.witnesses {
            let name = format!("witness-{number}");
            witnesses.push(Agent::plan(&name, &name, &mut take)?);
        }
        let mut coordinators = Vec::new();
        for number in 1..=start.coordinators {
            let process = format!("coordinator-{number}");
            let (listen, http) = (take(&process)?, take(&process)?);
            coordinators.push(Coordinator { process, listen, http });
        }
        let mut etcd = Vec::new();
        for number in 1..=if start.coordinators > 1 { ETCD_NODES } else { 0 } {
            let process = format!("etcd-{number}");
            let (http, peers) = (take(&process)?, take(&process)?);
            etcd.push(Etcd { process, http, peers });
        }
        let routers = (1..=start.routers).map(|number| Router::plan(number, &mut take));
        let routers = routers.collect::<Result<_>>()?;
        let layout = Layout {
            name: name(start),
            max_clock_skew: start.max_clock_skew,
            dir: dir.to_owned(),
            flavor: start.flavor(),
            sockets: start.flavor().is_none().then(|| socket_directory(dir)).flatten(),
            ack: start.ack,
            promote: start.promote.clone(),
            bare: start.bare,
            observe: start.observe,
            quorum_durability: start.durability == "quorum",
            strong_routers: start.consistency == "strong",
            encrypt: start.encrypt,
            server_options: start.server_option.clone(),
            agent_options: start.agent_option.clone(),
            postgres_options: start.postgres_option.clone(),
            postgres_agent_options: start.postgres_agent_option.clone(),
            servers,
            postgres,
            witnesses,
            coordinators,
            etcd,
            timestamps: start.timestamps,
            routers,
            hosts,
            password: random_word(),
            agent_password: random_word(),
            postgres_password: random_word(),
            secret: random_word() + &random_word(),
        };
        layout.hosts.belong_to(&layout.names())?;
        Ok(layout)
    }

    /// Folder of a process's or server's state.
    pub fn home(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// A server's own folder for temporary tables. A starting MariaDB removes what it finds there, even another
    /// server's files.
    pub fn temporary(&self, server: &Server) -> PathBuf {
        self.dir.join(format!("{}-tmp", server.name))
    }

    /// The file with a process's output.
    pub fn log_of(&self, name: &str) -> PathBuf {
        self.dir.join("output").join(format!("{name}.log"))
    }

    /// Folder of files that are written once at the start.
    pub fn conf(&self) -> PathBuf {
        self.dir.join("conf")
    }

    /// All agents, each with its server if that can be the source.
    pub fn agents(&self) -> impl Iterator<Item = (&Agent, Option<&Server>)> {
        let of_servers = self.servers.iter().map(|server| (&server.agent, Some(server)));
        let others = self.postgres.iter().map(|replica| &replica.agent).chain(&self.witnesses);
        of_servers.chain(others.map(|agent| (agent, None)))
    }

    pub fn postgres(&self, name: &str) -> Option<&Postgres> {
        self.postgres.iter().find(|replica| replica.name == name)
    }

    /// The agent whose process has this name.
    pub fn agent(&self, process: &str) -> Option<(&Agent, Option<&Server>)> {
        self.agents().find(|(agent, _)| agent.process == process)
    }

    /// Names of all processes, servers first, in the order in which they are started.
    pub fn names(&self) -> Vec<String> {
        let servers = self.servers.iter().map(|server| server.name.clone());
        let servers = servers.chain(self.postgres.iter().map(|replica| replica.name.clone()));
        let etcd = self.etcd.iter().map(|node| node.process.clone());
        let coordinators = self.coordinators.iter().map(|one| one.process.clone());
        let agents = self.agents().map(|(agent, _)| agent.process.clone());
        let routers = self.routers.iter().map(|router| router.process.clone());
        servers.chain(etcd).chain(coordinators).chain(agents).chain(routers).collect()
    }
}

impl Router {
    fn plan(number: usize, take: &mut impl FnMut(&str) -> Result<SocketAddrV4>) -> Result<Router> {
        let process = format!("router-{number}");
        let (listen, http, monitoring) = (take(&process)?, take(&process)?, take(&process)?);
        Ok(Router { process, listen, http, monitoring })
    }
}

impl Agent {
    fn plan(
        process: &str,
        member: &str,
        take: &mut impl FnMut(&str) -> Result<SocketAddrV4>,
    ) -> Result<Agent> {
        let (listen, http) = (take(member)?, take(member)?);
        Ok(Agent {
            process: process.to_owned(),
            member: member.to_owned(),
            listen,
            http,
            binlog: None,
        })
    }

    pub fn data_dir(&self, layout: &Layout) -> PathBuf {
        layout.home(&self.process)
    }

    /// The log folder within its data folder.
    pub fn log_dir(&self, layout: &Layout) -> PathBuf {
        self.data_dir(layout).join("log")
    }
}

fn name(start: &Start) -> String {
    start.number.map_or(CLUSTER.to_owned(), |number| format!("{CLUSTER}-{number}"))
}

/// Where the standbys' sockets go if they cannot be in the agents' directories.
fn socket_directory(dir: &Path) -> Option<PathBuf> {
    let unfit = !plimsoll_postgres::socket_fits(&dir.join("s1-agent"));
    unfit.then(|| PathBuf::from(format!("/tmp/plimsoll-sockets-{}", random_word())))
}

/// 24 letters and digits: 142 bits.
fn random_word() -> String {
    const LETTERS: &[u8] = b"ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz23456789";
    let mut random = rand::rng();
    (0..24).map(|_| char::from(LETTERS[random.random_range(0..LETTERS.len())])).collect()
}
