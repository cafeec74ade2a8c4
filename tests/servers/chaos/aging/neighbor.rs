//! A native replica outside the cluster, which follows the current source by GTID.

use super::{cluster, writers};
use crate::support::native_replica::NativeReplica;
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Result, bail, ensure, programs, sql, wait};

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
    pub native: NativeReplica,
    flavor: Flavor,
    /// A new one after each seeding, so that an old alarm excuses nothing.
    server_id: u32,
    source: String,
    /// The source has changed since the last check.
    moved: bool,
}

impl Neighbor {
    pub async fn start(flavor: Flavor) -> Result<Neighbor> {
        Ok(Neighbor {
            native: NativeReplica::start(flavor).await?,
            flavor,
            server_id: 90_000,
            source: String::new(),
            moved: false,
        })
    }

    pub async fn end(self) -> Result<()> {
        self.native.play.end().await
    }

    /// Loads a dump of the source, whose writers must be paused, and replicates from there.
    pub async fn seed(&mut self, source: &Server) -> Result<()> {
        let dump = programs::dump(&self.native.play, self.flavor, source, &["aging", "--hex-blob"])
            .await?;
        self.native.set_position(&sql::gtids(source, self.flavor).await?).await?;
        self.server_id += 1;
        sql::run(&self.native.server, &[&format!("SET GLOBAL server_id = {}", self.server_id)])
            .await?;
        programs::load(&self.native.server, &dump).await?;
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
        self.source.clone_from(&source.name);
        self.native.follow(source).await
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
        if let Some(error) = self.native.error().await? {
            println!("  the neighbor has stopped: {error}");
            return Ok(Outcome::Stopped);
        }
        let (wanted, found) =
            (writers::entries(source).await?, writers::entries(&self.native.server).await?);
        if wanted == found {
            return Ok(if self.moved { Outcome::EqualAtNewSource } else { Outcome::Equal });
        }
        let (missing, extra) = (&wanted - &found, &found - &wanted);
        let (alarms, id) = (&cluster::status(cluster).await?["alarms"], self.server_id);
        let mut undone =
            alarms.as_array().into_iter().flatten().filter(|one| one["code"] == "PLM270");
        // The alarm excuses extra rows, not missing ones.
        if missing.is_empty()
            && undone.any(|one| one["text"].to_string().contains(&format!("server_id {id}")))
        {
            return Ok(Outcome::Named);
        }
        bail!(
            "server_id {id} lacks the entries {missing:?}, and has the undone {extra:?}; alarms: {alarms}"
        )
    }
}
