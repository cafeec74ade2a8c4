//! The HTTP routes that depend on the engine. Every member has all of them, and refuses those that do not apply to it.

mod allow_rewind;
pub(crate) mod hold;
pub(crate) mod mysql_only;
pub(crate) mod native;
pub(crate) mod openapi;
mod postgres;
pub(crate) mod seed;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};

use super::{Engine, mysql, postgres_replica};
use crate::parts::Parts;

/// Adds them to the `common` routes.
pub(crate) fn routes(engine: &Engine, common: Router) -> Router {
    let parts = Parts::clone(&engine.parts);
    mysql::http::routes()
        .route("/v1/postgres/verify", post(postgres_replica::http::verify))
        .route("/v1/postgres/detach", post(postgres_replica::http::detach))
        .with_state(engine.parts.clone())
        .route("/v1/rewind", post(allow_rewind::consent))
        .route("/v1/restart", get(postgres::outlook).post(postgres::restart))
        .route("/v1/slots", get(postgres::missing_slots))
        .route("/v1/seed/databases", get(seed::databases))
        .route("/v1/hold", post(hold::hold))
        .route("/v1/native", post(native::native))
        .route("/v1/native/check", post(native::check))
        .with_state(engine.clone())
        .route("/v1/seed", post(seed::start))
        .route("/v1/seed/cancel", post(seed::cancel))
        .with_state(parts.clone())
        .merge(common)
        .route_layer(from_fn_with_state(parts, mysql_only::guard))
}
