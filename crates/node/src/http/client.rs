//! The HTTP client of the subcommands.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use serde::Serialize;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use super::error;
use crate::Error;
use crate::cluster_ca::ClusterCa;
use crate::config::{Config, HttpAccess, Secret};
use crate::explain::Code;
use crate::{certificate, text_file};

/// The definitions of many tables are long (`plimsoll verify`); nothing else is.
const ANSWER_MAX: u64 = 256 << 20;

/// What to show to the HTTP ports of the cluster, from files and the environment: never a secret
/// itself. Without any of it: plain HTTP, no token.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Credentials {
    /// File with the HTTP token. Overrides PLIMSOLL_HTTP_TOKEN and PLIMSOLL_HTTP_TOKEN_FILE.
    #[arg(long, value_name = "FILE", help_heading = "Connection options")]
    token_file: Option<PathBuf>,
    /// Configuration file with the addresses, token and certificates that are not given otherwise.
    /// Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE", help_heading = "Connection options")]
    config: Option<PathBuf>,
    /// Use HTTPS, and verify the server's certificate against this CA.
    #[arg(long, value_name = "FILE", help_heading = "Connection options")]
    ca: Option<PathBuf>,
    /// Client certificate, for mutual TLS.
    #[arg(long, value_name = "FILE", requires = "key", help_heading = "Connection options")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = "Connection options")]
    key: Option<PathBuf>,
}

impl Credentials {
    /// The configuration file, if one was given.
    pub fn config(&self) -> Option<&Path> {
        self.config.as_deref()
    }

    /// Whether a flag or the environment gives the token, so that the configuration file need not.
    pub fn has_token(&self) -> bool {
        let variables = ["PLIMSOLL_HTTP_TOKEN", "PLIMSOLL_HTTP_TOKEN_FILE"];
        self.token_file.is_some() || variables.iter().any(|name| std::env::var_os(name).is_some())
    }

    /// The credentials in a configuration file.
    pub fn of(config: &Path) -> Credentials {
        Credentials { config: Some(config.to_owned()), ..Credentials::default() }
    }
}

/// A client of the cluster's HTTP ports.
pub struct Client {
    agent: ureq::Agent,
    token: Option<Secret>,
    scheme: &'static str,
    within: Duration,
}

/// A streamed response body.
pub type Stream = Box<dyn std::io::Read + Send>;

/// Status and body.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub text: String,
}

impl Client {
    /// Reads the credential files. Each request may take `within`, including the time to connect.
    pub fn new(given: &Credentials, within: Duration) -> Result<Client, Error> {
        let config = given.config.as_deref().map(Config::load).transpose()?;
        let access = config.and_then(|config| config.http).unwrap_or_default();
        Client::with_access(given, &access, within)
    }

    /// As [`Client::new`], with `access` in place of the `[http]` table of `--config`.
    pub fn with_access(
        given: &Credentials,
        access: &HttpAccess,
        within: Duration,
    ) -> Result<Client, Error> {
        let token = match environment_token(given)? {
            Some(token) => Some(token),
            None => access.tokens.first().cloned(),
        };
        let tls = tls(given, access)?;
        let builder = ureq::Agent::config_builder()
            .timeout_global(Some(within))
            .proxy(None)
            .http_status_as_error(false);
        let (builder, scheme) = match tls {
            Some(tls) => (builder.tls_config(tls), "https"),
            None => (builder, "http"),
        };
        Ok(Client { agent: crate::dns::http_agent(builder.build()), token, scheme, within })
    }

    /// `GET` of a path at `host:port`.
    ///
    /// # Errors
    /// Fails only if no response arrives. An error status is returned as a response.
    pub fn get(&self, at: &str, path: &str) -> Result<Answer, Error> {
        let url = format!("{}://{at}{path}", self.scheme);
        let mut request = self.agent.get(&url);
        if let Some(bearer) = self.bearer() {
            request = request.header("authorization", bearer);
        }
        answer(&url, request.call())
    }

    /// `GET` of an endless response: returns its status and its streamed body. `begins` is the timeout for the start
    /// of the response. `secret` is a header, for a value that must not be in the URL.
    pub fn stream(
        &self,
        at: &str,
        path: &str,
        secret: Option<(&str, String)>,
        begins: Duration,
    ) -> Result<(u16, Stream), Error> {
        let url = format!("{}://{at}{path}", self.scheme);
        let request = self.agent.get(&url).config().timeout_global(None);
        let request = request.timeout_connect(Some(begins)).timeout_recv_response(Some(begins));
        let mut request = request.build();
        if let Some(bearer) = self.bearer() {
            request = request.header("authorization", bearer);
        }
        if let Some((name, value)) = secret {
            request = request.header(name, value);
        }
        let answer = request.call().map_err(|source| {
            let url = url.clone();
            error::no_answer(&url, source)
        })?;
        Ok((answer.status().as_u16(), Box::new(answer.into_body().into_reader())))
    }

