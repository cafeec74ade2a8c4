//! The hint `request_token`, on a router whose default is `strong`.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::pools;
use super::tokens::status;
use crate::servers::router::connect;
use crate::servers::router::header::forged;
use crate::support::operator::SOON;
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, run, sql, wait};

async fn count(conn: &mut Conn, token: &str, own_hint: &str) -> Result<Option<usize>> {
    let own = format!("/* plimsoll: {own_hint} */");
    let read = format!("/* plimsoll: request_token={token} */ SELECT {own} COUNT(*) FROM d.pooled");
    Ok(conn.query_first(read).await?)
}

async fn global_token(conn: &mut Conn) -> Result<String> {
    conn.query_first("SHOW PLIMSOLL GLOBAL TIMESTAMP").await?.context("no token")
}

#[test]
fn an_unusable_token_makes_a_read_strong_and_a_usable_one_needs_no_source() {
    run(Flavor::Mariadb, async |flavor| {
        let options = ["--replicas", "1", "--witnesses", "1", "--routers", "1"];
        let play = Playground::start_with(flavor, &options).await?;
        let (source, router) = (play.source()?, play.router()?);
        sql::run(&source, &["CREATE DATABASE d", pools::TABLE]).await?;
        let old = global_token(&mut connect(&router).await?).await?;
        let (future, foreign, after) = (forged(&old, 8)?, forged(&old, 0)?, format!("after={old}"));
        // A read that waited for its token would outlast the test.
        let strong = [&future, &foreign, "unknown", "none", ""].map(|token| (token, "max_wait=1h"));
        let strong = [&strong[..], &[(&old, "consistency=strong"), (&old, &after)]].concat();
        for (row, (token, own_hint)) in strong.iter().enumerate() {
            let (paused, mut conn) = (pools::pause_replica(&play).await?, connect(&router).await?);
            sql::run(&source, &[&format!("INSERT INTO d.pooled VALUES ({row})")]).await?;
            ensure!(
                count(&mut conn, token, own_hint).await? == Some(row + 1),
                "{token} {own_hint}"
            );
            paused.disconnect().await?;
        }

        let mut conn = connect(&router).await?;
        let token = global_token(&mut conn).await?;
        wait::until("the replica serves", SOON, async || {
            count(&mut conn, &token, "max_wait=1s").await?;
            ensure!(status(&mut conn, "last_statement_at").await? == "s2");
            Ok(())
        })
        .await?;
        play.signal("s1-agent", Signal::Kill).await?;
        // Otherwise the driver asks the source for these.
        let login = crate::servers::router::options(&router)
            .max_allowed_packet(Some(1 << 20))
            .wait_timeout(Some(600));
        let mut conn = Conn::new(login).await?;
        conn.query_drop("SET NAMES utf8mb4").await?;
        ensure!(count(&mut conn, &token, "max_wait=20s").await? == Some(strong.len()));
        let refused = count(&mut conn, "none", "max_wait=50ms").await;
        ensure!(refused.is_err_and(|error| error.to_string().contains("PLM832")), "not strong");
        play.end().await
    });
}
