//! The example's service that reads from PostgreSQL, while a table lock keeps that replica behind.

use std::time::Duration;

use super::{start, with_libraries};
use crate::support::environment::cache;
use crate::support::postgres::Role;
use crate::support::{Playground, Result, ensure, http, sql};

/// Needs the table that the example has created.
pub async fn a_read_waits_for_its_token(play: &Playground) -> Result<()> {
    let (source, server) = (play.source()?, play.postgres("pg1")?);
    let mut command = with_libraries(cache()?.join("examples-python/bin/python"))?;
    command.arg("examples/python/reports.py").env("DB_DATABASE", &server.database);
    command.env("DB_HOST", &server.host).env("DB_PORT", server.port.to_string());
    // The playground has one user and password for routers and PostgreSQL.
    let (_service, port) = start(command, &play.router()?).await?;
    let get = |token: Option<String>| {
        tokio::task::spawn_blocking(move || -> Result<(u16, String)> {
            let mut request = http::client().get(format!("http://127.0.0.1:{port}/reports/1000"));
            if let Some(token) = token {
                request = request.header("Plimsoll-Timestamp", token);
            }
            let mut response = request.call()?;
            Ok((response.status().as_u16(), response.body_mut().read_to_string()?))
        })
    };

    let lock = play.pg1().connect(Role::Owner).await?;
    lock.batch_execute("BEGIN; LOCK shop.orders IN SHARE MODE").await?;
    sql::run(&source, &["INSERT INTO shop.orders VALUES (1000, 'rope')"]).await?;
    let token = http::token(&source.agent.http).await?;
    let (status, body) = get(None).await??;
    ensure!(status == 404, "{status}: {body}");
    // The middleware replaces the second with its placeholder.
    let mut reads = [token, "'); SELECT 1".to_owned()].map(|header| get(Some(header)));
    for waiting in &mut reads {
        let early = tokio::time::timeout(Duration::from_millis(200), waiting).await;
        ensure!(early.is_err(), "the read did not wait: {early:?}");
    }
    lock.batch_execute("COMMIT").await?;
    for waiting in reads {
        let (status, body) = waiting.await??;
        ensure!(status == 200 && body.contains("rope"), "{status}: {body}");
    }
    Ok(())
}
