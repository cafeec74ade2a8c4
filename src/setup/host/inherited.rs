//! The optional settings that a joining host takes over from the coordinator's: TLS, the read-only token and the archive.

use plimsoll_node::config::{Config, Encryption, ServerConfig, TlsMode};
use plimsoll_node::server_tls::system_roots;
use serde::{Deserialize, Serialize};

use super::certificates::{CertificateArgs, Identity, read_ca};
use super::config_text::{Keys, string};
use super::file_names::{
    ARCHIVE_CREDENTIALS, CLIENT_CA, CLUSTER_CA, CLUSTER_FILES, HTTP_CA, HTTP_FILES, READ_TOKEN,
    SERVER_CA, trusts_the_system,
};
use super::files::Layout;
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// What the coordinator sends. It holds no secret. Each CA is PEM text.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClusterSettings {
    #[serde(default)]
    encryption: Encryption,
    cluster_ca: Option<String>,
    https: Option<Https>,
    server_tls: Option<ServerTls>,
    /// Replaces `server_tls`.
    server_tls_without_ca: Option<WithoutCa>,
    /// `agent.archive`.
    archive: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Https {
    ca: Option<String>,
    client_ca: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct ServerTls {
    ca: String,
    checks_name: bool,
}

/// The TLS modes for servers, other than the default, that need no file.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum WithoutCa {
    Disabled,
    Preferred,
    Required,
    SystemRoots,
}

impl WithoutCa {
    fn of(mode: &TlsMode) -> Option<WithoutCa> {
        match mode {
            TlsMode::Disabled => Some(WithoutCa::Disabled),
            TlsMode::Preferred => Some(WithoutCa::Preferred),
            TlsMode::Required => Some(WithoutCa::Required),
            other => trusts_the_system(other).then_some(WithoutCa::SystemRoots),
        }
    }

    fn mode(self) -> TlsMode {
        match self {
            WithoutCa::Disabled => TlsMode::Disabled,
            WithoutCa::Preferred => TlsMode::Preferred,
            WithoutCa::Required => TlsMode::Required,
            WithoutCa::SystemRoots => TlsMode::VerifyFull { ca: system_roots() },
        }
    }
}

impl ClusterSettings {
    /// `server` is the agents' login, unless a witness joins.
    pub fn of(config: &Config, server: Option<&ServerConfig>) -> anyhow::Result<ClusterSettings> {
        let https = match config.http.as_ref().and_then(|http| http.tls.as_ref()) {
            Some(tls) => Some(Https {
                ca: tls.ca.as_deref().map(read_ca).transpose()?,
                client_ca: tls.client_ca.as_deref().map(read_ca).transpose()?,
            }),
            None => None,
        };
        let server_tls_without_ca = server.and_then(|server| WithoutCa::of(&server.tls));
        let server_tls = match server.map(|server| &server.tls) {
            _ if server_tls_without_ca.is_some() => None,
            Some(mode @ (TlsMode::VerifyCa { ca } | TlsMode::VerifyFull { ca })) => {
                let checks_name = matches!(mode, TlsMode::VerifyFull { .. });
                Some(ServerTls { ca: read_ca(ca)?, checks_name })
            }
            _ => None,
        };
        let archive = config.agent.as_ref().and_then(|agent| agent.archive.as_ref());
        Ok(ClusterSettings {
            encryption: config.encryption,
            cluster_ca: config.cluster.tls.as_ref().map(|tls| read_ca(&tls.ca)).transpose()?,
            https,
            server_tls,
            server_tls_without_ca,
            archive: archive.map(|archive| archive.url.clone()),
        })
    }

    pub fn without_archive(self) -> ClusterSettings {
        ClusterSettings { archive: None, ..self }
    }
}

