//! A running PostgreSQL server on this host, with a superuser's session.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use plimsoll_node::config::{PostgresServerConfig, Secret, ServerConfig};
use plimsoll_postgres::SOCKET_PORT;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::Session;

use super::Options;
pub(crate) use super::login::Login;
use crate::setup::host::address::resolve;
use crate::setup::mysql::accounts::USER;
use crate::setup::server_refused;
use crate::setup::url::AdminUrl;
use crate::terminal::escape::clean;

/// The major versions whose WAL and protocol are known.
pub(crate) const MAJORS: std::ops::RangeInclusive<u32> = 15..=18;

pub(crate) struct LocalServer {
    pub login: Login,
    pub session: Session,
    pub facts: Facts,
    pub state: State,
    /// With the configuration that the agent would get, but without its password.
    pub directory: DataDirectory,
}

impl LocalServer {
    /// Refuses a server that no change of settings makes usable.
    pub async fn log_in(
        url: &AdminUrl,
        password_file: Option<&Path>,
        options: &Options,
    ) -> anyhow::Result<LocalServer> {
        let (login, session) = Box::pin(Login::find(url, password_file)).await?;
        let major =
            session.value("SELECT current_setting('server_version_num')::int/10000").await?;
        if !major.parse::<u32>().is_ok_and(|major| MAJORS.contains(&major)) {
            let (oldest, newest) = MAJORS.into_inner();
            let text =
                format!("PostgreSQL {major} is not supported: use version {oldest} to {newest}");
            return Err(server_refused(clean(&text)).into());
        }
        let (facts, state) = (Facts::read(&session).await?, State::read(&session).await?);
        let bin = session.value("SELECT setting FROM pg_config WHERE name='BINDIR'").await?;
        // The agent's sessions would keep an application's database from being dropped or copied.
        let sql =
            "SELECT EXISTS(SELECT FROM pg_database WHERE datname='postgres' AND datallowconn)";
        let database = if session.holds(sql).await? { "postgres" } else { &url.0.database };
        let port = session.value("SHOW port").await?.parse()?;
        let config = PostgresServerConfig {
            database: database.to_owned(),
            bin_directory: Some(options.bin_directory()?.unwrap_or_else(|| bin.into())),
            ..agent_config(facts.get("data_directory").into(), port)
        };
        let directory = DataDirectory { config, work: PathBuf::new() };
        directory.confirm(&facts.pid_file)?;
        directory.check_programs(facts.system.major).await?;
        Ok(LocalServer { login, session, facts, state, directory })
    }

    /// Refuses a server that an agent uses.
    pub(crate) async fn check_no_member(&self) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT EXISTS(SELECT FROM pg_stat_wal_receiver WHERE sender_host LIKE '/%' AND sender_port={SOCKET_PORT})"
        );
        let text = if self.state.slots > 0 {
            "this server has the replication slots of a Plimsoll cluster's source; name another server, or drop the \
             slots plimsoll and plimsoll_rewind if that cluster is gone"
        } else if self.session.holds(&sql).await? {
            "this server is already a standby in a Plimsoll cluster; name another server"
        } else {
            return Ok(());
        };
        Err(server_refused(text).into())
    }

    /// Refuses a server that was set up for another cluster, whose agent has not run yet.
    pub(crate) async fn check_no_role(&self, role: &str) -> anyhow::Result<()> {
        if !self.session.has_role(role).await? {
            return Ok(());
        }
        let text = format!(
            "this server already has a role {role:?}, so it was set up for another member; name another server, or \
             drop that role if it is not in use"
        );
        Err(server_refused(clean(&text)).into())
    }
}

/// The defaults of `[agent.postgres_server]`.
pub(crate) fn agent_config(data_directory: PathBuf, port: u16) -> PostgresServerConfig {
    PostgresServerConfig {
        connection: ServerConfig {
            host: "127.0.0.1".to_owned(),
            port,
            user: USER.to_owned(),
            password: Secret::new(""),
            ..Default::default()
        },
        database: "postgres".to_owned(),
        data_directory,
        bin_directory: None,
        socket_directory: None,
        start_command: None,
        stop_command: None,
        start_after_crash: true,
        failover_slots: true,
    }
}

/// Whether a server with these `listen_addresses` accepts connections at `ip`.
pub(crate) fn listens(listen_addresses: &str, ip: IpAddr) -> bool {
    listen_addresses.split(',').any(|entry| match entry.trim().trim_matches('"') {
        "" => false,
        "*" => true,
        "0.0.0.0" => ip.is_ipv4(),
        "::" => ip.is_ipv6(),
        host => resolve(host).any(|bound| bound == ip),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_addresses_decides_where_a_server_listens() {
        for (setting, ip, expected) in [
            ("", "127.0.0.1", false),
            ("127.0.0.1", "10.0.0.1", false),
            ("127.0.0.1, 10.0.0.1", "10.0.0.1", true),
            ("::", "10.0.0.1", false),
            ("*", "2001:db8::1", true),
        ] {
            assert_eq!(listens(setting, ip.parse().unwrap()), expected, "{setting} {ip}");
        }
    }
}
