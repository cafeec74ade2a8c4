//! `postgres`: a PostgreSQL replica's initial copy, catch-up, lag and memory.

mod chameleon;
pub mod copy;
pub mod stream;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use plimsoll_driver::ready::Postgres;

use super::Bench;
use super::report::Report;
use super::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Flavor, get};
use crate::postgres::connect;

const OURS: &str = "ours";
const TENTH: &str = "ours, a tenth of the data";
const REPLICA: &str = "pg1";
pub const AGENT: &str = "pg1-agent";
/// The database of the peers, on the same server as ours.
pub const PEER: &str = "peer";
/// The target "the same memory", with room for the allocator.
const SAME_MEMORY: f64 = 1.1;

/// Measures, with `megabytes` of rows for the copy.
///
/// # Errors
/// A side fails, or its rows differ from the source's.
pub async fn run(bench: Bench, megabytes: u64, report: &mut Report) -> Result<()> {
    // pg_chameleon does not work with MySQL 9.
    let peers = bench.flavor == Flavor::Mariadb;
    let chameleon = peers.then(xtask::servers::tools::pg_chameleon).transpose()?;
    if peers {
        xtask::servers::install_packages(&["pgloader"])?;
    }
    Box::pin(stream::run(bench, chameleon.as_deref(), report)).await?;
    Box::pin(copy::run(bench, megabytes, peers, report)).await
}

/// A source, `pg1`, and a third member from `arguments`, so that COMMITs go on without `pg1`.
pub async fn start(bench: Bench, arguments: &[&str], report: &mut Report) -> Result<Cluster> {
    let mut all = [&bench.server_options()[..], arguments].concat();
    all.extend(["--postgres-replicas", "1", "--promote", "manual"]);
    for setting in ["shared_buffers=512MB", "max_wal_size=4GB", "maintenance_work_mem=256MB"] {
        all.extend(["--postgres-option", setting]);
    }
    let cluster = Cluster::start(bench.flavor, &all).await?;
    let source = Cluster::text(&cluster.source()?, "SELECT VERSION()").await?;
    let client = connect(&cluster.postgres(REPLICA)?).await?;
    let target: String = client.query_one("SHOW server_version", &[]).await?.try_get(0)?;
    report.server_version(format!("{source}, PostgreSQL {target}"));
    Ok(cluster)
}

/// The login of the role that owns `database`. It is no superuser.
pub fn owner(cluster: &Cluster, database: &str) -> Result<Postgres> {
    login(cluster, "plimsoll", "password", database)
}

fn login(cluster: &Cluster, user: &str, password_file: &str, database: &str) -> Result<Postgres> {
    let password = std::fs::read_to_string(cluster.dir().join("conf").join(password_file))?;
    let (user, database) = (user.to_owned(), database.to_owned());
    Ok(Postgres { user, password, database, ..cluster.postgres(REPLICA)? })
}

/// Runs statements as the superuser, then a checkpoint, so that no side pays for another's writes.
pub async fn prepare(cluster: &Cluster, statements: &[String]) -> Result<()> {
    let client = connect(&login(cluster, "postgres", "postgres-password", "postgres")?).await?;
    for statement in statements.iter().map(String::as_str).chain(["CHECKPOINT"]) {
        client.batch_execute(statement).await.with_context(|| statement.to_owned())?;
    }
    Ok(())
}

/// Replaces `database` with an empty one.
pub async fn empty(cluster: &Cluster, database: &str) -> Result<()> {
    let drop = format!("DROP DATABASE IF EXISTS {database} WITH (FORCE)");
    prepare(cluster, &[drop, format!("CREATE DATABASE {database} OWNER plimsoll")]).await
}

/// Returns when `pg1` has applied everything up to `token`.
async fn applied(cluster: &Cluster, token: &str) -> Result<()> {
    let (agent, until) = (cluster.postgres(REPLICA)?.agent, Instant::now() + CATCH_UP_MAX);
    while let Err(error) = get(&agent.http, &format!("/v1/wait?after={token}&timeout=10s")).await {
        let going = plimsoll_driver::exists(agent.pid) && Instant::now() < until;
        ensure!(going, "{REPLICA} does not catch up: {error:#}\n{}", cluster.words(AGENT));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Each table's row count and checksum, in the source. The tables have sysbench's columns.
pub struct Expected(Vec<(String, u64, u64)>);

impl Expected {
    pub async fn read(cluster: &Cluster, tables: impl Iterator<Item = String>) -> Result<Expected> {
        let (mut conn, mut all) = (Cluster::connect(&cluster.source()?).await?, Vec::new());
        for table in tables {
            let hash = "LEFT(SHA2(CONCAT_WS('|', id, k, c, pad), 256), 8)";
            let query = format!(
                "SELECT COUNT(*), SUM(CAST(CONV({hash}, 16, 10) AS UNSIGNED)) FROM {table}"
            );
            let (rows, sum) = conn.query_first(&query).await?.context(query)?;
            all.push((table, rows, sum));
        }
        conn.disconnect().await?;
        Ok(Expected(all))
    }

    /// Of all tables together.
    pub fn rows(&self) -> Result<f64> {
        Ok(u32::try_from(self.0.iter().map(|(_, rows, _)| rows).sum::<u64>())?.into())
    }

    /// Fails unless each table in `target` has the source's rows, its primary key and its secondary index.
    pub async fn check(&self, side: &str, target: &Postgres) -> Result<()> {
        let client = connect(target).await?;
        for (table, rows, sum) in &self.0 {
            let text = "concat_ws('|', id, k, c::text, pad::text)";
            let hash = format!("left(encode(sha256(convert_to({text}, 'UTF8')), 'hex'), 8)");
            let query = format!(
                "SELECT count(*), coalesce(sum(('x' || {hash})::bit(32)::bigint), 0)::bigint, \
                 (SELECT count(*) FROM pg_index WHERE indrelid = '{table}'::regclass) FROM {table}"
            );
            let row =
                client.query_one(&query, &[]).await.with_context(|| format!("{side}: {table}"))?;
            let found: [i64; 3] = [row.try_get(0)?, row.try_get(1)?, row.try_get(2)?];
            let expected = [i64::try_from(*rows)?, i64::try_from(*sum)?, 2];
            ensure!(
                found == expected,
                "{side}: {table} has {found:?} as rows, checksum and indexes; the source has {expected:?}"
            );
        }
        Ok(())
    }
}
