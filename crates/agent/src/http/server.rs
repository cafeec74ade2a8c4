//! Binds the HTTP port, and lists its routes.

use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use plimsoll_node::explain::Code;
use plimsoll_node::http::{BoundedListener, Door};
use plimsoll_node::wire;
use tokio_util::sync::CancellationToken;

use super::response::refuse;
use super::{
    adopt, applier, eligibility, feed, metrics, native, postgres, rejoin, rewind, seed, status,
    throttle, token, verify,
};
use crate::parts::Parts;

/// No wait is finished at the stop: whoever waits asks again.
const LAST_ANSWERS: Duration = Duration::ZERO;

/// Binds the HTTP port.
pub(crate) async fn bind(address: &str, door: Door) -> anyhow::Result<BoundedListener> {
    BoundedListener::bind(address, door)
        .await
        .map_err(|source| wire::Error::Bind { address: address.to_owned(), source })
        .context("agent.http")
}

/// Serves until `stop`.
pub(crate) async fn serve(
    listener: BoundedListener,
    door: Door,
    parts: Parts,
    stop: CancellationToken,
) {
    let app = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(metrics::metrics))
        .route("/v1/status", get(status::status))
        .route("/v1/token", get(token::token))
        .route("/v1/wait", get(token::wait))
        .route("/v1/throttle", get(throttle::throttle))
        .route("/v1/role", get(status::role))
        .route("/v1/rewind", get(rewind::rewind).post(rewind::consent))
        .route("/v1/rejoin", post(rejoin::answer))
        .route("/v1/adopt", post(adopt::adopt))
        .route("/v1/seed", post(seed::start))
        .route("/v1/seed/databases", get(seed::databases))
        .route("/v1/seed/cancel", post(seed::cancel))
        .route("/v1/applier", get(applier::show))
        .route("/v1/applier/retry", post(applier::retry))
        .route("/v1/applier/skip", post(applier::skip))
        .route("/v1/native", post(native::native))
        .route("/v1/native/check", post(native::check))
        .route("/v1/verify", post(verify::verify))
        .route("/v1/postgres/verify", post(postgres::verify))
        .route("/v1/postgres/detach", post(postgres::detach))
        .route("/v1/eligibility/verified", post(eligibility::verified))
        .route("/v1/eligibility/accept", post(eligibility::accept))
        .route("/v1/changes", get(feed::changes))
        .route("/v1/consumers", get(feed::list))
        .route("/v1/consumers/{name}", post(feed::acknowledge).delete(feed::remove))
        .route_layer(axum::middleware::from_fn_with_state(parts.clone(), super::mysql_only::guard))
        .fallback(async || refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path"))
        .with_state(parts);
    let app = plimsoll_node::http::refuse_unknown_input(app, &super::openapi::describe());
    if let Err(error) = plimsoll_node::http::serve(listener, door, app, LAST_ANSWERS, stop).await {
        tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "the HTTP server has stopped");
    }
}
