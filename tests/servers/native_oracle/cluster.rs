//! The three servers: a source, a replica that Plimsoll applies to, and a native replica.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::snapshot::{self, Observer, Snapshot};
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, ensure, http, operator, sql, wait};

/// A replica that has not caught up by then is stuck.
const CATCH_UP_MAX: Duration = Duration::from_secs(120);
const OUR_AGENT: &str = "s2-agent";
const SERVER_OPTIONS: [&str; 3] =
    ["local_infile=ON", "secure_file_priv=\"\"", "loose-replica_parallel_workers=1"];

/// Why the replicas are not known to be right.
pub enum Problem {
    /// Our replica has stopped or differs, and the native one does not.
    Ours(String),
    /// The native replica has stopped, or differs from the source. It is no oracle from here on.
    Native(String),
    /// Both replicas differ from the source in the same way, so the native one is still an oracle.
    Both(String),
}

pub struct Cluster {
    pub play: Playground,
    flavor: Flavor,
    pub source: Server,
    ours: Server,
    /// At the source, our replica and the native replica.
    observers: [Observer; 3],
    replica_binlog: bool,
}

impl Cluster {
    pub async fn start(flavor: Flavor, catalog: &[&str]) -> Result<Cluster> {
        let options = SERVER_OPTIONS.map(|option| ["--server-option", option]);
        let play = Playground::start_parallel(flavor, options.as_flattened()).await?;
        let (source, ours, native) = (play.source()?, play.server("s2")?, play.server("s3")?);
        let file = play.home().join("password");
        std::fs::write(&file, &source.password)?;
        let account = ["--user", &source.user, "--password-file", &file.to_string_lossy()];
        operator::subcommand(&play, &[&["detach", "--replica", "s3"], &account[..]].concat())
            .await?;
        // The last table of the file is [agent.server].
        let config = operator::config(&play, OUR_AGENT);
        std::fs::write(&config, std::fs::read_to_string(&config)? + "replica_binlog = false\n")?;
        let observers = [
            Observer::open(&source, catalog).await?,
            Observer::open(&ours, catalog).await?,
            Observer::open(&native, catalog).await?,
        ];
        Ok(Cluster { play, flavor, source, ours, observers, replica_binlog: false })
    }

    pub async fn end(self) -> Result<()> {
        self.play.end().await
    }

    /// The file that the source knows as `../rows.txt`.
    pub fn data_file(&self) -> PathBuf {
        self.play.dir().join("rows.txt")
    }

    /// Restarts our replica's agent if the option changes.
    pub async fn set_replica_binlog(&mut self, on: bool) -> Result<()> {
        if on != self.replica_binlog {
            let line = |on: bool| format!("replica_binlog = {on}");
            operator::edit(&self.play, OUR_AGENT, &line(!on), &line(on))?;
            self.play.restart(OUR_AGENT).await?;
            self.replica_binlog = on;
        }
        Ok(())
    }

    /// Runs a statement on each server, without binary logging.
    pub async fn everywhere(&mut self, statement: &str) -> Result<()> {
        for observer in &mut self.observers {
            observer.conn.query_drop(statement).await.with_context(|| statement.to_owned())?;
        }
        Ok(())
    }

    /// Returns when the source has rolled back, and dropped the temporary tables of, a closed session.
    pub async fn session_has_ended(&mut self, id: u32) -> Result<()> {
        let query = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE ID = {id}");
        let conn = &mut self.observers[0].conn;
        wait::until("a closed session ends", CATCH_UP_MAX, async || {
            ensure!(conn.query_first::<u64, _>(&query).await?.is_none(), "it is still there");
            Ok(())
        })
        .await
    }

