//! Reads and validates a configuration file.

pub(super) mod managed_marker;
pub(super) mod partial;

use std::path::{Path, PathBuf};

use super::error::Problem;
use super::raw::{RawCluster, RawConfig};
use super::{
    AgentConfig, ClusterConfig, Config, CoordinatorConfig, ENCRYPTION_MARKER, Encryption, Error,
    RouterConfig, Secret, TlsFiles, agent, coordinator, http, router,
};
use crate::text_file::{self, BOM};

/// A key and its problem. The caller that knows the file's name adds it.
pub(super) type Fault = (&'static str, Problem);

/// Names the key of a problem.
pub(super) fn at<T>(key: &'static str, result: Result<T, Problem>) -> Result<T, Fault> {
    result.map_err(|problem| (key, problem))
}

/// Guessing 16 random bytes is out of reach; an attacker who sees a handshake can guess off-line.
const SECRET_BYTES_MIN: usize = 16;
/// No password or secret is longer, so a longer file must be the wrong file.
const SECRET_BYTES_MAX: usize = 4096;
/// The old and the new secret, and a third if a rotation starts before the previous one has finished.
const SECRETS_MAX: usize = 3;

/// Where relative paths start, and where secrets come from.
pub(super) struct Files<'a> {
    /// The configuration file.
    pub config: &'a Path,
    env: &'a dyn Fn(&str) -> Option<String>,
}

impl Files<'_> {
    /// `path`, relative to the directory of the configuration file.
    pub fn path(&self, path: PathBuf) -> PathBuf {
        self.config.parent().unwrap_or(Path::new("")).join(path)
    }

    /// The secret in `file` or in the variable `env`; exactly one of them. `keys` are their names.
    pub fn secret(
        &self,
        file: Option<PathBuf>,
        env: Option<String>,
        keys: (&'static str, &'static str),
    ) -> Result<Secret, Problem> {
        let text = match (file, env) {
            (Some(path), None) => read_secret(self.path(path))?,
            (None, Some(name)) => (self.env)(&name).ok_or(Problem::SecretEnv(name))?,
            _ => {
                return Err(Problem::SecretChoice { file: keys.0, env: keys.1 });
            }
        };
        if text.len() > SECRET_BYTES_MAX {
            return Err(Problem::SecretLong(SECRET_BYTES_MAX));
        }
        Ok(Secret::new(text))
    }

    /// As [`Files::secret`], with one secret per line, because a shared secret cannot be changed on all hosts at once.
    /// Returns at least one, each of at least [`SECRET_BYTES_MIN`] bytes.
    pub fn secrets(
        &self,
        file: Option<PathBuf>,
        env: Option<String>,
        keys: (&'static str, &'static str),
    ) -> Result<Vec<Secret>, Problem> {
        let text = self.secret(file, env, keys)?;
        let lines = text.reveal().split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
        // A line that is long enough is a secret, whatever it consists of.
        let blank = |line: &Secret| {
            line.reveal().len() < SECRET_BYTES_MIN && line.cleaned().reveal().is_empty()
        };
        let secrets: Vec<Secret> = lines.map(Secret::new).filter(|line| !blank(line)).collect();
        if secrets.is_empty() {
            return Err(Problem::SecretShort { bytes: 0, least: SECRET_BYTES_MIN });
        }
        secrets.iter().try_for_each(check_length)?;
        if secrets.len() > SECRETS_MAX {
            return Err(Problem::SecretCount { lines: secrets.len(), most: SECRETS_MAX });
        }
        Ok(secrets)
    }
}

pub(super) fn check_length(secret: &Secret) -> Result<(), Problem> {
    match secret.reveal().len() {
        bytes @ ..SECRET_BYTES_MIN => Err(Problem::SecretShort { bytes, least: SECRET_BYTES_MIN }),
        _ => Ok(()),
    }
}

impl ClusterConfig {
    /// The secrets for handshakes: each as written, then without stray invisible characters. So a file
    /// with a BOM matches both a clean copy and an older version that reads the same file.
    pub(crate) fn handshake_secrets(&self) -> Vec<Secret> {
        let mut all = self.secrets.clone();
        for cleaned in self.secrets.iter().map(Secret::cleaned) {
            let known = all.iter().any(|secret| secret.reveal() == cleaned.reveal());
            if check_length(&cleaned).is_ok() && !known {
                all.push(cleaned);
            }
        }
        all
    }
}

/// Without the line end that editors and `echo` add; other white space may be part of it.
pub(super) fn read_secret(path: PathBuf) -> Result<String, Problem> {
    let text = text_file::read(&path).map_err(|error| Problem::SecretFile { path, error })?;
    let line_end = text.strip_suffix("\r\n").or(text.strip_suffix('\n'));
    Ok(line_end.unwrap_or(&text).to_owned())
}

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
