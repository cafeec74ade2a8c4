//! `POST /v1/native` and `POST /v1/native/check`: the steps of `plimsoll detach` and `plimsoll attach`.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Upstream;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;

use super::response::refuse;
use crate::error::Error;
use crate::native::account_check::can_replicate;
use crate::native::request::{Ask, Done};
use crate::native::{NativeParts, replica, source};
use crate::parts::Parts;

/// `POST /v1/native`.
pub(super) async fn native(
    State(parts): State<Parts>,
    asked: Result<Json<Ask>, JsonRejection>,
) -> Response {
    let Ok(Json(ask)) = asked else {
        let why =
            r#"send JSON such as {"ask": "take"}, as `plimsoll detach` and `plimsoll attach` do"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let Some(server) = parts.config.server.clone() else {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    };
    // What has begun comes to its end, also where nobody waits for it any more.
    let done = tokio::spawn(async move { Box::pin(answer(&parts.native(), &server, ask)).await });
    match done.await.unwrap_or(Err(Error::RoleTask)) {
        Ok(answer) => answer,
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}

async fn answer(parts: &NativeParts, server: &AgentServer, ask: Ask) -> Result<Response, Error> {
    let _turn = parts.custody.turn.lock().await;
    let name = &parts.config.name;
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let leads = source.as_ref().map(|source| source == name);
    let done = match (ask, leads) {
        (Ask::Place, Some(true)) => {
            return Ok(Json(source::place(parts, server).await?).into_response());
        }
        (Ask::Release, Some(true)) => source::release(parts, server).await?,
        (Ask::Leave, Some(true)) => source::leave(parts, server).await?,
        (Ask::Take, Some(true)) => source::take(parts, server).await?,
        (Ask::Hold, Some(true)) => source::hold(parts, server).await?,
        (Ask::Follow { upstream, from }, Some(false)) if source.as_ref() == Some(&from.member) => {
            replica::follow(parts, server, &upstream, from).await?
        }
        (Ask::Take, Some(false)) => replica::take(parts, server).await?,
        _ => {
            let source = source.map_or("not known yet".to_owned(), |source| source.to_string());
            let why = format!(
                "this step does not fit {name}, for which the source is {source}: \
                               retry when no failover or switchover is running"
            );
            return Err(Error::Native { why });
        }
    };
    Ok(Json(Done { done }).into_response())
}

pub(super) async fn check(
    State(parts): State<Parts>,
    asked: Result<Json<Upstream>, JsonRejection>,
) -> Response {
    let Ok(Json(upstream)) = asked else {
        let why = r#"send "host", "port", "user" and "password" as JSON"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let Some(server) = &parts.config.server else {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    };
    match Box::pin(can_replicate(&server.connection, &upstream)).await {
        Ok(()) => {
            let done = format!("{} can replicate from {}", parts.config.name, upstream.address());
            Json(Done { done }).into_response()
        }
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}
