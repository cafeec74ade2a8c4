//! A request that fails, or exceeds a limit, gets an error that names the cause. No server is taken out of use for it.

use mysql_async::prelude::Queryable;
use mysql_common::constants::CapabilityFlags;
use serde_json::json;

use super::raw_client::{Login, Packet, RawClient, Reply};
use super::{account, connect, options};
use crate::support::playground::Router;
use crate::support::{Playground, Result, bail, ensure, http, sql};

/// Leaves a low `max_allowed_packet` on all servers.
pub async fn failures_stay_with_their_request(play: &Playground) -> Result<()> {
    let router = play.router()?;
    multi_statements_are_switched_on(&router).await?;
    prepared_statements_are_bounded(&router).await?;
    let unknown = sql::open(options(&router).db_name(Some("nowhere"))).await;
    ensure!(unknown.is_err_and(|error| format!("{error:#}").contains("1049")), "it logged in");
    let row = json!({ "sql": "SELECT REPEAT('a', 17000000)" });
    let (status, body) = http::post(&router.http, "/v1/query", row).await?;
    ensure!(status == 422 && body.contains("limit of 16 MiB"), "{status}: {body}");
    none_is_avoided(&router).await?;

    for server in play.ready()?.servers {
        sql::run(&server, &["SET GLOBAL max_allowed_packet = 524288"]).await?;
    }
    packets_are_bounded(&router).await?;
    let long = json!({ "sql": "DO ?", "params": ["a".repeat(600_000)] });
    let (status, body) = http::post(&router.http, "/v1/query", long).await?;
    ensure!(status == 400 && body.contains("max_allowed_packet is 524288"), "{status}: {body}");
    none_is_avoided(&router).await
}

async fn none_is_avoided(router: &Router) -> Result<()> {
    let status = http::json(&router.http, "/v1/status").await?.to_string();
    ensure!(status.contains("why_not") && !status.contains("could not be reached"), "{status}");
    Ok(())
}

/// As PHP's `mysqli::multi_query` does. The option is replayed at a replica and at the source.
async fn multi_statements_are_switched_on(router: &Router) -> Result<()> {
    let login = Login::with(CapabilityFlags::CLIENT_MULTI_RESULTS);
    let (mut client, _) = RawClient::connect(&account(router), login).await?;
    let reply = client.ask(&[0x1b, 0, 0], Reply::OnePacket).await?;
    ensure!(matches!(reply[..], [Packet::Eof { .. }]), "{reply:?}");
    for sql in ["SELECT 1; SELECT 2", "DO 1; DO 2", "SELECT 3; SELECT 4"] {
        client.query(sql).await?;
    }
    none_is_avoided(router).await
}

async fn prepared_statements_are_bounded(router: &Router) -> Result<()> {
    let mut conn = connect(router).await?;
    let text = |len: usize| format!("SELECT LENGTH('{}')", "a".repeat(len));
    let len: Option<usize> = conn.exec_first(text(1_100_000), ()).await?;
    ensure!(len == Some(1_100_000), "{len:?}");
    refused(conn.exec_drop(text(17_000_000), ()).await, 1461, "16777216 bytes")?;
    Ok(conn.disconnect().await?)
}

/// The server closes the connection in the middle of a statement: nothing of that becomes another one.
async fn packets_are_bounded(router: &Router) -> Result<()> {
    let mut conn = connect(router).await?;
    for len in [600_000, 9_000_000, 20_000_000] {
        let long = "a".repeat(len);
        for (verb, prepared) in [("SELECT", false), ("DO", false), ("SELECT", true), ("DO", true)] {
            let done = match prepared {
                false => conn.query_drop(format!("{verb} '{long}'")).await,
                true => conn.exec_drop(format!("{verb} ?"), (&long,)).await,
            };
            // The driver sends a parameter over 16 MiB as long data, which has no reply of its own.
            let number = if prepared && len > 1 << 24 { 1243 } else { 1153 };
            refused(done, number, "max_allowed_packet")?;
            let one: Option<u8> = conn.query_first("SELECT 1").await?;
            ensure!(one == Some(1), "{verb} of {len} bytes, prepared {prepared}: {one:?} for 1");
        }
    }
    Ok(conn.disconnect().await?)
}

fn refused(done: mysql_async::Result<()>, number: u16, limit: &str) -> Result<()> {
    match done {
        Err(mysql_async::Error::Server(e)) if e.code == number && e.message.contains(limit) => {
            Ok(())
        }
        other => bail!("expected error {number} with {limit:?}, got {other:?}"),
    }
}
