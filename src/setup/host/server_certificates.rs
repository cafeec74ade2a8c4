//! The certificates of a login at a server, which set-up copies beside the configuration, and the keys that name them.

use anyhow::Context;
use plimsoll_node::certificate;
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_node::server_tls::system_roots;

use super::certificates::read_ca;
use super::config_text::{path, string};
use super::files::{Layout, cannot};

pub(crate) const SERVER_CA: &str = "tls-server-ca.pem";
/// The client certificate, and its key.
pub(super) const CLIENT: &str = "tls-server-client.pem";

/// The files' names and contents.
pub(crate) struct ServerCertificates(Vec<(&'static str, String)>);

impl ServerCertificates {
    pub fn read(login: &ServerConfig) -> anyhow::Result<ServerCertificates> {
        let mut files = Vec::new();
        if let Some(ca) = login.tls.ca().filter(|_| !trusts_the_system(&login.tls)) {
            files.push((SERVER_CA, read_ca(ca).context("the URL's CA")?));
        }
        if let Some(own) = &login.client_certificate {
            certificate::key(&own.key)
                .context("the URL's client key, which must not be encrypted")?;
            let key = certificate::read_pem(&own.key).with_context(|| cannot("read", &own.key))?;
            let chain = read_ca(&own.cert).context("the URL's client certificate")?;
            let key = String::from_utf8_lossy(&key);
            files.push((CLIENT, if own.key == own.cert { key.into_owned() } else { chain + &key }));
        }
        Ok(ServerCertificates(files))
    }

    pub fn write(&self, layout: &Layout) -> anyhow::Result<()> {
        self.0.iter().try_for_each(|(name, text)| layout.write_secret(name, text.trim_end()))
    }
}

/// The system's CAs are not copied, so that their updates count.
pub(super) fn trusts_the_system(mode: &TlsMode) -> bool {
    let is_named = std::env::var_os("SSL_CERT_FILE").is_some();
    !is_named && matches!(mode, TlsMode::VerifyFull { ca } if *ca == system_roots())
}

/// The lines for `login`, with the copies that [`ServerCertificates`] writes.
pub(super) fn copied_keys(login: &ServerConfig) -> String {
    let mut mode = login.tls.clone();
    if !trusts_the_system(&mode)
        && let TlsMode::VerifyCa { ca } | TlsMode::VerifyFull { ca } = &mut mode
    {
        *ca = SERVER_CA.into();
    }
    let more = [
        login.client_certificate.as_ref().map(|_| format!("tls_cert = \"{CLIENT}\"\n")),
        login.requires_channel_binding.then(|| "require_channel_binding = true\n".to_owned()),
        login.startup_options.as_ref().map(|options| format!("options = {}\n", string(options))),
    ];
    mode_keys("tls", &mode) + &more.into_iter().flatten().collect::<String>()
}

/// The lines for `key`, and for the key of its CA.
pub(super) fn mode_keys(key: &str, mode: &TlsMode) -> String {
    let name = match mode {
        TlsMode::Auto => return String::new(),
        TlsMode::Disabled => "disabled",
        TlsMode::Preferred => "preferred",
        TlsMode::Required => "required",
        TlsMode::VerifyCa { .. } => "verify-ca",
        TlsMode::VerifyFull { .. } => "verify-full",
    };
    let ca = mode.ca().filter(|_| !trusts_the_system(mode));
    let ca = ca.map(|ca| format!("{key}_ca = {}\n", path(ca)));
    format!("{key} = \"{name}\"\n{}", ca.unwrap_or_default())
}
