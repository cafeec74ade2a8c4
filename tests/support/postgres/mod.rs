//! PostgreSQL replicas of a playground, and stand-alone PostgreSQL servers.

mod standalone;

use std::time::Duration;

use serde_json::Value;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

pub use self::standalone::Standalone;
use super::operator::{self, SOON};
use super::{Context, Playground, Result, ensure, http, wait};

/// The environment variable that chooses the PostgreSQL version.
pub const VERSION: &str = "PLIMSOLL_TEST_POSTGRES_VERSION";

/// Who logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// An application: reads every table that the owner creates.
    Reader,
    /// The agent's role: owns the database `app`, and has no other privilege.
    Owner,
    Superuser,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "player",
            Role::Owner => "plimsoll",
            Role::Superuser => "postgres",
        }
    }
}

/// A PostgreSQL replica of a playground. It stays valid across restarts.
#[derive(Clone, Copy)]
pub struct Replica<'a> {
    play: &'a Playground,
    name: &'a str,
}

impl Playground {
    /// The first PostgreSQL replica.
    pub fn pg1(&self) -> Replica<'_> {
        Replica::named(self, "pg1")
    }
}

impl<'a> Replica<'a> {
    pub fn named(play: &'a Playground, name: &'a str) -> Replica<'a> {
        Replica { play, name }
    }

    /// How `role` logs in to the database `app`.
    pub fn config(self, role: Role) -> Result<Config> {
        let server = self.play.postgres(self.name)?;
        let read = |file| std::fs::read_to_string(self.play.dir().join("conf").join(file));
        let password = match role {
            Role::Reader => server.password,
            Role::Owner => read("password")?,
            Role::Superuser => read("postgres-password")?,
        };
        let mut config = Config::new();
        config.host(&server.host).port(server.port).dbname(&server.database);
        config.user(role.name()).password(password);
        Ok(config)
    }

    pub async fn connect(self, role: Role) -> Result<Client> {
        connect(&self.config(role)?).await.with_context(|| self.name.to_owned())
    }

    /// [`rows`], as the reader on a new session.
    pub async fn rows(self, query: &str) -> Result<Vec<String>> {
        rows(&self.connect(Role::Reader).await?, query).await
    }

    /// `host:port` of its agent's HTTP API.
    pub fn agent(self) -> Result<String> {
        Ok(self.play.postgres(self.name)?.agent.http)
    }

    /// Returns when it has applied everything that the source has committed.
    pub async fn caught_up(self) -> Result<()> {
        let token = wait::until("the source gives a token", SOON, async || {
            http::token(&self.play.source()?.agent.http).await
        })
        .await?;
        let applied = wait::until("PostgreSQL catches up", SOON, async || {
            http::applied(&self.agent()?, &token, Duration::from_secs(5)).await
        });
        match applied.await {
            Ok(()) => Ok(()),
            Err(error) => Err(error.context(format!("alarms: {:?}", self.alarms().await))),
        }
    }

    /// Its agent's `/v1/status`.
    pub async fn status(self) -> Result<Value> {
        http::json(&self.agent()?, "/v1/status").await
    }

    /// Its agent's alarms.
    pub async fn alarms(self) -> Result<Vec<Value>> {
        let status = self.status().await?;
        let by_topic = status["alarms"].as_object().context("the status has no alarms")?;
        Ok(by_topic.values().cloned().collect())
    }

    /// Waits for an alarm of its agent that contains `words`, in its code or its text.
    pub async fn alarm(self, words: &str) -> Result<Value> {
        let has = |field: &Value| field.as_str().is_some_and(|text| text.contains(words));
        wait::until(&format!("an alarm with {words:?}"), SOON, async || {
            let all = self.alarms().await?;
            let found = all.iter().find(|alarm| has(&alarm["code"]) || has(&alarm["text"]));
            found.cloned().with_context(|| format!("{all:?}"))
        })
        .await
    }

    /// Appends lines to its agent's configuration, which ends in `[agent.postgres]`, and restarts the agent.
    pub async fn configure(self, lines: &str) -> Result<()> {
        let process = format!("{}-agent", self.name);
        let file = operator::config(self.play, &process);
        std::fs::write(&file, format!("{}{lines}\n", std::fs::read_to_string(&file)?))?;
        self.play.restart(&process).await
    }

    /// Replaces text in its agent's configuration, and restarts the agent.
    pub async fn reconfigure(self, from: &str, to: &str) -> Result<()> {
        let process = format!("{}-agent", self.name);
        operator::edit(self.play, &process, from, to)?;
        self.play.restart(&process).await
    }
}

/// Logs in without TLS.
pub async fn connect(config: &Config) -> Result<Client> {
    let login = tokio::time::timeout(Duration::from_secs(20), config.connect(NoTls)).await;
    let (client, connection) = login.context("log in: no answer")?.context("log in")?;
    // The client reports a lost connection.
    tokio::spawn(connection);
    Ok(client)
}

/// The rows of a query in text format: values joined by `|`, and NULL as `NULL`.
pub async fn rows(client: &Client, query: &str) -> Result<Vec<String>> {
    let messages = client.simple_query(query).await.with_context(|| query.to_owned())?;
    let line = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        let values: Vec<&str> = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
        Some(values.join("|"))
    };
    Ok(messages.iter().filter_map(line).collect())
}

/// Fails unless [`rows`] gives exactly these.
pub async fn expect(client: &Client, query: &str, expected: &[&str]) -> Result<()> {
    let found = rows(client, query).await?;
    ensure!(found == expected, "{query}: {found:?}, expected {expected:?}");
    Ok(())
}
