//! Set-up beside a source that others administer. It only reads there (I31).

mod second_log;
pub(crate) mod start;
pub(crate) mod state_dir;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use plimsoll_mysql_backend::feed::Question;
use plimsoll_node::config::{Config, Secret, ServerConfig};

use super::host::files::{Layout, cannot};
use super::host::server_certificates::ServerCertificates;
use super::mysql::accounts;
use super::mysql::login::{Admin, any_host};
use super::postgres_replica::database::missing_settings;
use super::server_refused;
use crate::doctor::{Finding, Verdict};
use crate::explain::{Code, Coded};
use crate::server::external::Writes;
use crate::server::{self, Session, Variables, text};
use crate::setup::url::ExternalUrl;
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// The file with the password of the agents' account on MySQL and MariaDB replicas, which is not the source's.
pub(crate) const REPLICA_PASSWORD: &str = "replica-password";

const LOGIN_WITHIN: Duration = Duration::from_secs(30);

/// An external source that can be read.
pub(crate) struct Source {
    /// With the accepted password.
    pub connection: ServerConfig,
    /// `host:port`, or the socket.
    pub address: String,
    /// Such as `MySQL 8.4.2 at db.example:3306`.
    pub description: String,
    /// Missing settings that would keep a PostgreSQL replica from working.
    pub missing_settings: Vec<String>,
    /// Warnings and notes.
    pub findings: Vec<Finding>,
    certificates: ServerCertificates,
}

impl Source {
    /// Logs in, and refuses what would stop the agent.
    pub async fn inspect(
        url: &ExternalUrl,
        password_file: Option<&Path>,
    ) -> anyhow::Result<Source> {
        let database = url.database.clone();
        let login = ServerConfig { external: true, database, ..any_host(&url.server)? };
        let certificates = ServerCertificates::read(&login)?;
        let Admin { mut session, config } = Admin::log_in_at(login, password_file).await?;
        let mut findings = plimsoll_mysql_backend::doctor::examine_external(&mut session).await?;
        findings.retain(|finding| finding.verdict != Verdict::Good);
        let refusals: Vec<&Finding> = findings.iter().filter(|finding| finding.refuses).collect();
        if let Some(first) = refusals.first() {
            let all: Vec<String> = refusals.iter().map(|finding| finding.sentence()).collect();
            return Err(Coded::new(
                first.code.unwrap_or(Code::SETUP_SERVER),
                clean(&all.join(". ")),
            )
            .into());
        }
        if let Some(name) = &url.database {
            check_database(&mut session, name).await?;
        }
        let missing_settings =
            missing_settings(session.flavor(), &Variables::global(&mut session).await?, true);
        let address = match config.socket() {
            Some(socket) => socket.display().to_string(),
            None => plimsoll_node::address::join(&config.host, config.port),
        };
        let description =
            clean(&format!("{} {} at {address}", session.flavor(), session.version()));
        session.close().await;
        Ok(Source {
            connection: config,
            address,
            description,
            missing_settings,
            findings,
            certificates,
        })
    }

    /// A new session there.
    pub async fn session(&self) -> Result<Session, server::Error> {
        Session::open(&self.connection, LOGIN_WITHIN).await
    }

    /// `database.table` for each table, and `database.` for each database.
    pub async fn tables(&self) -> anyhow::Result<Vec<String>> {
        let mut session = self.session().await?;
        let rows = Question::Tables.ask(&mut session).await?;
        session.close().await;
        Ok(rows.iter().map(|row| row.join(".")).collect())
    }

    /// Prints the findings that are at least this serious.
    pub fn warn(&self, least: Verdict) {
        for finding in self.findings.iter().filter(|finding| finding.verdict <= least) {
            let level = if finding.verdict == Verdict::Note { "note" } else { "warning" };
            note(format!("{level}: {}", clean(&finding.sentence())));
        }
    }

    pub(crate) fn write_ca(&self, layout: &Layout) -> anyhow::Result<()> {
        self.certificates.write(layout)
    }
}

/// Why nothing moves away from a server that [`replicates`].
pub(crate) const IS_REPLICA: &str = "the source is a replica, so it may lack its own source's last writes. Stop those, \
    let it catch up, and promote it first";

/// Whether the server is a native replica of another.
pub(crate) async fn replicates(session: &mut Session) -> Result<bool, server::Error> {
    // A channel that has stopped needs a further privilege to be seen.
    Ok(Writes::read(session).await?.is_replica
        || server::native(session).await.is_ok_and(|channels| !channels.is_empty()))
}

async fn check_database(session: &mut Session, name: &str) -> anyhow::Result<()> {
    let exists = session.rows("SHOW DATABASES").await?.iter().any(|row| text(row, 0) == name);
    let why = format!("the server has no database {name:?}; spell it as SHOW DATABASES does");
    anyhow::ensure!(exists, server_refused(why));
    let status = server::binlog_status(session).await?;
    let (only, ignored) = (text(&status, 2), text(&status, 3));
    let lists = |names: &str| names.split(',').any(|listed| listed == name);
    let why =
        format!("the server's binlog filter leaves out the database {name:?}; have it removed");
    let is_logged = if only.is_empty() { !lists(&ignored) } else { lists(&only) };
    anyhow::ensure!(is_logged, Coded::new(Code::SERVER_FILTERS, why));
    Ok(())
}

/// The agent's `server_id` as a reader of the binlog. A server ends a reader's stream when another one has the same ID,
/// and other clusters beside this source may have the same names.
pub(crate) fn server_id(cluster_secret: &str) -> u32 {
    let [a, b, c, d, ..] = super::sha256(format!("server_id {cluster_secret}").as_bytes());
    u32::from_be_bytes([a, b, c, d]) | 1 << 31
}

/// The login that a joining MySQL or MariaDB replica gets instead of the external source's account.
pub(crate) fn replica_login(config: &Config) -> anyhow::Result<ServerConfig> {
    let file = config.path.with_file_name(REPLICA_PASSWORD);
    let password = Secret::from_password_file(&file).with_context(|| cannot("read", &file))?;
    Ok(ServerConfig { user: accounts::USER.to_owned(), password, ..ServerConfig::default() })
}

/// Whether `url` names the server and the account of an existing configuration.
pub(crate) fn is_same_server(url: &ExternalUrl, own: &ServerConfig) -> anyhow::Result<bool> {
    let named = any_host(&url.server)?;
    Ok(own.external
        && (&named.host, named.port, named.socket(), &named.user)
            == (&own.host, own.port, own.socket(), &own.user))
}
