//! Binds the HTTP port, and serves it.

use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_node::http::{BoundedListener, HttpAuth};
use plimsoll_node::wire;
use tokio_util::sync::CancellationToken;

/// Long polls are not completed at shutdown: their clients retry.
const LAST_ANSWERS: Duration = Duration::ZERO;

/// Binds the HTTP port.
pub(crate) async fn bind(address: &str, http_auth: HttpAuth) -> anyhow::Result<BoundedListener> {
    BoundedListener::bind(address, http_auth)
        .await
        .map_err(|source| wire::Error::Bind { address: address.to_owned(), source })
        .context("agent.http")
}

/// Serves until `stop`. `description` is the OpenAPI document of `routes`.
pub(crate) async fn serve(
    listener: BoundedListener,
    http_auth: HttpAuth,
    routes: Router,
    description: serde_json::Value,
    stop: CancellationToken,
) {
    let app =
        routes.fallback(async || refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path"));
    let app = plimsoll_node::http::refuse_unknown_input(app, &description);
    if let Err(error) =
        plimsoll_node::http::serve(listener, http_auth, app, LAST_ANSWERS, stop).await
    {
        tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "the HTTP server has stopped");
    }
}
