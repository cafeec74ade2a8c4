//! Where several coordinators keep their store.

use std::path::PathBuf;

use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::RawEtcd;
use super::{Secret, address};

/// An etcd cluster, and its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdConfig {
    /// URL of each node, without a path; at least one.
    pub endpoints: Vec<String>,
    /// Account and password.
    pub login: Option<(String, Secret)>,
    /// The CA that signed etcd's certificates. Default: the public web CAs.
    pub ca: Option<PathBuf>,
    /// A client's certificate chain, and its private key.
    pub own: Option<(PathBuf, PathBuf)>,
}

pub(super) fn validate(raw: RawEtcd, files: &Files) -> Result<EtcdConfig, Fault> {
    if raw.endpoints.is_empty() {
        let problem = Problem::Empty("list the URL of each etcd node");
        return at("coordinator.etcd.endpoints", Err(problem));
    }
    let endpoints = raw.endpoints.into_iter().map(endpoint).collect::<Result<_, _>>();
    let endpoints = at("coordinator.etcd.endpoints", endpoints)?;
    let login = match raw.user {
        None => None,
        Some(user) => {
            let keys = ("password_file", "password_env");
            let password = files.secret(raw.password_file, raw.password_env, keys);
            Some((user, at("coordinator.etcd.password_file", password)?))
        }
    };
    let own = match (raw.cert, raw.key) {
        (Some(cert), Some(key)) => Some((files.path(cert), files.path(key))),
        (None, None) => None,
        _ => {
            let problem = Problem::Empty("cert and key belong together: set both, or neither");
            return at("coordinator.etcd.cert", Err(problem));
        }
    };
    Ok(EtcdConfig { endpoints, login, ca: raw.ca.map(|ca| files.path(ca)), own })
}

fn endpoint(url: String) -> Result<String, Problem> {
    let url = url.strip_suffix('/').unwrap_or(&url);
    let host = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    match host.map(address::check) {
        Some(Ok(())) => Ok(url.to_owned()),
        _ => Err(Problem::Endpoint(url.to_owned())),
    }
}