    /// Drops every database and account that the test has created.
    pub async fn clear(&mut self) -> Result<()> {
        let mut statements = vec!["SET foreign_key_checks = 0".to_owned()];
        statements.extend(self.observers[0].drop_statements(self.flavor).await?);
        sql::run(&self.source, &statements.iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    /// Waits for both replicas, and compares the three servers.
    pub async fn check(&mut self) -> Result<Option<Problem>> {
        if let Some(error) = self.native_error().await? {
            return Ok(Some(Problem::Native(format!("the native replica has stopped: {error}"))));
        }
        if let Some(error) = self.our_error().await? {
            let events = self.events_at(&error).await.unwrap_or_default();
            return Ok(Some(Problem::Ours(format!(
                "our replica does not follow: {error}{events}"
            ))));
        }
        let [source, ours, native] = &mut self.observers;
        let (source, ours, native): (Snapshot, _, _) =
            tokio::try_join!(source.snapshot(), ours.snapshot(), native.snapshot())?;
        if let Some(text) = snapshot::difference(&ours, &native, Some(&source)) {
            let legend = "our replica (+) differs from the native replica (-) and the source";
            return Ok(Some(Problem::Ours(format!("{legend}:{text}"))));
        }
        let legend = "the native replica (+) differs from the source (-)";
        let drift = snapshot::difference(&native, &source, None);
        let alike = snapshot::difference(&ours, &native, None).is_none();
        let problem = if alike { Problem::Both } else { Problem::Native };
        Ok(drift.map(|text| problem(format!("{legend}:{text}"))))
    }

    /// How our replica differs from the source, as a copy of it.
    pub async fn difference_from_source(&mut self) -> Result<Option<String>> {
        let [source, ours, _] = &mut self.observers;
        // Seeding ends all sessions that could hold a lock, and changes the accounts.
        ours.reconnect(&self.ours).await?;
        let (source, ours) = tokio::try_join!(source.snapshot(), ours.snapshot())?;
        let (mut source, mut ours) = (snapshot::as_copied(source), snapshot::as_copied(ours));
        if self.flavor == Flavor::Mariadb {
            let bodies =
                "SELECT CONCAT_WS(' ', db, name, HEX(body)) FROM mysql.event ORDER BY db, name";
            source.insert(bodies.to_owned(), sql::rows(&self.source, bodies).await?);
            ours.insert(bodies.to_owned(), sql::rows(&self.ours, bodies).await?);
        }
        Ok(snapshot::difference(&ours, &source, Some(&source)))
    }

    async fn native_error(&mut self) -> Result<Option<String>> {
        let gtids = sql::gtids(&self.source, self.flavor).await?;
        let has_all = match self.flavor {
            Flavor::Mariadb => format!("SELECT MASTER_GTID_WAIT('{gtids}', 1) = 0"),
            Flavor::Mysql => format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{gtids}', 1) = 0"),
        };
        let (began, conn) = (Instant::now(), &mut self.observers[2].conn);
        while conn.query_first(&has_all).await? != Some(true) {
            let status: Row =
                conn.query_first("SHOW REPLICA STATUS").await?.context("no status")?;
            let field = |name: &str| {
                String::from_utf8_lossy(&status.get::<Vec<u8>, _>(name).unwrap_or_default())
                    .into_owned()
            };
            if field("Last_SQL_Errno") != "0" {
                // MySQL shows the statement only in its error log.
                let log = self.play.words("s3");
                let first = log.lines().find(|line| line.contains("Error_code"));
                return Ok(Some(format!("{}\n{}", field("Last_SQL_Error"), first.unwrap_or(""))));
            }
            ensure!(began.elapsed() < CATCH_UP_MAX, "native replica: {}", field("Last_IO_Error"));
        }
        Ok(None)
    }

    async fn our_error(&self) -> Result<Option<String>> {
        let (began, agent) = (Instant::now(), &self.ours.agent.http);
        let token = http::token(&self.source.agent.http).await?;
        while http::applied(agent, &token, Duration::from_secs(1)).await.is_err() {
            let log = self.play.words(OUR_AGENT);
            if let Some(line) = log.lines().find(|line| line.contains("the applier has stopped")) {
                return Ok(Some(line.to_owned()));
            }
            if began.elapsed() > CATCH_UP_MAX {
                return Ok(Some(http::json(agent, "/v1/status").await?["alarms"].to_string()));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(None)
    }

    /// The binlog events of the transaction that an applier's error names.
    async fn events_at(&mut self, error: &str) -> Option<String> {
        let (file, rest) = error.split_once("source position ")?.1.split_once(':')?;
        let offset = rest.split(|c: char| !c.is_ascii_digit()).next()?;
        let query = format!("SHOW BINLOG EVENTS IN '{file}' FROM {offset} LIMIT 30");
        let events: Vec<(String, u64, String, u64, u64, Vec<u8>)> =
            self.observers[0].conn.query(query).await.ok()?;
        let rest = events.iter().skip(1).take_while(|event| !event.2.starts_with("Gtid"));
        let line = |kind, info| format!("\n  {kind}: {}", String::from_utf8_lossy(info));
        Some(rest.map(|event| line(&event.2, &event.5)).collect())
    }
}
