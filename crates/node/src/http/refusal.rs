//! The error response of every route.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::explain::Code;

/// The body of an error response.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error", deny_unknown_fields)]
pub struct Refusal {
    /// What failed, and what to do.
    pub error: String,
    /// Its error code.
    pub code: Code,
    /// Router only: the database server's error number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u16>,
    /// Router only: the SQLSTATE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Standby coordinator only: the leader's HTTP address, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

/// An error response.
pub fn refuse(status: StatusCode, code: Code, error: impl ToString) -> Response {
    let body = Refusal { error: error.to_string(), code, number: None, state: None, leader: None };
    (status, Json(body)).into_response()
}
