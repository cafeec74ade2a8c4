//! Reads parts of a configuration file for a subcommand.
//!
//! [`Config::load`](crate::config::Config::load) reads every secret that the file names. An operator's
//! account may be unable to read some of them, and a variable may be set only in the systemd unit, so
//! here each secret is read only when it is asked for.

use std::path::{Path, PathBuf};

use super::{encryption, encryption_markers, parse_raw, validate_cluster};
use crate::config::error::Fault;
use crate::config::files::Files;
use crate::config::raw::{RawCluster, RawConfig, RawMode};
use crate::config::{AgentConfig, ClusterConfig, Error, HttpAccess, Secret, agent, http};
use crate::text_file;

/// A syntactically valid configuration file whose secrets have not been read.
#[derive(Clone)]
pub struct ConfigFile {
    path: PathBuf,
    text: String,
}

/// The addresses in a configuration file, as written.
#[derive(Debug, Clone, Default)]
pub struct Addresses {
    /// `http.coordinators`.
    pub coordinators_http: Vec<String>,
    /// `agent.coordinators` and `router.coordinators`: wire addresses.
    pub coordinators_wire: Vec<String>,
    /// The file's own coordinator.
    pub coordinator: Option<Listeners>,
    /// The file's own agent.
    pub agent: Option<Listeners>,
    /// `router.data_dir`.
    pub router_data_dir: Option<PathBuf>,
}

/// The `listen` and `http` keys of a role.
#[derive(Debug, Clone)]
pub struct Listeners {
    pub listen: String,
    pub http: String,
}

/// The files that `plimsoll rotate` and `plimsoll encrypt` write. A secret from a variable has none.
#[derive(Debug, Clone)]
pub struct SecretFiles {
    pub cluster: Option<PathBuf>,
    pub token: Option<PathBuf>,
    /// Of the account that all agents share.
    pub password: Option<PathBuf>,
    pub encryption_markers: Vec<PathBuf>,
}

/// A part of `[agent]` that has a secret of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentPart {
    ClusterSecret,
    /// `[agent.server]`
    Server,
    /// `[agent.postgres]` and `[agent.postgres_server]`
    Postgres,
    Archive,
}