/// The keys and files that these settings need on this host.
#[derive(Default)]
pub(crate) struct Inherited {
    keys: Keys,
    /// Name and content.
    files: Vec<(&'static str, String)>,
    archive: Option<String>,
    pub server_tls: TlsMode,
}

impl Inherited {
    /// Checks this host's certificates, and writes nothing. `host` is its address.
    pub fn new(
        settings: &ClusterSettings,
        own: &CertificateArgs,
        host: &str,
        layout: &Layout,
    ) -> anyhow::Result<Inherited> {
        own.check_needed(settings.cluster_ca.is_some(), settings.https.is_some())?;
        let (keys, archive) = (Keys::new(settings.encryption), settings.archive.clone());
        let mut all = Inherited { keys, archive, ..Inherited::default() };
        if let Some(ca) = &settings.cluster_ca {
            let authority = [("ca", CLUSTER_CA, Some(ca))];
            let line = all.tls(CLUSTER_FILES, &own.for_cluster(ca)?, &authority);
            all.keys.cluster += &line;
        }
        if let Some(Https { ca, client_ca }) = &settings.https {
            let authorities =
                [("ca", HTTP_CA, ca.as_ref()), ("client_ca", CLIENT_CA, client_ca.as_ref())];
            all.keys.http = all.tls(HTTP_FILES, &own.for_https(ca.as_deref(), host)?, &authorities);
        }
        if let Some(mode) = settings.server_tls_without_ca {
            all.server_tls = mode.mode();
        } else if let Some(ServerTls { ca, checks_name }) = &settings.server_tls {
            all.files.push((SERVER_CA, ca.clone()));
            let ca = layout.beside_config(SERVER_CA);
            all.server_tls =
                if *checks_name { TlsMode::VerifyFull { ca } } else { TlsMode::VerifyCa { ca } };
        }
        Ok(all)
    }

    /// The line `tls = { … }`. Each authority has its key, its file's name and its content.
    fn tls(
        &mut self,
        [cert, key]: [&'static str; 2],
        own: &Identity,
        authorities: &[(&str, &'static str, Option<&String>)],
    ) -> String {
        let own = [("cert", cert, Some(&own.cert)), ("key", key, Some(&own.key))];
        let entries = own.iter().chain(authorities);
        let entries = entries.filter_map(|&(key, name, text)| Some(self.file(key, name, text?)));
        format!("tls = {{ {} }}\n", entries.collect::<Vec<_>>().join(", "))
    }

    /// Adds a file, and returns the setting that names it.
    fn file(&mut self, key: &str, name: &'static str, text: &str) -> String {
        self.files.push((name, text.to_owned()));
        format!("{key} = {}", string(name))
    }

    /// Writes the files, with two secrets that may be empty. Returns the configuration's further lines.
    pub fn write(
        mut self,
        layout: &Layout,
        read_token: &str,
        archive_credentials: &str,
    ) -> anyhow::Result<Keys> {
        if !read_token.is_empty() {
            let line = self.file("read_token_file", READ_TOKEN, read_token) + "\n";
            self.keys.http += &line;
        }
        if let Some(url) = self.archive.take() {
            self.keys.agent = format!("archive = {}\n", string(&url));
            if !archive_credentials.is_empty() {
                let key = "archive_credentials_file";
                let line = self.file(key, ARCHIVE_CREDENTIALS, archive_credentials) + "\n";
                self.keys.agent += &line;
            }
            warn_of_archive(&clean(&url), !archive_credentials.is_empty());
        }
        self.files
            .iter()
            .try_for_each(|(name, text)| layout.write_secret(name, text.trim_end()))?;
        Ok(self.keys)
    }
}

fn warn_of_archive(url: &str, has_credentials: bool) {
    if url.starts_with("file:") {
        note(format!(
            "warning: the archive {url} must be the same shared directory here, and the service \
             must be able to write to it"
        ));
    } else if !has_credentials {
        note(format!(
            "warning: the inviting host has no credentials file for the archive {url}; give this \
             host the same environment variables or instance role"
        ));
    }
}
