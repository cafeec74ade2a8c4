//! SQL sessions at a playground's PostgreSQL replica.

use anyhow::{Context, Result};
use plimsoll_driver::ready::Postgres;
use tokio_postgres::{Client, Config, NoTls};

/// Logs in as the server's user, to its database.
pub async fn connect(server: &Postgres) -> Result<Client> {
    let mut config = Config::new();
    config.host(&server.host).port(server.port).dbname(&server.database);
    config.user(&server.user).password(&server.password);
    let login = config.connect(NoTls).await;
    let (client, connection) = login.with_context(|| format!("log in at {}", server.name))?;
    // The client reports a lost connection.
    tokio::spawn(connection);
    Ok(client)
}

/// The single `bigint` of a query.
pub async fn number(client: &Client, query: &str) -> Result<u64> {
    let row = client.query_one(query, &[]).await.with_context(|| query.to_owned())?;
    Ok(row.try_get::<_, i64>(0)?.try_into()?)
}
