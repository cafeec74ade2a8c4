//! `POST /v1/rewind`: the operator allows `pg_rewind` to remove what this member's server has beyond the log (I20).

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;

use crate::engine::{Backend, Engine};

pub(super) async fn consent(State(Engine { parts, backend, .. }): State<Engine>) -> Response {
    let is_source =
        parts.view.borrow().as_ref().is_none_or(|view| view.source == parts.config.name);
    let (Backend::Postgres(server), false) = (backend, is_source) else {
        let why = "only a PostgreSQL server that is not the cluster's source can be rewound";
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, why);
    };
    match server.allow_rewind() {
        Ok(()) => Json(()).into_response(),
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.code(), error),
    }
}
