//! `POST /v1/eligibility/verified` and `POST /v1/eligibility/accept`.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_replication::report::MemberRole;

use crate::engine::mysql::eligibility::findings::Verified;
use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::parts::MysqlParts;
use crate::http::bodies::FindingsChange;

pub(crate) async fn verified(
    State(parts): State<MysqlParts>,
    run: Result<Json<Verified>, JsonRejection>,
) -> Response {
    match run {
        Ok(Json(run)) => record(&parts, Event::Verified(run)).await,
        Err(error) => refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error.body_text()),
    }
}

pub(crate) async fn accept(State(parts): State<MysqlParts>) -> Response {
    record(&parts, Event::Accepted).await
}

/// Answers with the findings before and after the event.
async fn record(parts: &MysqlParts, event: Event) -> Response {
    let state = parts.shared.now();
    let being_promoted =
        state.role == MemberRole::Source && !state.serving && !state.eligibility.reasons.is_empty();
    if state.role != MemberRole::Replica && !being_promoted {
        let why = format!("{} is not a replica", state.name);
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, why);
    }
    if let Err(why) = parts.eligibility.record(event).await {
        let why = format!("{} has not stored the result: {why}", state.name);
        return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::LOG_IO, why);
    }
    let (before, after) = (state.eligibility.reasons, parts.shared.now().eligibility.reasons);
    if before != after {
        tracing::info!(remaining = after.len(), "an operator's command changed the findings");
    }
    Json(FindingsChange { before, after }).into_response()
}
