//! The certificates of a login at a server, which set-up copies beside the configuration.

use anyhow::Context;
use plimsoll_node::certificate;
use plimsoll_node::config::ServerConfig;

use super::certificates::read_ca;
use super::file_names::{CLIENT, SERVER_CA, trusts_the_system};
use super::files::{Layout, cannot};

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
