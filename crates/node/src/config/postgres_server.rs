//! `[agent.postgres_server]`: the PostgreSQL server of a member, in a cluster whose source is PostgreSQL.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use super::ServerConfig;
use super::connection::{RawTlsMode, host, non_empty, port, tls_mode, user};
use super::error::{Fault, at};
use super::files::Files;

/// A PostgreSQL server that is the cluster's primary or one of its hot standbys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresServerConfig {
    /// How to reach the server.
    pub connection: ServerConfig,
    /// The database that the agent logs in to.
    pub database: String,
    /// The server's data directory.
    pub data_directory: PathBuf,
    /// Where `pg_ctl` and its siblings are. `None`: they are searched for.
    pub bin_directory: Option<PathBuf>,
    /// Where the agent listens for its standby. `None`: in the agent's `data_dir`.
    pub socket_directory: Option<PathBuf>,
    /// Replaces `pg_ctl start`.
    pub start_command: Option<String>,
    /// Replaces `pg_ctl stop -m fast`.
    pub stop_command: Option<String>,
    /// The agent starts a server whose postmaster has died.
    pub start_after_crash: bool,
    /// Standbys keep copies of the logical slots.
    pub failover_slots: bool,
}

/// The PostgreSQL server next to the agent, in a cluster whose source is PostgreSQL. In place of `[agent.server]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPostgresServer {
    /// Host name or IP address. Clients and the other members use it too. Default: "127.0.0.1".
    #[serde(default = "host")]
    host: String,
    /// TCP port. Default: 5432.
    #[serde(default = "default_port")]
    port: u16,
    /// The agent's role, a superuser. Default: "plimsoll".
    #[serde(default = "user")]
    user: String,
    /// File with the role's password. Set this or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with the role's password.
    password_env: Option<String>,
    /// The database that the agent logs in to. All databases are replicated. Default: "postgres".
    #[serde(default = "default_database")]
    database: String,
    /// "preferred" uses TLS if the server offers it, and "auto" only if that server is also on another host. "required"
    /// insists on TLS. "verify-ca" also checks the certificate chain, and "verify-full" the host name too. Default: "auto".
    #[serde(default)]
    tls: RawTlsMode,
    /// PEM file of the CA, for "verify-ca" and "verify-full". Without it, "verify-full" uses the system's CAs.
    tls_ca: Option<PathBuf>,
    /// The server's data directory (SHOW data_directory). The agent must run as its owner, or as root.
    data_directory: PathBuf,
    /// The directory of pg_ctl, pg_rewind, pg_controldata and pg_basebackup. Default: that of the server's last start,
    /// then Debian's and Red Hat's, then PATH.
    bin_directory: Option<PathBuf>,
    /// The directory of the Unix socket through which the standby gets WAL. The server's system user must be able to
    /// enter it. Default: agent.data_dir.
    socket_directory: Option<PathBuf>,
    /// Shell command that starts the server, such as "sudo systemctl start postgresql@18-main". Default: pg_ctl start.
    start_command: Option<String>,
    /// Shell command that stops the server in fast mode, for a switchover, a rewind or a rebuild. Default: pg_ctl stop.
    stop_command: Option<String>,
    /// Start the server 5 s after its postmaster has died, unless failover is paused. Default: true.
    #[serde(default = "super::connection::yes")]
    start_after_crash: bool,
    /// Keep logical replication slots through a failover (PostgreSQL 16 and later), and drop unused slots that a former
    /// primary has left. Default: true.
    #[serde(default = "super::connection::yes")]
    failover_slots: bool,
}

fn default_port() -> u16 {
    5432
}

fn default_database() -> String {
    "postgres".to_owned()
}

pub(super) fn validate(
    raw: RawPostgresServer,
    files: &Files,
) -> Result<PostgresServerConfig, Fault> {
    at("agent.postgres_server.port", port(raw.port))?;
    let password_file = raw.password_file.clone().map(|path| files.path(path));
    let password =
        files.secret(raw.password_file, raw.password_env, ("password_file", "password_env"));
    let connection = ServerConfig {
        host: at(
            "agent.postgres_server.host",
            non_empty(raw.host, "write the server's name or address"),
        )?,
        port: raw.port,
        user: at("agent.postgres_server.user", non_empty(raw.user, "write the agent's role"))?,
        password: at("agent.postgres_server.password_file", password)?,
        tls: at("agent.postgres_server.tls_ca", tls_mode(raw.tls, raw.tls_ca, files))?,
        ..Default::default()
    }
    .with_password_file(password_file);
    let directory = raw.data_directory.to_string_lossy().into_owned();
    at(
        "agent.postgres_server.data_directory",
        non_empty(directory, "write the result of SHOW data_directory"),
    )?;
    let command = |text: Option<String>| {
        text.map(|text| non_empty(text, "write a command, or remove the key")).transpose()
    };
    Ok(PostgresServerConfig {
        connection,
        database: at(
            "agent.postgres_server.database",
            non_empty(raw.database, "write the database's name"),
        )?,
        data_directory: files.path(raw.data_directory),
        bin_directory: raw.bin_directory.map(|path| files.path(path)),
        socket_directory: raw.socket_directory.map(|path| files.path(path)),
        start_command: at("agent.postgres_server.start_command", command(raw.start_command))?,
        stop_command: at("agent.postgres_server.stop_command", command(raw.stop_command))?,
        start_after_crash: raw.start_after_crash,
        failover_slots: raw.failover_slots,
    })
}
