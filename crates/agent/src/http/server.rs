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
use super::{metrics, status, throttle, token};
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

/// The routes that need no engine.
pub(crate) fn routes(parts: Parts) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(metrics::metrics))
        .route("/v1/status", get(status::status))
        .route("/v1/token", get(token::token))
        .route("/v1/clock", get(token::clock))
        .route("/v1/wait", get(token::wait))
        .route("/v1/throttle", get(throttle::throttle))
        .route("/v1/role", get(status::role))
        .route("/v1/secrets", post(plimsoll_node::rotation::serve))
        .with_state(parts)
}

/// Serves until `stop`. `description` is the OpenAPI document of `routes`.
pub(crate) async fn serve(
    listener: BoundedListener,
    door: Door,
    routes: Router,
    description: serde_json::Value,
    stop: CancellationToken,
) {
    let app =
        routes.fallback(async || refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path"));
    let app = plimsoll_node::http::refuse_unknown_input(app, &description);
    if let Err(error) = plimsoll_node::http::serve(listener, door, app, LAST_ANSWERS, stop).await {
        tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "the HTTP server has stopped");
    }
}
