//! Reads and validates a configuration file.

pub(super) mod managed_marker;
pub(super) mod partial;

use std::path::{Path, PathBuf};

use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::{RawCluster, RawConfig};
use super::{
    AgentConfig, ClusterConfig, Config, CoordinatorConfig, ENCRYPTION_MARKER, Encryption, Error,
    RouterConfig, TlsFiles, agent, coordinator, http, router,
};
use crate::text_file::{self, BOM};

impl Config {
    /// Reads and checks the file and the secrets it names.
    pub fn load(path: &Path) -> Result<Config, Error> {
        let text = text_file::read(path)
            .map_err(|source| Error::Read { file: path.to_owned(), source })?;
        Config::parse(&text, path, &|name| std::env::var(name).ok())
    }

    /// [`Config::load`] with the text and the environment given.
    pub fn parse(
        text: &str,
        path: &Path,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Config, Error> {
        validate(parse_raw(text, path)?, &Files { config: path, env })
            .map_err(|(key, problem)| Error::Key { file: path.to_owned(), key, problem })
    }

    pub fn into_agent(self) -> Result<AgentConfig, Error> {
        self.agent.ok_or(Error::NoTable { file: self.path, table: "agent" })
    }

    pub fn into_coordinator(self) -> Result<CoordinatorConfig, Error> {
        self.coordinator.ok_or(Error::NoTable { file: self.path, table: "coordinator" })
    }

    pub fn into_router(self) -> Result<RouterConfig, Error> {
        self.router.ok_or(Error::NoTable { file: self.path, table: "router" })
    }
}

fn parse_raw(text: &str, path: &Path) -> Result<RawConfig, Error> {
    let mut raw = parse_text(text, path)?;
    managed_marker::apply(&mut raw, path);
    Ok(raw)
}

fn parse_text(text: &str, path: &Path) -> Result<RawConfig, Error> {
    let text = text.trim_start_matches(BOM);
    if text.contains('\0') {
        let message = "the file contains NUL bytes, as UTF-16 does; save it as UTF-8".to_owned();
        return Err(Error::Syntax { file: path.to_owned(), line: 1, message });
    }
    toml::from_str(text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let before = text.bytes().take(start).filter(|&byte| byte == b'\n').count();
        let message = error.message().to_owned();
        Error::Syntax { file: path.to_owned(), line: before + 1, message }
    })
}

fn validate(raw: RawConfig, files: &Files) -> Result<Config, Fault> {
    let encryption = encryption(&raw, files);
    let cluster = validate_cluster(raw.cluster, files)?;
    let shared = || (cluster.clone(), encryption);
    let http = raw.http.map(|raw| http::validate(raw, shared(), files)).transpose()?;
    let agent =
        raw.agent.map(|raw| agent::validate(raw, shared(), http.clone(), files)).transpose()?;
    let coordinator = raw
        .coordinator
        .map(|raw| coordinator::validate(raw, shared(), http.clone(), agent.as_ref(), files))
        .transpose()?;
    let mut router =
        raw.router.map(|raw| router::validate(raw, shared(), http.clone(), files)).transpose()?;
    if let Some(router) = &mut router {
        router.member = agent.as_ref().map(|agent| agent.name.clone());
    }
    let own = coordinator.as_ref().filter(|own| own.managed_etcd.is_some());
    if let Some((router, own)) = router.as_mut().zip(own)
        && !router.coordinators.contains(&own.listen)
    {
        // The local coordinator names the leader, even when every listed host is down.
        router.coordinators.push(own.listen.clone());
    }
    let path = files.config.to_owned();
    let config = Config { path, cluster, encryption, http, agent, coordinator, router };
    check_ports(&config)?;
    at("agent.name", check_membership(&config))?;
    Ok(config)
}

