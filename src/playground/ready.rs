//! The ready file: where everything is, as JSON, replaced whole.

use std::cell::RefCell;
use std::io::Write;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, Result};
use serde::Serialize;

use super::layout::{Agent, Layout, USER};
use super::postgres::DATABASE;
use super::view::Roles;

/// The file's shape. Addresses are `host:port`; a pid is that of the child's latest process, or
/// of a PostgreSQL server's latest postmaster.
#[derive(Debug, Serialize, PartialEq, Eq)]
pub struct Ready {
    cluster: String,
    servers: Vec<ReadyServer>,
    /// Replicas of a MySQL or MariaDB source. Their user can read, but not write.
    postgres: Vec<ReadyServer>,
    witnesses: Vec<ReadyWitness>,
    coordinators: Vec<ReadyCoordinator>,
    /// Where there are several coordinators.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    etcd: Vec<ReadyHttp>,
    timestamps: Vec<ReadyTimestamp>,
    routers: Vec<ReadyRouter>,
}

#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyServer {
    name: String,
    role: &'static str,
    host: String,
    port: u16,
    user: &'static str,
    password: String,
    /// PostgreSQL only.
    #[serde(skip_serializing_if = "Option::is_none")]
    database: Option<&'static str>,
    /// Only if the source is PostgreSQL. Its `postmaster.pid` is never out of date.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_directory: Option<PathBuf>,
    pid: u32,
    agent: ReadyAgent,
}

#[derive(Debug, Clone, Serialize, PartialEq, Eq)]
struct ReadyAgent {
    http: String,
    pid: u32,
    /// Its log folder.
    log: PathBuf,
    /// Its binlog port, beside a MySQL or MariaDB server.
    #[serde(skip_serializing_if = "Option::is_none")]
    binlog: Option<String>,
}

/// A witness is only an agent, so the agent's fields are repeated at its top level.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyWitness {
    name: String,
    #[serde(flatten)]
    flat: ReadyAgent,
    agent: ReadyAgent,
}

#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyCoordinator {
    name: String,
    http: String,
    pid: u32,
    /// The others stand by.
    leads: bool,
}

#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyHttp {
    name: String,
    http: String,
    pid: u32,
}

/// Applications connect there as they would to a server.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyRouter {
    name: String,
    host: String,
    port: u16,
    user: &'static str,
    password: String,
    /// SQL over HTTP.
    http: String,
    /// Health, status and metrics only.
    monitoring: String,
    pid: u32,
}

/// An agent with an active timestamp server.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct ReadyTimestamp {
    name: String,
    addr: String,
    pid: u32,
}

impl Ready {
    /// Describes the cluster in these roles.
    pub fn new(layout: &Layout, roles: &Roles, pid: impl Fn(&str) -> u32) -> Ready {
        let agent = |agent: &Agent| ReadyAgent {
            http: agent.http.to_string(),
            pid: pid(&agent.process),
            log: agent.log_dir(layout),
            binlog: agent.binlog.map(|address| address.to_string()),
        };
        let server = |listen: SocketAddrV4, its: &Agent| ReadyServer {
            name: its.member.clone(),
            role: if its.member == roles.source { "source" } else { "replica" },
            host: listen.ip().to_string(),
            port: listen.port(),
            user: USER,
            password: layout.password.clone(),
            database: layout.flavor.is_none().then_some(DATABASE),
            data_directory: layout.flavor.is_none().then(|| layout.home(&its.member).join("data")),
            pid: pid(&its.member),
            agent: agent(its),
        };
        let servers = layout.servers.iter().map(|one| server(one.listen, &one.agent));
        let postgres = layout.postgres.iter().map(|one| server(one.listen, &one.agent));
        let witnesses = layout.witnesses.iter().map(|witness| ReadyWitness {
            name: witness.process.clone(),
            flat: agent(witness),
            agent: agent(witness),
        });
        let coordinators = layout.coordinators.iter().map(|one| ReadyCoordinator {
            name: one.process.clone(),
            http: one.http.to_string(),
            pid: pid(&one.process),
            leads: one.process == roles.leader,
        });
        let etcd = layout.etcd.iter().map(|node| ReadyHttp {
            name: node.process.clone(),
            http: node.http.to_string(),
            pid: pid(&node.process),
        });
        let runs_timestamp_server = |agent: &&Agent| roles.timestamps.contains(&agent.member);
        let agents = layout.agents().map(|(agent, _)| agent);
        let timestamps = agents.filter(runs_timestamp_server).map(|agent| ReadyTimestamp {
            name: agent.process.clone(),
            addr: agent.listen.to_string(),
            pid: pid(&agent.process),
        });
        let routers = layout.routers.iter().map(|router| ReadyRouter {
            name: router.process.clone(),
            host: router.listen.ip().to_string(),
            port: router.listen.port(),
            user: USER,
            password: layout.password.clone(),
            http: router.http.to_string(),
            monitoring: router.monitoring.to_string(),
            pid: pid(&router.process),
        });
        Ready {
            cluster: layout.name.clone(),
            servers: servers.collect(),
            postgres: postgres.map(|one| ReadyServer { database: Some(DATABASE), ..one }).collect(),
            witnesses: witnesses.collect(),
            coordinators: coordinators.collect(),
            etcd: etcd.collect(),
            timestamps: timestamps.collect(),
            routers: routers.collect(),
        }
    }
}

