//! SQL sessions and client programs at PostgreSQL servers.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use plimsoll_driver::ready::Postgres;
use tokio::process::Command;
use tokio_postgres::{Client, Config, NoTls};

use crate::cluster::Server;

/// An account at a PostgreSQL server.
#[derive(Debug, Clone)]
pub struct Login {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: String,
}

impl Login {
    /// The account of the ready file, a superuser.
    pub fn of(server: &Server) -> Login {
        let Server { host, port, user, password, database, .. } = server.clone();
        Login { host, port, user, password, database }
    }

    /// Runs a client program such as pgbench on this database, and returns its standard output.
    pub async fn run(&self, program: &Path, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(program);
        command.args(arguments).env_clear().kill_on_drop(true);
        command.env("PGHOST", &self.host).env("PGPORT", self.port.to_string());
        command.env("PGUSER", &self.user).env("PGPASSWORD", &self.password);
        let done = command.env("PGDATABASE", &self.database).output().await;
        let done = done.with_context(|| format!("start {}", program.display()))?;
        let [output, errors] = [&done.stdout, &done.stderr].map(|it| String::from_utf8_lossy(it));
        let (name, status) = (program.display(), done.status);
        ensure!(status.success(), "{name} {arguments:?}: {status}: {output}{errors}");
        Ok(output.into_owned())
    }
}

/// Tries the servers in this order. They must have the same account.
pub fn config(servers: &[Login]) -> Config {
    let mut config = Config::new();
    for server in servers {
        config.host(&server.host).port(server.port).dbname(&server.database);
        config.user(&server.user).password(&server.password);
    }
    config
}

pub async fn open(config: &Config) -> Result<Client> {
    let (client, connection) = config.connect(NoTls).await?;
    // The client reports a lost connection.
    tokio::spawn(connection);
    Ok(client)
}

/// Logs in to a PostgreSQL replica of MySQL as its user, to its database.
pub async fn connect(server: &Postgres) -> Result<Client> {
    let Postgres { host, port, user, password, database, .. } = server.clone();
    let login = open(&config(&[Login { host, port, user, password, database }])).await;
    login.with_context(|| format!("log in at {}", server.name))
}

/// The single `bigint` of a query.
pub async fn number(client: &Client, query: &str) -> Result<u64> {
    let row = client.query_one(query, &[]).await.with_context(|| query.to_owned())?;
    Ok(row.try_get::<_, i64>(0)?.try_into()?)
}
