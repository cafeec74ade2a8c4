//! The chapter on the `Plimsoll-Timestamp` header: a write through one router, a read through another.

use std::time::Duration;

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use plimsoll_driver::ready::Router;
use serde_json::{Value, json};

use super::screen::Screen;
use crate::cluster::Cluster;

const HEADER: &str = "Plimsoll-Timestamp";
const ORDERS: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Reads each write with and without the header, while the replicas lag.
pub async fn show(screen: &mut Screen, cluster: &Cluster) -> Result<()> {
    screen.chapter("The Plimsoll-Timestamp header: write through one router, read through another");
    let routers = cluster.ready()?.routers;
    let [writer, reader] = &routers[..] else { anyhow::bail!("the demo needs two routers") };
    let source = cluster.source()?;
    Cluster::run(&source, "CREATE TABLE demo.orders (id INT PRIMARY KEY)").await?;
    let created = Cluster::token(&source).await?;
    let mut locks = Vec::new();
    for replica in cluster.replicas()? {
        Cluster::applied(&replica, &created, TIMEOUT).await?;
        let mut conn = Cluster::connect(&replica).await?;
        conn.query_drop("LOCK TABLES demo.orders READ").await?;
        locks.push(conn);
    }
    screen.say("a table lock keeps both replicas behind the source");

    let (mut stale_without, mut stale_with) = (0, 0);
    for id in 0..ORDERS {
        let insert = format!("INSERT INTO demo.orders VALUES ({id})");
        let token = query(writer, &insert, None).await?.1.context("the write returned no token")?;
        if id == 0 {
            screen.say(&format!("POST http://{}/v1/query returns {HEADER}: {token}", writer.http));
        }
        let select = format!("SELECT id FROM demo.orders WHERE id = {id}");
        let is_stale = |body: Value| u32::from(body["rows"] != json!([[id]]));
        stale_without += is_stale(query(reader, &select, None).await?.0);
        stale_with += is_stale(query(reader, &select, Some(token)).await?.0);
    }
    screen.say(&format!("without the header, {stale_without} of {ORDERS} reads were stale"));
    let claim = format!("with the header, {stale_with} of {ORDERS} reads were stale");
    screen.check(stale_with == 0, &claim);
    screen.say("clients/ has middleware that passes the header for Python, Node and Rust");

    for lock in locks {
        lock.disconnect().await?;
    }
    let written = Cluster::token(&source).await?;
    for replica in cluster.replicas()? {
        Cluster::applied(&replica, &written, TIMEOUT).await?;
    }
    Ok(())
}

/// Runs SQL over HTTP, and returns the response's body and token.
async fn query(
    router: &Router,
    sql: &str,
    token: Option<String>,
) -> Result<(Value, Option<String>)> {
    let (url, body) = (format!("http://{}/v1/query", router.http), json!({ "sql": sql }));
    let post = move || {
        let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).proxy(None);
        let mut request = config.build().new_agent().post(&url);
        if let Some(token) = token {
            request = request.header(HEADER, token);
        }
        let mut response =
            request.send_json(&body).with_context(|| format!("POST {url}: {body}"))?;
        let token = response.headers().get(HEADER).and_then(|token| token.to_str().ok());
        let token = token.map(str::to_owned);
        Ok((response.body_mut().read_json()?, token))
    };
    tokio::task::spawn_blocking(post).await?
}
