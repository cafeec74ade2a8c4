//! Authentication for the HTTP API of agents and coordinators.

use std::path::PathBuf;

use super::ca_seeds::CaSeeds;
use super::error::{Fault, Problem, at};
use super::files::{Files, check_length};
use super::raw::RawHttp;
use super::{ClusterConfig, Encryption, Origin, Secret};

/// The credentials that a request needs. If tokens and `client_ca` are both set, it needs both. If neither is set, it
/// needs none: only the playground does that, on loopback.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HttpAccess {
    /// Bearer tokens, in printable ASCII. All are accepted, and the first is sent as a client.
    pub tokens: Vec<Secret>,
    /// Bearer tokens for status and metrics only.
    pub read_tokens: Vec<Secret>,
    /// Sites whose pages may use the API without a bearer token.
    pub trusted_origins: Vec<Origin>,
    /// HTTPS with the operator's own certificate.
    pub tls: Option<HttpTls>,
    /// `tls` overrides it.
    pub own_https: Option<OwnHttps>,
}

/// HTTPS with the cluster's own CA, on the same port as plain HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnHttps {
    pub ca: CaSeeds,
    /// `cluster.encryption`. A port accepts HTTPS even if it is off.
    pub encryption: Encryption,
}

/// PEM files of HTTPS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpTls {
    /// This process's certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA for client certificates. If set, clients must present one.
    pub client_ca: Option<PathBuf>,
    /// The CA with which a client verifies servers. Default: `client_ca`.
    pub ca: Option<PathBuf>,
}

impl HttpAccess {
    /// The scheme of the ports' URLs.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() || self.own_ca().is_some() { "https" } else { "http" }
    }

    /// The cluster's own CA, if clients are to use it.
    pub(crate) fn own_ca(&self) -> Option<&CaSeeds> {
        self.own_https.as_ref().filter(|own| own.encryption != Encryption::Off).map(|own| &own.ca)
    }

    fn is_open(&self) -> bool {
        let mutual = self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        self.tokens.is_empty() && !mutual
    }
}

pub(super) fn validate(
    raw: RawHttp,
    (cluster, encryption): (ClusterConfig, Encryption),
    files: &Files,
) -> Result<HttpAccess, Fault> {
    at("http.coordinators", super::address::check_list(&raw.coordinators))?;
    let tls = raw.tls.map(|tls| HttpTls {
        cert: files.path(tls.cert),
        key: files.path(tls.key),
        client_ca: tls.client_ca.clone().map(|ca| files.path(ca)),
        ca: tls.ca.or(tls.client_ca).map(|ca| files.path(ca)),
    });
    let key = if raw.token_env.is_some() { "http.token_env" } else { "http.token_file" };
    let names = ("token_file", "token_env");
    let tokens = at(key, load_tokens(raw.token_file, raw.token_env, names, files))?;
    let from_env = raw.read_token_env.is_some();
    let key = if from_env { "http.read_token_env" } else { "http.read_token_file" };
    let names = ("read_token_file", "read_token_env");
    let read_tokens = at(key, load_tokens(raw.read_token_file, raw.read_token_env, names, files))?;
    if read_tokens.iter().any(|token| tokens.contains(token)) {
        return at(key, Err(Problem::Twice("the token of token_file or token_env".to_owned())));
    }
    if tokens.is_empty() && !read_tokens.is_empty() {
        let fix = "a read-only token needs a full token too: set token_file or token_env";
        return at("http.token_file", Err(Problem::Empty(fix)));
    }
    let own_https = Some(OwnHttps { ca: CaSeeds::of(&cluster), encryption });
    let trusted_origins = raw.trusted_origins;
    let access = HttpAccess { tokens, read_tokens, trusted_origins, tls, own_https };
    match (access.is_open(), raw.open) {
        (true, false) => at("http", Err(Problem::NoCredential)),
        (false, true) => at("http.open", Err(Problem::OpenWithCredential)),
        _ => Ok(access),
    }
}

fn load_tokens(
    file: Option<PathBuf>,
    env: Option<String>,
    names: (&'static str, &'static str),
    files: &Files,
) -> Result<Vec<Secret>, Problem> {
    if file.is_none() && env.is_none() {
        return Ok(Vec::new());
    }
    // A token cannot contain invisible characters, so removing them changes no valid token.
    let tokens: Vec<Secret> =
        files.secrets(file, env, names)?.iter().map(Secret::cleaned).collect();
    tokens.iter().try_for_each(check_length)?;
    let legal = |token: &Secret| token.reveal().bytes().all(|byte| byte.is_ascii_graphic());
    if tokens.iter().all(legal) { Ok(tokens) } else { Err(Problem::TokenCharacters) }
}

/// A role with an HTTP port needs `[http]`. A port without authentication needs a loopback address.
pub(super) fn required(
    access: Option<HttpAccess>,
    key: &'static str,
    address: &str,
) -> Result<HttpAccess, Fault> {
    let Some(access) = access else { return at("http", Err(Problem::NoCredential)) };
    if access.is_open() && !is_loopback(address) {
        return at(key, Err(Problem::OpenAddress(address.to_owned())));
    }
    Ok(access)
}

fn is_loopback(address: &str) -> bool {
    crate::address::is_loopback(crate::address::host(address))
}
