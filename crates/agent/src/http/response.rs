//! The error response of every route.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use serde_json::json;

/// An answer that says why not, as JSON.
pub(crate) fn refuse(status: StatusCode, code: Code, error: impl ToString) -> Response {
    (status, Json(json!({ "error": error.to_string(), "code": code }))).into_response()
}
