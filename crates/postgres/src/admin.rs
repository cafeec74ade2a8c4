//! What `plimsoll init`, `join` and `doctor` read and change at a server.

use std::net::IpAddr;

use plimsoll_node::config::ServerConfig;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;

use super::client::Client;
use super::error::Error;
use super::session::{Session, text};

/// Logs in as an agent does: once for SQL, and once for replication.
pub async fn check_logins(server: &ServerConfig, database: &str) -> Result<(), Error> {
    Session::connect_exactly(server, database).await?;
    Client::connect(server).await?.close().await;
    Ok(())
}

impl Session {
    /// The first column of the last row.
    pub async fn value(&self, sql: &str) -> Result<String, Error> {
        Ok(text(&self.row(sql).await?, 0).to_owned())
    }

    /// The first column of all rows.
    pub async fn column(&self, sql: &str) -> Result<Vec<String>, Error> {
        Ok(self.rows(sql).await?.iter().map(|row| text(row, 0).to_owned()).collect())
    }

    pub async fn has_role(&self, name: &str) -> Result<bool, Error> {
        let name = escape_literal(name);
        self.holds(&format!("SELECT EXISTS(SELECT FROM pg_roles WHERE rolname={name})")).await
    }

    /// Creates the agents' role, or sets its password. The server gets only the hash, so it cannot log the password.
    pub async fn create_agent_role(&self, name: &str, password: &str) -> Result<(), Error> {
        let verb = if self.has_role(name).await? { "ALTER" } else { "CREATE" };
        let (role, hash) =
            (escape_identifier(name), escape_literal(&scram_sha_256(password.as_bytes())));
        let sql = format!(
            "BEGIN; SET LOCAL synchronous_commit=local; \
             {verb} ROLE {role} LOGIN SUPERUSER REPLICATION PASSWORD {hash}; COMMIT"
        );
        self.rows(&sql).await.map(drop).map_err(|error| error.during(format!("create {role}")))
    }

    /// Sets the password of this session's own role.
    pub async fn set_own_password(&self, password: &str) -> Result<(), Error> {
        let hash = escape_literal(&scram_sha_256(password.as_bytes()));
        let done = self.rows(&format!("ALTER ROLE SESSION_USER PASSWORD {hash}")).await;
        done.map(drop).map_err(|error| error.during("change the agents' password"))
    }

    /// Drops this session's own role, which must be a superuser. The session goes on as the bootstrap superuser.
    pub async fn drop_own_role(&self) -> Result<(), Error> {
        let own = escape_identifier(&self.value("SELECT SESSION_USER").await?);
        let other =
            escape_identifier(&self.value("SELECT rolname FROM pg_roles WHERE oid=10").await?);
        let sql = format!(
            "SET SESSION AUTHORIZATION {other}; SET synchronous_commit=local; DROP ROLE {own}"
        );
        self.rows(&sql)
            .await
            .map(drop)
            .map_err(|error| error.during(format!("drop the role {own}")))
    }

    /// The errors that keep the server from loading `pg_hba.conf`.
    pub async fn hba_errors(&self) -> Result<Vec<String>, Error> {
        let sql = "SELECT format('line %s: %s', line_number, error) FROM pg_hba_file_rules \
                   WHERE error IS NOT NULL AND type IS NULL";
        self.column(sql).await
    }

    /// Whether the server has TLS, and `pg_hba.conf` asks some client for it, or admits none by TCP without it.
    /// The rules that admit only `role` do not count.
    pub async fn hba_demands_tls(&self, role: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT current_setting('ssl')::bool AND (count(*) FILTER (WHERE type='hostssl' AND auth_method<>'reject' \
             OR type='hostnossl' AND auth_method='reject') > 0 \
             OR count(*) FILTER (WHERE type IN ('host','hostnossl','hostnogssenc') AND auth_method<>'reject') = 0) \
             FROM pg_hba_file_rules WHERE user_name<>ARRAY[{}]",
            escape_literal(role)
        );
        self.holds(&sql).await
    }

    /// The addresses in those rules of `pg_hba.conf` that admit only `role`.
    pub async fn hba_networks(&self, role: &str) -> Result<Vec<String>, Error> {
        let sql = format!(
            "SELECT DISTINCT address, netmask FROM pg_hba_file_rules WHERE type LIKE 'host%' \
             AND user_name=ARRAY[{}] AND auth_method<>'reject' ORDER BY 1, 2",
            escape_literal(role)
        );
        let network = |row: &Vec<String>| match (text(row, 0), text(row, 1).parse()) {
            (address, Ok(IpAddr::V4(mask))) => format!("{address}/{}", mask.to_bits().count_ones()),
            (address, Ok(IpAddr::V6(mask))) => format!("{address}/{}", mask.to_bits().count_ones()),
            (address, Err(_)) => address.to_owned(),
        };
        Ok(self.rows(&sql).await?.iter().map(network).collect())
    }
}
