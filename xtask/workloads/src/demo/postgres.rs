//! The chapters on the PostgreSQL replica: a write to the source, and a read of it in PostgreSQL.

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use tokio_postgres::Client;

use super::screen::{Screen, count, time};
use crate::cluster::{Cluster, Server};
use crate::postgres::{connect, number};

/// Inserts each key at `source`, waits for its token in PostgreSQL, and reads the row there.
pub async fn read_own_writes(
    screen: &mut Screen,
    cluster: &Cluster,
    source: &Server,
    keys: Range<u64>,
) -> Result<()> {
    let client = connect(&cluster.postgres("pg1")?).await?;
    let (mut times, mut seen) = (Vec::new(), 0);
    for id in keys.clone() {
        let insert = format!("INSERT INTO demo.t VALUES ({id}, 'across')");
        Cluster::run(source, &insert).await?;
        let token = Cluster::token(source).await?;
        let began = Instant::now();
        wait_for(&client, &token).await?;
        times.push(began.elapsed());
        let query = format!("SELECT count(*) FROM demo.t WHERE id = {id}");
        seen += number(&client, &query).await?;
        if id == keys.start {
            screen.say(&format!("{}:  {insert}", source.name));
            screen.say(&format!("pg1: CALL plimsoll.wait_for('{token}', '30 s')"));
            screen.say(&format!("pg1: {query}  ->  {seen}"));
        }
    }
    times.sort_unstable();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    screen.say(&format!("waited {} (median), {} (longest)", time(median), time(longest)));
    let writes = keys.end - keys.start;
    let claim = format!("{seen} of {writes} writes to {} were read in PostgreSQL", source.name);
    screen.check(seen == writes, &claim);
    Ok(())
}

/// Compares the table in PostgreSQL with the source's, row by row.
pub async fn compare(screen: &mut Screen, cluster: &Cluster, source: &Server) -> Result<()> {
    const ALL: &str = "SELECT id, note FROM demo.t ORDER BY id";
    let client = connect(&cluster.postgres("pg1")?).await?;
    wait_for(&client, &Cluster::token(source).await?).await?;
    let rows = client.query(ALL, &[]).await?;
    let rows = rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
    let rows: Vec<(i64, String)> = rows.collect::<Result<_>>()?;
    let expected: Vec<(i64, String)> = Cluster::connect(source).await?.query(ALL).await?;
    let claim = format!("PostgreSQL has the same {} rows", count(expected.len().try_into()?));
    screen.check(rows == expected, &claim);
    Ok(())
}

async fn wait_for(client: &Client, token: &str) -> Result<()> {
    let called = client.execute("CALL plimsoll.wait_for($1, '30 s')", &[&token]).await;
    called.map(drop).context("wait for the token in PostgreSQL")
}
