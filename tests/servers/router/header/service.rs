//! The axum service under test. `client.rs` describes its requests.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::{StreamExt, stream};
use mysql_async::prelude::Queryable;
use mysql_async::{Error, OptsBuilder, Pool, PoolConstraints, PoolOpts};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use super::client::{Request, post};
use super::tower::{Connection, HEADER, Options, Output, Timestamp};
use crate::support::{Context, Result, bail};

struct Pools {
    login: OptsBuilder,
    by_name: Mutex<HashMap<usize, Pool>>,
}

/// Serves until the runtime ends. Returns the port.
pub async fn start(login: OptsBuilder) -> Result<u16> {
    // Otherwise the driver asks for them. A session that has read at the source cannot be stale.
    let login = login.max_allowed_packet(Some(1 << 20)).wait_timeout(Some(600));
    let pools = Arc::new(Pools { login, by_name: Mutex::default() });
    let app = axum::Router::new().route("/", axum::routing::post(handle));
    // Reads use POST too.
    let app = app.layer(Options::default().safe_methods([Method::POST])).with_state(pools);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(port)
}

async fn handle(
    State(pools): State<Arc<Pools>>,
    Extension(timestamp): Extension<Timestamp>,
    Json(request): Json<Request>,
) -> Response {
    match Box::pin(respond(&pools, timestamp, request)).await {
        Ok(body) => ([("set-cookie", "own=1")], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")).into_response(),
    }
}

async fn respond(pools: &Pools, timestamp: Timestamp, request: Request) -> Result<Body> {
    let size = PoolConstraints::new(request.size, request.size).context("a pool's size")?;
    let options = pools.login.clone().tcp_port(request.port);
    let options = options.pool_opts(PoolOpts::new().with_constraints(size));
    let pool = pools
        .by_name
        .lock()
        .await
        .entry(request.pool)
        .or_insert_with(|| Pool::new(options))
        .clone();
    let mut connection = Connection::get(&pool, &timestamp).await?;
    let mut parts = request.steps.split(|step| step[0] == "flush");
    let first = run_all(&mut connection, &timestamp, parts.next().unwrap_or_default()).await?;
    let rest = parts.next().unwrap_or_default().to_vec();
    let rest = async move { run_all(&mut connection, &timestamp, &rest).await };
    Ok(Body::from_stream(stream::iter([Ok(first)]).chain(stream::once(rest))))
}

async fn run_all(
    connection: &mut Connection,
    timestamp: &Timestamp,
    steps: &[Value],
) -> Result<String> {
    let mut lines = String::new();
    for step in steps {
        lines += &run(connection, timestamp, step).await?;
        lines.push('\n');
    }
    Ok(lines)
}

async fn run(connection: &mut Connection, timestamp: &Timestamp, step: &Value) -> Result<String> {
    let (kind, text) = (step[0].as_str().unwrap_or_default(), step[1].as_str().unwrap_or_default());
    let output: Result<Output<u64>, Error> = match kind {
        "query" => connection.query(text).await,
        "prepared" => connection.exec(text, (step[2].as_u64(),)).await,
        "stream" => {
            let mut rows = connection.driver().await?.query_iter(text).await?;
            let row = rows.next().await?.context("no row")?;
            rows.drop_result().await?;
            return Ok(mysql_async::from_row::<u64>(row).to_string());
        }
        "begin" | "commit" | "rollback" => {
            connection.query::<u64>(&kind.to_uppercase()).await?;
            return Ok("ok".to_owned());
        }
        "call" => {
            let mut headers = HeaderMap::new();
            timestamp.send(&mut headers);
            let reply = post(text, step[2].clone(), headers).await?;
            timestamp.receive(&reply.headers);
            let token = reply.headers.get(HEADER).context("no token")?.to_str()?;
            return Ok(format!("{} {token}", reply.lines.concat()));
        }
        _ => bail!("the handler fails"),
    };
    Ok(match output {
        Ok(Output { rows, affected_rows, .. }) => {
            rows.first().map_or_else(|| format!("changed {affected_rows}"), u64::to_string)
        }
        Err(Error::Server(error)) => format!("error {}", error.code),
        Err(error) => return Err(error.into()),
    })
}