    /// `POST` of a JSON body, or of nothing.
    pub fn post(
        &self,
        at: &str,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Answer, Error> {
        self.post_within(at, path, body, self.within)
    }

    /// The same, with a deadline of its own.
    pub fn post_within(
        &self,
        at: &str,
        path: &str,
        body: Option<&impl Serialize>,
        within: Duration,
    ) -> Result<Answer, Error> {
        let url = format!("{}://{at}{path}", self.scheme);
        let request = self.agent.post(&url);
        let mut request = request.config().timeout_global(Some(within)).build();
        if let Some(bearer) = self.bearer() {
            request = request.header("authorization", bearer);
        }
        match body {
            Some(body) => answer(&url, request.send_json(body)),
            None => answer(&url, request.send_empty()),
        }
    }

    fn bearer(&self) -> Option<String> {
        self.token.as_ref().map(|token| format!("Bearer {}", token.reveal()))
    }
}

fn answer(
    url: &str,
    answer: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Answer, Error> {
    let failed = |source| error::no_answer(url, source);
    let mut answer = answer.map_err(failed)?;
    let body = answer.body_mut().with_config().limit(ANSWER_MAX);
    let text = body.read_to_string().map_err(failed)?;
    Ok(Answer { status: answer.status().as_u16(), text })
}

fn environment_token(given: &Credentials) -> Result<Option<Secret>, Error> {
    if let Some(file) = &given.token_file {
        return read_token(file).map(Some);
    }
    if let Ok(text) = std::env::var("PLIMSOLL_HTTP_TOKEN") {
        let token = first_token(&text).ok_or_else(|| error::token("PLIMSOLL_HTTP_TOKEN"))?;
        return Ok(Some(token));
    }
    let file = std::env::var_os("PLIMSOLL_HTTP_TOKEN_FILE");
    file.map(|file| read_token(Path::new(&file))).transpose()
}

fn read_token(file: &Path) -> Result<Secret, Error> {
    let name = file.display();
    let text = text_file::read(file).map_err(|error| error::token(format!("{name} ({error})")))?;
    first_token(&text).ok_or_else(|| error::token(name))
}

/// The first non-blank line, which is the token that every process accepts during a rotation.
fn first_token(text: &str) -> Option<Secret> {
    let mut lines = text.lines().map(|line| Secret::new(line).cleaned());
    let token = lines.find(|line| !line.reveal().is_empty())?;
    token.reveal().bytes().all(|byte| byte.is_ascii_graphic()).then_some(token)
}

fn tls(given: &Credentials, access: &HttpAccess) -> Result<Option<TlsConfig>, Error> {
    let configured = access.tls.as_ref();
    if given.ca.is_none() && given.cert.is_none() && configured.is_none() {
        let Some(ca) = access.own_ca() else { return Ok(None) };
        return Ok(Some(tls_config(trusting(ClusterCa::derive(ca)?.roots()), None)));
    }
    let ca = given.ca.as_ref().or(configured.and_then(|tls| tls.ca.as_ref()));
    let ca = ca.ok_or_else(error::no_authority)?;
    let own = match (&given.cert, &given.key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        (None, None) => configured
            .filter(|tls| tls.client_ca.is_some())
            .map(|tls| (tls.cert.as_path(), tls.key.as_path())),
        _ => {
            return Err(Error::fatal(
                Code::HTTP_CREDENTIAL,
                "--cert and --key must be given together",
            ));
        }
    };
    client_tls(Some(ca), own).map(Some)
}

/// A client TLS configuration that trusts the CAs in `ca`, or else those that browsers trust, and presents the
/// certificate and key in `own`.
pub fn client_tls(ca: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<TlsConfig, Error> {
    let roots = match ca {
        None => RootCerts::WebPki,
        Some(ca) => trusting(certificate::chain(ca)?.iter()),
    };
    let own = own.map(|(cert, key)| client_certificate(cert, key)).transpose()?;
    Ok(tls_config(roots, own))
}

fn trusting<'a>(roots: impl Iterator<Item = &'a CertificateDer<'static>>) -> RootCerts {
    let roots = roots.map(|der| Certificate::from_der(der).to_owned());
    RootCerts::new_with_certs(&roots.collect::<Vec<_>>())
}

fn tls_config(roots: RootCerts, own: Option<ClientCert>) -> TlsConfig {
    TlsConfig::builder()
        .root_certs(roots)
        .client_cert(own)
        .unversioned_rustls_crypto_provider(crate::crypto::provider())
        .build()
}

fn client_certificate(cert: &Path, key: &Path) -> Result<ClientCert, Error> {
    let chain = certificate::chain(cert)?;
    let chain: Vec<_> = chain.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    let unusable = |problem: &dyn std::fmt::Display| certificate::Error {
        file: key.to_owned(),
        problem: problem.to_string(),
        wanted: "a private key",
    };
    let pem = certificate::read_pem(key).map_err(|error| unusable(&error))?;
    let key = PrivateKey::from_pem(&pem).map_err(|error| unusable(&error))?;
    Ok(ClientCert::new_with_certs(&chain, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_may_have_invisible_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"\xef\xbb\xbfab \r\n\r\n"[..], b"\nab\nnext\n", b"\xff\xfea\0b\0\r\0\n\0"] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_token(file.path()).unwrap().reveal(), "ab", "{bytes:?}");
        }
        std::fs::write(&file, "a b\n").unwrap();
        assert!(read_token(file.path()).unwrap_err().to_string().contains("without spaces"));
    }
}
