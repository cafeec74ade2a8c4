//! `POST /v1/rejoin`, by which `plimsoll rejoin` reads and removes a held tail.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use serde::Serialize;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::binlog_readers::record_tail;
use crate::engine::mysql::rejoin::evidence::Evidence;
use crate::engine::mysql::rejoin::held_tail::{PAGE, Request, Summary};
use crate::engine::mysql::rejoin::saved_tail;

pub(crate) async fn answer(
    State(parts): State<MysqlParts>,
    request: Result<Json<Request>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => {
            let why = format!(r#"send JSON such as {{"do": "show"}}: {}"#, error.body_text());
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    };
    let held = parts.rejoin.held_tail.borrow().as_ref().map(|held| held.tail.clone());
    let is_held = held.is_some();
    let tail = match request {
        Request::Show | Request::Steps { .. } | Request::Drop { .. } if !is_held => {
            match saved_tail::oldest(&parts.rejoin).await {
                Ok(saved) => saved,
                Err(error) => return stored(Err::<(), _>(error)),
            }
        }
        _ => held,
    };
    match (request, tail) {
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
            if is_held && let Some(refusal) = approve(&parts, &held.summary).await {
                return refusal;
            }
            stored(saved_tail::close(&parts.rejoin, held).await)
        }
        (Request::Truncate { gtids }, _) => {
            let what = "the transactions that `plimsoll rewind` truncated";
            stored(record_tail(&parts.rejoin, &gtids, what).await)
        }
        (Request::ReadersChecked, _) => stored(parts.rejoin.discarded.readers_checked().await),
        _ => {
            let why = "the server's transactions have changed: run `plimsoll rejoin` again";
            refuse(StatusCode::CONFLICT, Code::REJOIN_REFUSED, why)
        }
    }
}

fn stored(result: Result<impl Serialize, Error>) -> Response {
    match result {
        Ok(answer) => Json(answer).into_response(),
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.code(), causes(&error)),
    }
}

/// Returns the refusal, if there is one.
async fn approve(parts: &MysqlParts, tail: &Summary) -> Option<Response> {
    if let Some(why) = &tail.cannot_undo {
        let why = format!("the transactions cannot be undone: {why}. Rebuild the server (PLM744)");
        return Some(refuse(StatusCode::CONFLICT, Code::REJOIN_REFUSED, why));
    }
    if let Err(error) =
        (Evidence::Approved { up_to: tail.up_to.clone() }).store(&parts.rejoin).await
    {
        return Some(stored(Err::<(), _>(error)));
    }
    tracing::info!(up_to = %tail.up_to, "an operator has approved undoing the tail");
    parts.restart_applier.notify_one();
    None
}
