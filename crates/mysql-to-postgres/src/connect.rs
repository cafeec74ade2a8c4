//! Opens a session with known settings, whatever the server, database and role have as defaults.

use std::ops::Deref;
use std::time::Duration;

use plimsoll_node::address;
use plimsoll_node::config::PostgresConfig;
use plimsoll_postgres::login::{OLDEST, log_in};
use tokio_postgres::Client;
use tokio_util::task::AbortOnDropHandle;

use crate::Error;

const CONNECT: Duration = Duration::from_secs(10);

/// A session. Dropping it closes the connection at once.
#[derive(Debug)]
pub struct Session {
    client: Client,
    /// Such as `15.8`.
    pub version: String,
    /// `schema_prefix`.
    pub prefix: String,
    _connection: AbortOnDropHandle<()>,
}

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Session {
    /// Logs in, and checks that the database can be a replica.
    pub async fn connect(config: &PostgresConfig) -> Result<Session, Error> {
        let server = &config.connection;
        let action =
            format!("connect to PostgreSQL at {}", address::join(&server.host, server.port));
        let opened = tokio::time::timeout(CONNECT, Box::pin(Session::open(config))).await;
        let late = |_| Error::Server { text: "timed out".to_owned(), state: String::new() };
        opened.map_err(late).flatten().map_err(|error| error.during(action))
    }

    async fn open(config: &PostgresConfig) -> Result<Session, Error> {
        let (client, connection) = log_in(&config.connection, &config.database, None).await?;
        let version = check(&client, &config.database).await?;
        Ok(Session {
            client,
            version,
            prefix: config.schema_prefix.clone(),
            _connection: connection,
        })
    }

    /// Makes a constant statement use this member's own schema, in place of `plimsoll`.
    pub(crate) fn own(&self, sql: &str) -> String {
        let prefix = &self.prefix;
        sql.replace("plimsoll.", &format!("{prefix}plimsoll."))
            .replace("\"plimsoll\"", &format!("{prefix}plimsoll"))
    }

    /// This member's key for an advisory lock. Without a prefix it is `name` in ASCII.
    pub(crate) fn lock_key(&self, name: [u8; 8]) -> i64 {
        i64::from_be_bytes(name) ^ i64::from(crc32fast::hash(self.prefix.as_bytes()))
    }
}

/// Returns the server's version.
async fn check(client: &Client, database: &str) -> Result<String, Error> {
    let facts = "SELECT current_setting('server_version_num')::int, split_part(current_setting('server_version'),' ',1), \
                 current_setting('server_encoding'), pg_is_in_recovery()";
    let row = client.query_one(facts, &[]).await?;
    let (version, encoding): (String, String) = (row.try_get(1)?, row.try_get(2)?);
    let why = if row.try_get::<_, i32>(0)? < OLDEST {
        format!("PostgreSQL {version} is too old: use version 15 or later")
    } else if encoding != "UTF8" {
        format!(
            "database {database} has the encoding {encoding}: create it with ENCODING 'UTF8' TEMPLATE template0"
        )
    } else if row.try_get(3)? {
        "this PostgreSQL server is a standby: connect to its primary".to_owned()
    } else {
        return Ok(version);
    };
    Err(Error::Refused(why))
}
