//! A plain server outside the cluster, which replicates natively by GTID.

use mysql_async::Row;

use super::operator::SOON;
use super::playground::Server;
use super::{Context, Flavor, Playground, Result, ensure, sql, wait};

pub struct NativeReplica {
    pub play: Playground,
    pub server: Server,
    flavor: Flavor,
}

impl NativeReplica {
    /// It has `server_id` 900.
    pub async fn start(flavor: Flavor) -> Result<NativeReplica> {
        NativeReplica::start_with(flavor, &[]).await
    }

    /// `options` are further arguments of the playground.
    pub async fn start_with(flavor: Flavor, options: &[&str]) -> Result<NativeReplica> {
        let alone = ["--bare", "--replicas", "0", "--server-option", "server-id=900"];
        let play = Playground::start_with(flavor, &[&alone, options].concat()).await?;
        let server = Server { name: "the native replica".to_owned(), ..play.source()? };
        Ok(NativeReplica { play, server, flavor })
    }

    pub async fn follow(&self, source: &Server) -> Result<()> {
        let change = change_source(source, self.flavor);
        sql::run(&self.server, &["STOP REPLICA", &change, "START REPLICA"]).await
    }

    pub async fn stop(&self) -> Result<()> {
        sql::run(&self.server, &["STOP REPLICA"]).await
    }

    /// Stops replicating, and takes `gtids` as all that it has.
    pub async fn set_position(&self, gtids: &str) -> Result<()> {
        let (reset, variable) = match self.flavor {
            Flavor::Mariadb => ("RESET MASTER", "gtid_slave_pos"),
            Flavor::Mysql if sql::version(&self.server).await? < (8, 2) => {
                ("RESET MASTER", "gtid_purged")
            }
            Flavor::Mysql => ("RESET BINARY LOGS AND GTIDS", "gtid_purged"),
        };
        let position = format!("SET GLOBAL {variable} = '{gtids}'");
        sql::run(&self.server, &["STOP REPLICA", "RESET REPLICA", reset, &position]).await
    }

    /// The error of a replication thread that has ended. One that keeps reconnecting has not stopped.
    pub async fn error(&self) -> Result<Option<String>> {
        let row: Row =
            sql::rows(&self.server, "SHOW REPLICA STATUS").await?.pop().context("no channel")?;
        let field = |name: String| row.get::<String, _>(name.as_str()).unwrap_or_default();
        let word = if self.flavor == Flavor::Mariadb { "Slave" } else { "Replica" };
        let ended = ["IO", "SQL"]
            .into_iter()
            .filter(|thread| field(format!("{word}_{thread}_Running")) == "No");
        Ok(ended
            .map(|thread| field(format!("Last_{thread}_Error")))
            .find(|error| !error.is_empty()))
    }

    /// Waits until it has stopped with an error.
    pub async fn stopped(&self) -> Result<String> {
        wait::until("the native replica stops", SOON, async || {
            self.error().await?.context("it runs")
        })
        .await
    }

    /// Waits until `query` gives these numbers. Fails if replication stops.
    pub async fn shows(&self, query: &str, wanted: &[u64]) -> Result<()> {
        let error = wait::until("the native replica has the rows", SOON, async || {
            let (found, error) = (sql::rows::<u64>(&self.server, query).await, self.error().await?);
            ensure!(
                error.is_some() || found.as_ref().is_ok_and(|found| found == wanted),
                "{found:?}"
            );
            Ok(error)
        })
        .await?;
        ensure!(error.is_none(), "the native replica has stopped: {error:?}");
        Ok(())
    }
}

/// The statement that makes a server replicate from `source` by GTID.
pub fn change_source(source: &Server, flavor: Flavor) -> String {
    let (statement, word, by_gtid) = match flavor {
        Flavor::Mariadb => ("CHANGE MASTER TO", "MASTER", "MASTER_USE_GTID=slave_pos"),
        Flavor::Mysql => (
            "CHANGE REPLICATION SOURCE TO",
            "SOURCE",
            "SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
        ),
    };
    let Server { host, port, user, password, .. } = source;
    format!(
        "{statement} {word}_HOST='{host}', {word}_PORT={port}, {word}_USER='{user}', \
         {word}_PASSWORD='{password}', {word}_CONNECT_RETRY=1, {by_gtid}"
    )
}