/// Where the [`ENCRYPTION_MARKER`] of each role would be.
fn encryption_markers(raw: &RawConfig, files: &Files) -> Vec<PathBuf> {
    let of_agent = raw.agent.iter().map(|agent| &agent.data_dir);
    let all = of_agent.chain(raw.coordinator.iter().flat_map(|table| &table.data_dir));
    let all = all.chain(raw.router.iter().flat_map(|table| &table.data_dir));
    all.map(|directory| files.path(directory.join(ENCRYPTION_MARKER))).collect()
}

fn encryption(raw: &RawConfig, files: &Files) -> Encryption {
    match encryption_markers(raw, files).iter().any(|marker| marker.exists()) {
        true => Encryption::Required,
        false => raw.cluster.encryption,
    }
}

fn validate_cluster(raw: RawCluster, files: &Files) -> Result<ClusterConfig, Fault> {
    let legal = crate::cluster::MemberName::new(raw.name.as_str()).is_ok();
    if !legal {
        return at("cluster.name", Err(Problem::ClusterName(raw.name)));
    }
    let keys = ("secret_file", "secret_env");
    let key = if raw.secret_env.is_some() { "cluster.secret_env" } else { "cluster.secret_file" };
    let secrets = at(key, files.secrets(raw.secret_file, raw.secret_env, keys))?;
    let tls = raw.tls.map(|tls| TlsFiles {
        ca: files.path(tls.ca),
        cert: files.path(tls.cert),
        key: files.path(tls.key),
    });
    Ok(ClusterConfig { name: raw.name, secrets, tls })
}

/// Roles of one file run on one machine: no two may listen on one address.
fn check_ports(config: &Config) -> Result<(), Fault> {
    let mut listeners: Vec<(&'static str, &str)> = Vec::new();
    if let Some(agent) = &config.agent {
        listeners.extend([("agent.listen", &*agent.listen), ("agent.http", &*agent.http)]);
    }
    if let Some(coordinator) = &config.coordinator {
        listeners.push(("coordinator.listen", &coordinator.listen));
        listeners.push(("coordinator.http", &coordinator.http));
        let etcd = coordinator.managed_etcd.iter();
        listeners.extend(etcd.map(|etcd| ("coordinator.managed_etcd", &*etcd.listen)));
    }
    if let Some(router) = &config.router {
        listeners.push(("router.listen", &router.listen));
        listeners.extend(router.also_listen.iter().map(|address| ("router.listen", &**address)));
        listeners.extend(router.query.iter().map(|query| ("router.query.http", &*query.http)));
        listeners.extend(router.http.iter().map(|(address, _)| ("router.http", &**address)));
    }
    for (index, (key, address)) in listeners.iter().enumerate() {
        if let Some((other, _)) = listeners[..index].iter().find(|(_, earlier)| earlier == address)
        {
            let (address, other) = ((*address).to_owned(), (*other).to_owned());
            return at(key, Err(Problem::SameAddress { address, other }));
        }
    }
    Ok(())
}

/// If one file has both `[agent]` and `[coordinator]`, they must agree.
fn check_membership(config: &Config) -> Result<(), Problem> {
    let (Some(agent), Some(coordinator)) = (&config.agent, &config.coordinator) else {
        return Ok(());
    };
    let disagree = |what| Err(Problem::Disagree { name: agent.name.to_string(), what });
    match coordinator.members.iter().find(|member| member.name == agent.name) {
        _ if !coordinator.is_first_host() => Ok(()),
        None if coordinator.join.is_some() => Ok(()),
        None => disagree("is not in coordinator.members"),
        Some(member) if member.witness && agent.server_connection().is_some() => {
            disagree("has an [agent.server] but is listed as a witness")
        }
        // `init` has named the first source, and a cutover may have made that a witness.
        Some(member) if coordinator.join.is_some() && member.name == coordinator.source => Ok(()),
        Some(member) if !member.witness && agent.server_connection().is_none() => {
            disagree("has no [agent.server] but is not listed as a witness")
        }
        Some(_) => Ok(()),
    }
}
