//! Clusters whose source is PostgreSQL.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use plimsoll::playground::postgres::Installation;
use serde_json::Value;
use tokio_postgres::{Client, Config};

use super::operator::{self, SOON};
use super::playground::{PLIMSOLL, Server};
use super::postgres::{VERSION, connect, rows};
use super::{Context, Playground, Result, ensure, footprint, http, wait};

/// Makes each named `async fn() -> Result<()>` a test.
macro_rules! on_postgres {
    ($($(#[$marker:ident])? $test:ident),+ $(,)?) => {
        mod postgresql {
            fn run_test<F: Future<Output = anyhow::Result<()>>>(test: impl FnOnce() -> F) {
                crate::support::in_turn("on PostgreSQL", crate::support::TEST_MAX, Box::pin(test()));
            }

            $(crate::support::one_test!(Postgresql $test $($marker)?);)+
        }
    };
}
pub(crate) use on_postgres;

/// Arguments for what `init` and the playground set by default.
pub const START_AFTER_CRASH: [&str; 2] = ["--postgres-agent-option", "start_after_crash = true"];

/// A playground with the servers `s1`, `s2` and so on. `s1` is the first primary.
pub struct Cluster {
    play: Playground,
    installation: Installation,
}

impl Deref for Cluster {
    type Target = Playground;

    fn deref(&self) -> &Playground {
        &self.play
    }
}

impl Cluster {
    /// By default a primary and two standbys, with manual failover. Returns when the cluster is usable.
    pub async fn start(arguments: &[&str]) -> Result<Cluster> {
        Cluster::start_by(Command::new(PLIMSOLL), arguments).await
    }

    /// As [`Cluster::start`], with the environment of `command`.
    pub async fn start_by(mut command: Command, arguments: &[&str]) -> Result<Cluster> {
        command.args(["playground", "--server", "postgresql"]);
        command.args(footprint::POSTGRES.iter().flat_map(|option| ["--postgres-option", option]));
        if !arguments.iter().any(|argument| argument.starts_with("segment =")) {
            command.args(["--agent-option", footprint::SEGMENT]);
        }
        // Most tests decide themselves when a killed server returns.
        if !arguments.contains(&START_AFTER_CRASH[1]) {
            command.args([START_AFTER_CRASH[0], "start_after_crash = false"]);
        }
        if !arguments.contains(&"--promote") {
            command.args(["--promote", "manual"]);
        }
        let given = arguments.iter().skip_while(|one| **one != "--postgres-version").nth(1);
        let version = given.map(|one| (*one).to_owned()).or_else(|| std::env::var(VERSION).ok());
        if let (None, Some(version)) = (given, &version) {
            command.args(["--postgres-version", version]);
        }
        command.args(arguments);
        let installation = Installation::find(version.as_deref())?;
        let spawned = plimsoll_driver::Playground::spawn(Path::new(PLIMSOLL), command)?;
        Ok(Cluster { play: Playground::usable(spawned).await?, installation })
    }

    /// A primary, one standby and `witness-1`.
    pub async fn start_with_witness(arguments: &[&str]) -> Result<Cluster> {
        Cluster::start(&[&["--replicas", "1", "--witnesses", "1"], arguments].concat()).await
    }

    /// Ends the cluster, and checks that nothing of it is left.
    pub async fn end(self) -> Result<()> {
        self.play.end().await
    }

    /// One of PostgreSQL's programs, in the cluster's version.
    pub fn program(&self, name: &str) -> PathBuf {
        self.installation.program(name)
    }

    /// Such as 18.
    pub async fn major(&self) -> Result<u32> {
        let version = self.rows(&self.source()?.name, "SHOW server_version_num").await?;
        Ok(version.concat().parse::<u32>()? / 10_000)
    }

    /// A server's data directory.
    pub fn data(&self, name: &str) -> Result<PathBuf> {
        self.server(name)?.data_directory.context("no data directory")
    }

    /// A superuser's session in the database `app`. Waits until the server accepts it.
    pub async fn connect(&self, name: &str) -> Result<Client> {
        let config = config(&self.server(name)?)?;
        wait::until(&format!("{name} accepts a login"), SOON, async || connect(&config).await).await
    }

    /// A session at the server that takes writes, found as libpq's `target_session_attrs` does. Waits for one.
    pub async fn primary(&self) -> Result<Client> {
        let config: Config = self.ready()?.postgres_url("read-write").parse()?;
        wait::until("a server takes writes", SOON, async || connect(&config).await).await
    }

    /// [`rows`] on a new session.
    pub async fn rows(&self, name: &str, query: &str) -> Result<Vec<String>> {
        rows(&self.connect(name).await?, query).await.with_context(|| name.to_owned())
    }

    /// Waits until the query gives these rows.
    pub async fn shows(&self, name: &str, query: &str, expected: &[&str]) -> Result<()> {
        let config = config(&self.server(name)?)?;
        wait::until(&format!("{name}: {query} gives {expected:?}"), SOON, async || {
            super::postgres::expect(&connect(&config).await?, query, expected).await
        })
        .await
    }

    /// Changes a setting, and waits until the postmaster has passed it on. `value` is as SHOW prints it.
    pub async fn set(&self, name: &str, setting: &str, value: &str) -> Result<()> {
        self.rows(name, &format!("ALTER SYSTEM SET {setting} = '{value}'")).await?;
        self.rows(name, "SELECT pg_reload_conf()").await?;
        self.shows(name, &format!("SHOW {setting}"), &[value]).await
    }

    /// Returns when the standby has replayed everything that the source has acknowledged.
    pub async fn caught_up(&self, name: &str) -> Result<()> {
        let token = wait::until("the source gives a token", SOON, async || {
            http::token(&self.source()?.agent.http).await
        });
        let (token, agent) = (token.await?, self.server(name)?.agent.http);
        wait::until(&format!("{name} catches up"), SOON, async || {
            http::applied(&agent, &token, Duration::from_secs(5)).await
        })
        .await
    }

    /// Waits until a server other than `but` is the protected source, also in the ready file. Returns its name.
    pub async fn protected(&self, but: &str) -> Result<String> {
        let name = operator::protected(self, but).await?;
        wait::until("the ready file names the source", SOON, async || {
            ensure!(self.source()?.name == name, "not {name}");
            Ok(())
        })
        .await?;
        Ok(name)
    }

    /// The alarms of a member's agent.
    pub async fn alarms(&self, name: &str) -> Result<Vec<Value>> {
        let status = http::json(&self.server(name)?.agent.http, "/v1/status").await?;
        Ok(status["alarms"].as_object().context("no alarms")?.values().cloned().collect())
    }

    /// Checks all tables and indexes of all databases. The extension must have come from the primary.
    pub async fn amcheck(&self, name: &str) -> Result<()> {
        let mut command = tokio::process::Command::new(self.program("pg_amcheck"));
        command.args(["--heapallindexed", "--all", "--maintenance-db"]);
        let done = command.arg(self.server(name)?.postgres_url()).output().await?;
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        ensure!(done.status.success() && said.is_empty(), "pg_amcheck on {name}: {said}");
        Ok(())
    }

    /// Installs what [`Cluster::amcheck`] needs, in every database.
    pub async fn install_amcheck(&self) -> Result<()> {
        let source = self.source()?;
        let all = "SELECT datname FROM pg_database WHERE datallowconn";
        for database in self.rows(&source.name, all).await? {
            let client = connect(config(&source)?.dbname(&database)).await?;
            client.batch_execute("CREATE EXTENSION IF NOT EXISTS amcheck").await?;
        }
        Ok(())
    }
}

/// How the superuser `player` logs in to the database `app` of this server.
pub fn config(server: &Server) -> Result<Config> {
    Ok(server.postgres_url().parse()?)
}
