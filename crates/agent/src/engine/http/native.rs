//! `POST /v1/native` and `POST /v1/native/check`: the steps of `plimsoll detach` and `plimsoll attach`.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Upstream;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;

use crate::engine::mysql::native::account_check::can_replicate;
use crate::engine::mysql::native::{attach, replica, source};
use crate::engine::native::NativeParts;
use crate::engine::native::request::{Ask, Done};
use crate::engine::postgres::native::{primary, standby};
use crate::engine::postgres::server::Server;
use crate::engine::{Backend, Engine};

/// `POST /v1/native`.
pub(super) async fn native(
    State(engine): State<Engine>,
    asked: Result<Json<Ask>, JsonRejection>,
) -> Response {
    let Ok(Json(ask)) = asked else {
        let why =
            r#"send JSON such as {"ask": "take"}, as `plimsoll detach` and `plimsoll attach` do"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    if engine.parts.config.server_connection().is_none() {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    }
    // The step runs to its end, even if the client disconnects.
    let done = tokio::spawn(async move { Box::pin(answer(&engine, ask)).await });
    match done.await.unwrap_or(Err(Error::task_failed())) {
        Ok(answer) => answer,
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}

async fn answer(engine: &Engine, ask: Ask) -> Result<Response, Error> {
    let parts = &engine.native();
    let mut step = parts.attachment.turn.lock().await;
    *step += 1;
    let name = &parts.config.name;
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let leads = source.as_ref() == Some(name);
    let fits = match &ask {
        Ask::Follow { from, .. } => !leads && source.as_ref() == Some(&from.member),
        Ask::Take => source.is_some(),
        Ask::Place | Ask::Release | Ask::Leave | Ask::Hold => leads,
    };
    if !fits {
        let source = source.map_or("not known yet".to_owned(), |source| source.to_string());
        let why = format!(
            "this step does not fit {name}, for which the source is {source}: \
             retry when no failover or switchover is running"
        );
        return Err(Error::retry(Code::NATIVE_REFUSED, why));
    }
    match &engine.backend {
        Backend::Postgres(server) => Box::pin(of_postgres(parts, server, ask, leads)).await,
        Backend::Mysql(server) => Ok(Box::pin(of_mysql(parts, server, ask, leads, *step)).await?),
        Backend::Witness | Backend::PostgresReplica(_) => Err(Error::task_failed()),
    }
}

async fn of_mysql(
    parts: &NativeParts,
    server: &AgentServer,
    ask: Ask,
    leads: bool,
    step: u64,
) -> Result<Response, Error> {
    let done = match ask {
        Ask::Place => return Ok(Json(source::place(parts, server).await?).into_response()),
        Ask::Release => source::release(parts, server).await?,
        Ask::Leave => source::leave(parts, server).await?,
        Ask::Take if leads => source::take(parts, server).await?,
        Ask::Hold => source::hold(parts, server).await?,
        Ask::Follow { upstream, from } => replica::follow(parts, server, &upstream, from).await?,
        Ask::Take => attach::attach(parts, server, step).await?,
    };
    Ok(Json(Done { done }).into_response())
}

async fn of_postgres(
    parts: &NativeParts,
    server: &Server,
    ask: Ask,
    leads: bool,
) -> Result<Response, Error> {
    let done = match ask {
        Ask::Place => return Ok(Json(primary::place(parts, server).await?).into_response()),
        Ask::Release => primary::release(parts, server).await?,
        Ask::Leave => primary::leave(parts, server).await?,
        Ask::Take if leads => primary::take(parts, server).await?,
        Ask::Hold => primary::hold(parts, server).await?,
        Ask::Follow { upstream, .. } => standby::follow(parts, server, &upstream).await?,
        Ask::Take => standby::take(parts, server).await?,
    };
    Ok(Json(Done { done }).into_response())
}

pub(super) async fn check(
    State(engine): State<Engine>,
    asked: Result<Json<Upstream>, JsonRejection>,
) -> Response {
    let upstream = match asked {
        Ok(Json(upstream)) => upstream,
        Err(error) => {
            let why = format!(r#"send "host", "port", "user" and "password" as JSON: {error}"#);
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    };
    let checked = match &engine.backend {
        Backend::Postgres(server) => Box::pin(standby::can_replicate(server, &upstream)).await,
        Backend::Mysql(server) => Box::pin(can_replicate(&server.connection, &upstream)).await,
        Backend::Witness | Backend::PostgresReplica(_) => {
            return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
        }
    };
    match checked {
        Ok(()) => {
            let done =
                format!("{} can replicate from {}", engine.parts.config.name, upstream.address());
            Json(Done { done }).into_response()
        }
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}
