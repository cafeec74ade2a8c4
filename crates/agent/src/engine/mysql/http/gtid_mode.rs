//! `POST /v1/gtids/enable`: the last step of `plimsoll protect on` for MySQL.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::doctor::gtid_mode::{self, GtidChange};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_replication::report::Protection;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::CONNECT;

/// What the caller knows of the other members.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct GtidRequest {
    /// Why GTIDs must stay off, if they are off.
    obstacle: Option<String>,
}

pub(crate) async fn enable(
    State(parts): State<MysqlParts>,
    request: Result<Json<GtidRequest>, JsonRejection>,
) -> Response {
    let obstacle = match request {
        Ok(Json(request)) => request.obstacle,
        Err(error) => {
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error.body_text());
        }
    };
    if parts.shared.now().protection().is_none_or(|(now, _)| now != Protection::Protected) {
        let why = "this member is not a protected source; run `plimsoll protect on`";
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, why);
    }
    let server = parts.config.server().map(|server| server.connection.clone());
    // Only `init` and `join` name an option file, and they have announced this change.
    let Some(server) = server.filter(|own| own.manage_settings && own.option_file.is_some()) else {
        return Json(GtidChange::default()).into_response();
    };
    // The trial's setting is undone even if the caller has gone.
    let done = tokio::spawn(async move {
        let mut session = Session::open(&server, CONNECT).await?;
        let change = Box::pin(gtid_mode::enable(&mut session, &server, obstacle)).await;
        session.close().await;
        change
    });
    match done.await {
        Ok(Ok(change)) => Json(change).into_response(),
        Ok(Err(error)) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
        Err(error) => refuse(StatusCode::CONFLICT, Code::VERIFY_NO_GTIDS, error),
    }
}