impl ConfigFile {
    pub fn read(path: &Path) -> Result<ConfigFile, Error> {
        let text = text_file::read(path)
            .map_err(|source| Error::Read { file: path.to_owned(), source })?;
        parse_raw(&text, path)?;
        Ok(ConfigFile { path: path.to_owned(), text })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The TOML, without a byte order mark.
    pub fn text(&self) -> &str {
        self.text.trim_start_matches(text_file::BOM)
    }

    pub fn addresses(&self) -> Result<Addresses, Error> {
        self.validate(|RawConfig { http, agent, coordinator, router, .. }, files| {
            let router_data_dir =
                router.as_ref().and_then(|raw| Some(files.path(raw.data_dir.clone()?)));
            let of_agent = agent.iter().flat_map(|agent| &agent.coordinators);
            let mut coordinators_wire: Vec<String> = of_agent.cloned().collect();
            for address in router.into_iter().flat_map(|router| router.coordinators) {
                if !coordinators_wire.contains(&address) {
                    coordinators_wire.push(address);
                }
            }
            Ok(Addresses {
                coordinators_http: http.map(|http| http.coordinators).unwrap_or_default(),
                coordinators_wire,
                router_data_dir,
                coordinator: coordinator
                    .map(|raw| Listeners { listen: raw.listen, http: raw.http }),
                agent: agent.map(|raw| Listeners { listen: raw.listen, http: raw.http }),
            })
        })
    }

    /// `[cluster]`, with the cluster secret.
    pub fn cluster(&self) -> Result<ClusterConfig, Error> {
        self.validate(|raw, files| validate_cluster(raw.cluster, files))
    }

    /// `[http]`. The token is read only `with_token`.
    pub fn http(&self, with_token: bool) -> Result<HttpAccess, Error> {
        self.validate(|raw, files| {
            let encryption = encryption(&raw, files);
            let RawConfig { cluster, http, .. } = raw;
            let Some(mut raw) = http else { return Ok(HttpAccess::default()) };
            (raw.read_token_file, raw.read_token_env) = (None, None);
            if !with_token {
                (raw.token_file, raw.token_env) = (None, None);
                raw.open = raw.tls.as_ref().is_none_or(|tls| tls.client_ca.is_none());
            }
            // `--ca` can stand in for an unreadable secret.
            let without_secret = without_secret(&cluster);
            let cluster = validate_cluster(cluster, files).unwrap_or(without_secret);
            http::validate(raw, (cluster, encryption), files)
        })
    }

    /// `[agent]`. Its `access`, and the parts that are not in `parts`, are left empty.
    pub fn agent(&self, parts: &[AgentPart]) -> Result<AgentConfig, Error> {
        let agent = self.validate(|raw, files| {
            let encryption = encryption(&raw, files);
            let RawConfig { cluster, agent, .. } = raw;
            let Some(mut raw) = agent else { return Ok(None) };
            let cluster = match parts.contains(&AgentPart::ClusterSecret) {
                true => validate_cluster(cluster, files)?,
                false => without_secret(&cluster),
            };
            // Only the agent opens that port, and may read its key.
            raw.binlog = None;
            if !parts.contains(&AgentPart::Server) {
                raw.server = None;
            }
            if !parts.contains(&AgentPart::Postgres) {
                (raw.postgres, raw.postgres_server) = (None, None);
            }
            if !parts.contains(&AgentPart::Archive) {
                (raw.archive, raw.archive_credentials_file) = (None, None);
            }
            // The validation demands a credential for the HTTP port, which a subcommand never opens.
            let unused = HttpAccess { tokens: vec![Secret::new("")], ..HttpAccess::default() };
            let agent = agent::validate(raw, (cluster, encryption), Some(unused), files)?;
            Ok(Some(AgentConfig { access: HttpAccess::default(), ..agent }))
        })?;
        agent.ok_or_else(|| Error::NoTable { file: self.path.clone(), table: "agent" })
    }

    /// Whether `coordinator.initial_mode` is "observe".
    pub fn starts_observing(&self) -> Result<bool, Error> {
        self.validate(|raw, _| {
            Ok(raw.coordinator.is_some_and(|table| table.initial_mode == RawMode::Observe))
        })
    }

    /// Whether `[router]` has `server_accounts` without `match_client_address`. `None` if there is no router.
    pub fn router_admits_any_address(&self) -> Result<Option<bool>, Error> {
        self.validate(|raw, _| {
            Ok(raw.router.map(|router| router.server_accounts && !router.match_client_address))
        })
    }

    /// `agent.server.option_file`.
    pub fn option_file(&self) -> Result<Option<PathBuf>, Error> {
        self.validate(|raw, files| {
            Ok(raw.agent.and_then(|agent| agent.server?.option_file).map(|path| files.path(path)))
        })
    }

    pub fn secret_files(&self) -> Result<SecretFiles, Error> {
        self.validate(|raw, files| {
            let encryption_markers = encryption_markers(&raw, files);
            let password = raw.agent.and_then(|agent| match agent.postgres_server {
                Some(server) => server.password_file,
                None => agent.server?.password_file,
            });
            let [cluster, token, password] =
                [raw.cluster.secret_file, raw.http.and_then(|http| http.token_file), password]
                    .map(|path| path.map(|path| files.path(path)));
            Ok(SecretFiles { cluster, token, password, encryption_markers })
        })
    }

    /// The file that stands in for `coordinator.managed_etcd`, whether or not it exists. `None` if the text has an
    /// etcd already, or no agent.
    pub fn managed_etcd_marker(&self) -> Option<PathBuf> {
        super::managed_marker::path(&super::parse_text(&self.text, &self.path).ok()?, &self.path)
    }

    fn validate<T>(
        &self,
        part: impl FnOnce(RawConfig, &Files) -> Result<T, Fault>,
    ) -> Result<T, Error> {
        let files = Files { config: &self.path, env: &|name| std::env::var(name).ok() };
        part(parse_raw(&self.text, &self.path)?, &files).map_err(|(key, problem)| Error::Key {
            file: self.path.clone(),
            key,
            problem,
        })
    }
}

fn without_secret(raw: &RawCluster) -> ClusterConfig {
    ClusterConfig { name: raw.name.clone(), secrets: Vec::new(), tls: None }
}
