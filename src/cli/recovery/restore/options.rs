//! The login that `restore` and `backup-position` share.

use std::path::PathBuf;

use plimsoll_node::config::{ServerConfig, TlsMode};

use crate::setup::mysql::login::{self, Admin};
use crate::setup::url::ServerUrl;
use crate::terminal::failure::Usage;

#[derive(Debug, clap::Args)]
pub(super) struct Login {
    /// File with the account's password. Default: $PLIMSOLL_PASSWORD, or a prompt.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and verify the server's certificate against this CA.
    #[arg(long, value_name = "FILE")]
    server_ca: Option<PathBuf>,
}

impl Login {
    /// Tests the login, which may prompt for the password.
    pub async fn log_in(&self, url: &str) -> anyhow::Result<ServerConfig> {
        // Not parsed by clap, whose errors would quote a password in the URL.
        let url = ServerUrl::parse(url).map_err(|why| Usage(format!("--server: {why}")))?;
        let tls = self.server_ca.clone().map_or(url.tls.clone(), |ca| TlsMode::VerifyCa { ca });
        let config = ServerConfig { tls, ..login::any_host(&url)? };
        let Admin { session, config } =
            Admin::log_in_at(config, self.password_file.as_deref()).await?;
        session.close().await;
        Ok(config)
    }
}
