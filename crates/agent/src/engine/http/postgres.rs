//! `/v1/restart` and `/v1/slots`, for a cluster whose source is PostgreSQL.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_postgres::Error;
use serde::Serialize;

use crate::engine::postgres::replica::slots;
use crate::engine::postgres::restart;
use crate::engine::postgres::server::Server;
use crate::engine::{Backend, Engine};
use crate::replica::ReplicaParts;

pub(super) async fn outlook(State(engine): State<Engine>) -> Response {
    answer(engine, |parts, server| async move { Box::pin(restart::outlook(&parts, &server)).await })
        .await
}

pub(super) async fn restart(State(engine): State<Engine>) -> Response {
    answer(engine, |parts, server| Box::pin(restart::restart(parts, server))).await
}

pub(super) async fn missing_slots(State(engine): State<Engine>) -> Response {
    answer(
        engine,
        |parts, server| async move { Box::pin(slots::missing::list(&parts, &server)).await },
    )
    .await
}

async fn answer<T, F>(engine: Engine, work: impl FnOnce(ReplicaParts, Server) -> F) -> Response
where
    T: Serialize + Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let Backend::Postgres(server) = engine.backend else {
        let why = "this member has no PostgreSQL primary or standby";
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, why);
    };
    // A client that leaves must not leave the server stopped.
    match tokio::spawn(work(engine.parts.replica(), server)).await {
        Ok(Ok(body)) => Json(body).into_response(),
        Ok(Err(error)) => refuse(StatusCode::CONFLICT, error.code(), error),
        Err(error) => refuse(StatusCode::CONFLICT, Code::DEFECT, error),
    }
}