/// Where one cluster describes itself, if anywhere.
pub struct ReadyFile {
    path: Option<PathBuf>,
    /// With several clusters: this one's index, and their latest descriptions.
    among: Option<(usize, Rc<RefCell<Several>>)>,
}

#[derive(Serialize)]
struct Several {
    clusters: Vec<Option<Ready>>,
}

impl ReadyFile {
    pub fn own(path: Option<&Path>) -> Result<ReadyFile> {
        Ok(ReadyFile { path: path.map(std::path::absolute).transpose()?, among: None })
    }

    /// One for each cluster. The file is written once all are ready.
    pub fn shared(path: Option<&Path>, count: usize) -> Result<Vec<ReadyFile>> {
        let all = Rc::new(RefCell::new(Several { clusters: (0..count).map(|_| None).collect() }));
        let one =
            |index| Ok(ReadyFile { among: Some((index, all.clone())), ..ReadyFile::own(path)? });
        (0..count).map(one).collect()
    }

    pub fn write(&self, ready: Ready) -> Result<()> {
        let Some((index, all)) = &self.among else { return self.replace(&ready) };
        let mut all = all.borrow_mut();
        all.clusters[*index] = Some(ready);
        if all.clusters.iter().all(Option::is_some) { self.replace(&*all) } else { Ok(()) }
    }

    /// Each cluster's coordinator, once there are several and all are ready.
    pub fn coordinators(&self) -> Option<Vec<String>> {
        let all = self.among.as_ref()?.1.borrow();
        all.clusters
            .iter()
            .map(|one| Some(one.as_ref()?.coordinators.first()?.http.clone()))
            .collect()
    }

    pub fn remove(&self) {
        // It is not there yet if the start failed.
        drop(self.path.as_ref().map(std::fs::remove_file));
    }

    /// A reader sees the old text or the new one.
    fn replace(&self, content: &impl Serialize) -> Result<()> {
        let Some(file) = &self.path else { return Ok(()) };
        let shown = file.display();
        let name = file.file_name().with_context(|| format!("{shown} is not a file name"))?;
        let beside = file.with_file_name(format!(".{}.new", name.to_string_lossy()));
        let text = serde_json::to_string_pretty(content).context("cannot encode the ready file")?;
        let mut new = super::folder::private_file(&beside)?;
        new.write_all(text.as_bytes())
            .with_context(|| format!("cannot write {}", beside.display()))?;
        new.write_all(b"\n").with_context(|| format!("cannot write {}", beside.display()))?;
        std::fs::rename(&beside, file).with_context(|| format!("cannot replace {shown}"))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::super::args::Start;
    use super::super::ports::Reserved;
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        start: Start,
    }

    #[test]
    fn the_shape_is_the_promised_one() {
        let line =
            ["x", "--server", "mysql", "--replicas", "1", "--witnesses", "1", "--routers", "1"];
        let start = Line::parse_from(line.into_iter().chain(["--postgres-replicas", "1"])).start;
        let layout =
            Layout::plan(&start, Path::new("/d"), &mut Reserved::default()).expect("ports");
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("ready.json");
        let pid = |name: &str| u32::try_from(name.len()).expect("short");
        for source in ["s1", "s2"] {
            let (timestamps, leader) = (vec!["s2".to_owned()], "coordinator-1".to_owned());
            let roles = Roles { source: source.to_owned(), timestamps, leader };
            ReadyFile::own(Some(&file))
                .expect("a path")
                .write(Ready::new(&layout, &roles, pid))
                .expect("written");
        }
        let text = std::fs::read_to_string(&file).expect("there");
        let value: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(value["servers"][0]["role"], "replica");
        let second = &layout.servers[1];
        let expected = json!({
            "name": "s2", "role": "source", "host": "127.0.0.1", "port": second.listen.port(),
            "user": USER, "password": layout.password, "pid": 2,
            "agent": {
                "http": second.agent.http.to_string(), "pid": 8, "log": "/d/s2-agent/log",
                "binlog": second.agent.binlog.expect("a binlog port").to_string(),
            },
        });
        assert_eq!(value["servers"][1], expected);
        let postgres = &layout.postgres[0];
        let expected = json!([{
            "name": "pg1", "role": "replica", "host": "127.0.0.1", "port": postgres.listen.port(),
            "user": USER, "password": layout.password, "pid": 3, "database": "app",
            "agent": { "http": postgres.agent.http.to_string(), "pid": 9, "log": "/d/pg1-agent/log" },
        }]);
        assert_eq!(value["postgres"], expected);
        assert_eq!(value["witnesses"][0]["name"], "witness-1");
        assert_eq!(value["witnesses"][0]["log"], "/d/witness-1/log");
        assert_eq!(value["witnesses"][0]["agent"]["pid"], 9);
        assert_eq!(value["coordinators"][0]["http"], layout.coordinators[0].http.to_string());
        assert_eq!(value["coordinators"][0]["leads"], true);
        assert!(value.get("etcd").is_none(), "one coordinator needs none");
        let expected =
            json!([{"name": "s2-agent", "addr": second.agent.listen.to_string(), "pid": 8}]);
        assert_eq!(value["timestamps"], expected);
        let router = json!({
            "name": "router-1", "host": "127.0.0.1", "port": layout.routers[0].listen.port(),
            "user": USER, "password": layout.password, "http": layout.routers[0].http.to_string(), "pid": 8,
            "monitoring": layout.routers[0].monitoring.to_string(),
        });
        assert_eq!(value["routers"], json!([router]));
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 1, "nothing left beside");
    }
}
