//! A native replica outside the cluster, which follows the current source by GTID.

use mysql_async::Row;

use super::{cluster, writers};
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Context, Family, Playground, Result, bail, ensure, programs, sql, wait};

/// The acceptable states after an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Equal,
    EqualAtNewSource,
    /// Replication has stopped with an error.
    Stopped,
    /// It has an undone transaction, and PLM270 names it.
    Named,
}

pub struct Neighbor {
    play: Playground,
    family: Family,
    pub server: Server,
    /// A new one after each seeding, so that an old alarm excuses nothing.
    server_id: u32,
    source: String,
    /// The source has changed since the last check.
    moved: bool,
}

impl Neighbor {
    pub async fn start(family: Family) -> Result<Neighbor> {
        let play = Playground::start_with(family, &["--bare", "--replicas", "0"]).await?;
        let server = Server { name: "neighbor".to_owned(), ..play.source()? };
        Ok(Neighbor {
            play,
            family,
            server,
            server_id: 90_000,
            source: String::new(),
            moved: false,
        })
    }

    pub async fn end(self) -> Result<()> {
        self.play.end().await
    }

    /// Loads a dump of the source, whose writers must be paused, and replicates from there.
    pub async fn seed(&mut self, source: &Server) -> Result<()> {
        let dump =
            programs::dump(&self.play, self.family, source, &["aging", "--hex-blob"]).await?;
        let gtids = sql::gtids(source, self.family).await?;
        let (reset, position) = match self.family {
            Family::Mariadb => ("RESET MASTER", "gtid_slave_pos"),
            Family::Mysql if sql::version(source).await? < (8, 2) => {
                ("RESET MASTER", "gtid_purged")
            }
            Family::Mysql => ("RESET BINARY LOGS AND GTIDS", "gtid_purged"),
        };
        self.server_id += 1;
        let id = format!("SET GLOBAL server_id = {}", self.server_id);
        let position = format!("SET GLOBAL {position} = '{gtids}'");
        sql::run(&self.server, &["STOP REPLICA", "RESET REPLICA", reset, &id, &position]).await?;
        programs::load(&self.server, &dump).await?;
        self.connect(source).await
    }

    /// Moves to `source`, unless it replicates from there already.
    pub async fn follow(&mut self, source: &Server) -> Result<()> {
        if self.source != source.name {
            self.moved = true;
            self.connect(source).await?;
        }
        Ok(())
    }

    async fn connect(&mut self, source: &Server) -> Result<()> {
        let (statement, word, by_gtid) = match self.family {
            Family::Mariadb => ("CHANGE MASTER TO", "MASTER", "MASTER_USE_GTID=slave_pos"),
            Family::Mysql => (
                "CHANGE REPLICATION SOURCE TO",
                "SOURCE",
                "SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
            ),
        };
        let Server { name, host, port, user, password, .. } = source;
        let change = format!(
            "{statement} {word}_HOST='{host}', {word}_PORT={port}, {word}_USER='{user}', \
             {word}_PASSWORD='{password}', {word}_CONNECT_RETRY=1, {by_gtid}"
        );
        self.source.clone_from(name);
        sql::run(&self.server, &["STOP REPLICA", &change, "START REPLICA"]).await
    }

    /// Waits for an acceptable state. Unless the neighbor is equal, it is then seeded again.
    pub async fn check(&mut self, cluster: &Playground, source: &Server) -> Result<Outcome> {
        let what = "the neighbor is equal, has stopped or is named in an alarm";
        let outcome = wait::until(what, SOON, async || self.outcome(cluster, source).await).await?;
        if matches!(outcome, Outcome::Stopped | Outcome::Named) {
            ensure!(self.moved, "the neighbor is {outcome:?}, although its source has not changed");
            self.seed(source).await?;
        }
        self.moved = false;
        Ok(outcome)
    }

    async fn outcome(&self, cluster: &Playground, source: &Server) -> Result<Outcome> {
        if let Some(error) = self.error().await? {
            println!("  the neighbor has stopped: {error}");
            return Ok(Outcome::Stopped);
        }
        let (wanted, found) =
            (writers::entries(source).await?, writers::entries(&self.server).await?);
        if wanted == found {
            return Ok(if self.moved { Outcome::EqualAtNewSource } else { Outcome::Equal });
        }
        let (missing, extra) = (&wanted - &found, &found - &wanted);
        let (alarms, id) = (&cluster::status(cluster).await?["alarms"], self.server_id);
        let mut undone =
            alarms.as_array().into_iter().flatten().filter(|one| one["code"] == "PLM270");
        if !extra.is_empty()
            && undone.any(|one| one["text"].to_string().contains(&format!("server_id {id}")))
        {
            return Ok(Outcome::Named);
        }
        bail!(
            "server_id {id} lacks the entries {missing:?}, and has the undone {extra:?}; alarms: {alarms}"
        )
    }

    /// The error of a replication thread that has ended. One that keeps reconnecting has not stopped.
    async fn error(&self) -> Result<Option<String>> {
        let row: Row =
            sql::rows(&self.server, "SHOW REPLICA STATUS").await?.pop().context("no channel")?;
        let field = |name: String| row.get::<String, _>(name.as_str()).unwrap_or_default();
        let word = if self.family == Family::Mariadb { "Slave" } else { "Replica" };
        let ended = ["IO", "SQL"]
            .into_iter()
            .filter(|thread| field(format!("{word}_{thread}_Running")) == "No");
        Ok(ended
            .map(|thread| field(format!("Last_{thread}_Error")))
            .find(|error| !error.is_empty()))
    }
}
