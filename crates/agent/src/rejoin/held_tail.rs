//! A tail that waits for an operator, and `POST /v1/rejoin`, by which `plimsoll rejoin` reads and removes it.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use wal::BinlogPosition;

use super::evidence::Evidence;
use super::replay::Step;
use crate::Parts;
use crate::http::server::refuse;

/// SQL in one answer, in bytes (I14).
pub(crate) const PAGE: usize = 1 << 20;

/// The tail that keeps this member's server out, if there is one.
pub(crate) type Slot = watch::Sender<Option<Arc<HeldTail>>>;

pub(crate) struct HeldTail {
    pub summary: Summary,
    pub steps: Vec<Step>,
}

/// What an operator needs in order to decide.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Summary {
    /// Differs between any two tails of a cluster.
    pub id: String,
    pub from: BinlogPosition,
    pub up_to: BinlogPosition,
    pub transactions: usize,
    /// Why a client may have heard OK.
    pub doubt: Option<String>,
    pub cannot_undo: Option<String>,
    pub cannot_replay: Option<String>,
    /// On the agent's host: the transactions as SQL.
    pub file: PathBuf,
    /// The beginning of that file.
    pub sql: String,
    pub sql_truncated: bool,
}

/// The request's body.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
#[doc(hidden)]
pub enum Request {
    /// Answered with a [`Summary`], or `null`.
    Show,
    /// Answered with the next [`Step`]s; none at the end.
    Steps { id: String, skip: usize },
    /// Lets the agent undo the tail.
    Drop { id: String },
}

pub(crate) async fn answer(
    State(parts): State<Parts>,
    request: Result<Json<Request>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => {
            let why = format!(r#"send JSON such as {{"do": "show"}}: {}"#, error.body_text());
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    };
    let held = parts.held_tail.borrow().clone();
    match (request, held) {
        (Request::Show, held) => Json(held.as_ref().map(|held| &held.summary)).into_response(),
        (Request::Steps { id, skip }, Some(held)) if id == held.summary.id => {
            let mut bytes = 0;
            let page = held.steps.iter().skip(skip).take_while(|step| {
                let fits = bytes < PAGE;
                bytes += step.sql.len();
                fits
            });
            Json(page.collect::<Vec<_>>()).into_response()
        }
        (Request::Drop { id }, Some(held)) if id == held.summary.id => {
            approve(&parts, &held.summary).await
        }
        _ => {
            let why = "the server's transactions have changed: run `plimsoll rejoin` again";
            refuse(StatusCode::CONFLICT, Code::REJOIN_REFUSED, why)
        }
    }
}

async fn approve(parts: &Parts, tail: &Summary) -> Response {
    if let Some(why) = &tail.cannot_undo {
        let why = format!("the transactions cannot be undone: {why}. Rebuild the server (PLM744)");
        return refuse(StatusCode::CONFLICT, Code::REJOIN_REFUSED, why);
    }
    if let Err(error) = (Evidence::Approved { up_to: tail.up_to.clone() }).store(parts).await {
        return refuse(StatusCode::INTERNAL_SERVER_ERROR, error.code(), causes(&error));
    }
    tracing::info!(up_to = %tail.up_to, "an operator has approved undoing the tail");
    parts.adopted.notify_one();
    Json(()).into_response()
}
