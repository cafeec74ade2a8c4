//! The router's own statements, as text and prepared.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Value};

use super::connect;
use super::reads::tokens::status;
use crate::support::playground::Router;
use crate::support::{Context, Result, ensure, http};

/// `writer` has written something.
pub async fn take_parameters(router: &Router, writer: &mut Conn) -> Result<()> {
    let show = "SHOW PLIMSOLL TIMESTAMP";
    let token: String = writer.exec_first(show, ()).await?.context("no row")?;
    let mut conn = connect(router).await?;
    let set = conn.prep("SET plimsoll_timestamp = ?").await?;
    ensure!(set.num_params() == 1 && token.len() == 28, "{set:?} {token:?}");
    for value in [Value::from(&token), Value::from(""), Value::NULL] {
        conn.exec_drop(&set, (value,)).await?;
    }
    conn.query_drop("SET plimsoll_timestamp = ''").await?;
    let url = format!("http://{}/v1/query", router.http);
    let request = http::client().post(url).header("Plimsoll-Timestamp", "");
    let answer = request.content_type("application/json").send(r#"{"sql": "SELECT 1"}"#)?;
    ensure!(answer.status() == 200, "with an empty header: {answer:?}");
    for bad in [Value::from("a'; DROP TABLE w.t; --"), Value::from(7), Value::from(&token[..27])] {
        let refused = conn.exec_drop(&set, (bad,)).await;
        ensure!(matches!(&refused, Err(Error::Server(e)) if e.code == 1231), "{refused:?}");
    }
    conn.close(set).await?;
    let rows: Vec<(String, String)> = conn.exec("SHOW PLIMSOLL STATUS", ()).await?;
    ensure!(rows.iter().any(|(name, value)| name == "timestamp" && value.len() == 28), "{rows:?}");

    conn.exec_drop("SET time_zone = '+02:00', plimsoll_consistency = ?", ("eventual",)).await?;
    for refused in [
        "SET plimsoll_consistency = 'strong', time_zone = 'nowhere'",
        "SET time_zone = '+03:00', plimsoll_consistency = 'strong', plimsoll_timestamp = 'a'",
    ] {
        ensure!(conn.query_drop(refused).await.is_err(), "{refused}");
    }
    let zone: Option<String> = conn.query_first("SELECT @@time_zone").await?;
    let level = status(&mut conn, "consistency").await?;
    ensure!(zone.as_deref() == Some("+02:00") && level == "eventual", "{zone:?} {level}");
    a_forged_token_does_not_stay(&mut conn, &token).await?;
    Ok(conn.disconnect().await?)
}

/// The next caller of a pooled connection must not wait for it.
async fn a_forged_token_does_not_stay(conn: &mut Conn, token: &str) -> Result<()> {
    let mut body = URL_SAFE_NO_PAD.decode(&token[1..])?[..16].to_vec();
    body[9] += 1;
    body.extend(crc32fast::hash(&[b"a", &body[..]].concat()).to_be_bytes());
    let forged = format!("a{}", URL_SAFE_NO_PAD.encode(body));
    conn.exec_drop("SET plimsoll_timestamp = ?", (&forged,)).await?;
    let refused = conn.query_drop("SELECT /* plimsoll: max_wait=50ms */ 1").await;
    ensure!(matches!(&refused, Err(Error::Server(e)) if e.code == 3024), "{refused:?}");
    conn.exec_drop("SET plimsoll_timestamp = ?", (&forged,)).await?;
    conn.query_drop("SET plimsoll_timestamp = NULL, plimsoll_max_wait = '1m'").await?;
    Ok(conn.query_drop("SELECT 1").await?)
}
