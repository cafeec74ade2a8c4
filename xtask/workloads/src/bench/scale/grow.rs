//! Makes a cluster larger in one dimension.

use std::ops::Range;

use anyhow::{Context, Result};
use tokio::task::JoinSet;

use super::{Dimension, Rig};
use crate::bench::side::all_caught_up;
use crate::cluster::{Cluster, Server};
use crate::session::Session;

const PER_SCHEMA: u32 = 100;
pub(super) const BULK: &str =
    "CREATE TABLE IF NOT EXISTS bench.bulk (id SERIAL PRIMARY KEY, v TEXT)";

/// Inserts rows of 1 kB that compress by about half, 1,000 at most.
pub(super) fn insert(is_postgres: bool, rows: u32) -> String {
    let value = match is_postgres {
        true => format!("concat({})", ["md5(random()::text)"; 31].join(",")),
        false => "HEX(RANDOM_BYTES(500))".to_owned(),
    };
    let numbers = format!(
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})"
    );
    format!("INSERT INTO bench.bulk (v) {numbers} SELECT {value} FROM n")
}

/// Returns the session, in which a transaction may be open.
pub(super) async fn run_all(server: Server, statements: Vec<String>) -> Result<Session> {
    let mut session = Session::open(&server).await?;
    for statement in statements {
        session.run(&statement).await.context(statement)?;
    }
    Ok(session)
}

/// Returns the session, before its COMMIT.
pub(super) async fn large_transaction(
    source: Server,
    is_postgres: bool,
    megabytes: u32,
) -> Result<Session> {
    let inserts = (0..megabytes).map(|_| insert(is_postgres, 1000));
    run_all(source, [BULK, "BEGIN"].map(String::from).into_iter().chain(inserts).collect()).await
}

impl Rig {
    /// From the size `range.start` to `range.end`. Returns when the replicas have caught up.
    pub(super) async fn grow(&self, range: Range<u32>) -> Result<()> {
        let source = self.cluster.source()?;
        match self.dimension {
            Dimension::Segments => {
                Cluster::run(&source, BULK).await?;
                let is_segment = |file: &std::fs::DirEntry| {
                    file.path().extension().is_some_and(|ending| ending == "seg")
                };
                while std::fs::read_dir(&source.agent.log)?.flatten().filter(is_segment).count()
                    < range.end as usize
                {
                    run_all(source.clone(), vec![insert(self.is_postgres, 100); 10])
                        .await?
                        .close()
                        .await?;
                }
            }
            Dimension::Transaction => {
                large_transaction(source, self.is_postgres, range.end).await?.run("COMMIT").await?
            }
            _ => {
                self.create_everywhere(range.flat_map(|number| self.create(number)).collect())
                    .await?
            }
        }
        all_caught_up(&self.cluster).await
    }

    /// MySQL servers each get the objects directly, as from a backup, which is faster. The source is last, since a
    /// replica that lacks its tables is not promoted.
    async fn create_everywhere(&self, statements: Vec<String>) -> Result<()> {
        let source = self.cluster.source()?;
        all_caught_up(&self.cluster).await?;
        if self.is_postgres {
            let transactions = statements.chunks(PER_SCHEMA as usize).map(|some| some.join(";"));
            return run_all(source, transactions.collect()).await?.close().await;
        }
        let all = [vec!["SET sql_log_bin=0".to_owned()], statements].concat();
        let replicas: JoinSet<_> =
            self.cluster.replicas()?.into_iter().map(|one| run_all(one, all.clone())).collect();
        for session in replicas.join_all().await {
            session?.close().await?;
        }
        run_all(source, all).await?.close().await
    }

    fn create(&self, number: u32) -> Vec<String> {
        let schema = format!("tenant{}", number / PER_SCHEMA);
        let (name, table) = (format!("{schema}.o{number}"), format!("{schema}.base"));
        let object = match (self.dimension, number % 3, self.is_postgres) {
            (Dimension::Tables, ..) => format!("CREATE TABLE {name} (id INT PRIMARY KEY)"),
            (Dimension::Objects, 0, _) => format!("CREATE VIEW {name} AS SELECT id FROM {table}"),
            (Dimension::Objects, 1, false) => format!("CREATE PROCEDURE {name}() SELECT 1"),
            (Dimension::Objects, 1, true) => {
                format!("CREATE PROCEDURE {name}() LANGUAGE sql AS 'SELECT 1'")
            }
            (Dimension::Objects, _, false) => {
                format!("CREATE TRIGGER {name} BEFORE UPDATE ON {table} FOR EACH ROW DO 1")
            }
            (Dimension::Objects, _, true) => format!(
                "CREATE TRIGGER o{number} BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"
            ),
            (Dimension::Accounts, ..) => {
                format!("CREATE USER u{number}; GRANT SELECT ON {table} TO u{number}")
            }
            _ => return Vec::new(),
        };
        let first = [
            format!("CREATE SCHEMA {schema}"),
            format!("CREATE TABLE {table} (id INT PRIMARY KEY)"),
        ];
        first.into_iter().filter(|_| number.is_multiple_of(PER_SCHEMA)).chain([object]).collect()
    }

    /// The idle connections of that dimension, at every server.
    pub(super) async fn connections(&self, count: u32) -> Result<Vec<Session>> {
        let mut open = Vec::new();
        for server in
            self.cluster.servers()?.iter().filter(|_| self.dimension == Dimension::Connections)
        {
            for _ in 0..count {
                open.push(
                    Session::open(server)
                        .await
                        .context("open many connections; is `ulimit -n` high enough?")?,
                );
            }
        }
        Ok(open)
    }
}
