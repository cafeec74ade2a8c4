//! `POST /v1/adopt`: sets the position of a restored replica.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql_backend::apply::{self, At};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::response::refuse;
use crate::eligibility::handle::Event;
use crate::mysql::session::CONNECT;
use crate::parts::Parts;

/// How long an adoption waits to hear from the epoch's shipper what is committed.
const KNOWN_SOON: Duration = Duration::from_secs(10);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Adopt {
    /// GTID set, or `FILE:POS`.
    at: String,
}

/// Declares where a restored replica stands (`plimsoll adopt`).
pub(super) async fn adopt(
    State(parts): State<Parts>,
    asked: Result<Json<Adopt>, JsonRejection>,
) -> Response {
    let Ok(Json(adopt)) = asked else {
        let why = r#"send {"at": "GTID set or FILE:POS"} as JSON"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let Some(server) = &parts.config.server else {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    };
    if parts.shared.now().role != MemberRole::Replica {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "only a replica can be adopted");
    }
    if parts.seed_requests.pending().is_some() {
        let why = "the server is being seeded: run `plimsoll member rebuild NAME --cancel` first";
        return refuse(StatusCode::CONFLICT, Code::SEED_REFUSED, why);
    }
    let at: At = match adopt.at.parse() {
        Ok(at) => at,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error.code(), causes(&error)),
    };
    // A member that has just started learns with the shipper's first word what is committed.
    let mut progress = parts.log.progress();
    let known = progress.wait_for(|progress| progress.visible.is_some());
    let visible = match tokio::time::timeout(KNOWN_SOON, known).await {
        Ok(Ok(progress)) => progress.visible,
        Ok(Err(_)) => {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::STOPPING, "the log has stopped");
        }
        // The refusal that follows says that nothing is committed here yet.
        Err(_) => None,
    };
    // A running applier refuses adoption, but a replica with findings is expected to be restored under it.
    let restored = parts.shared.now().in_doubt().is_some();
    let _applier_off = restored.then(|| parts.custody.keep_off());
    if restored && let Err(error) = applier_ended(server).await {
        return refuse(StatusCode::CONFLICT, error.code(), causes(&error));
    }
    let (reader, me) = (parts.log.reader(), &parts.config.name);
    match Box::pin(apply::adopt(reader, &server.connection, me, visible, at)).await {
        Ok(lsn) => {
            parts.eligibility.notify(Event::Adopted).await;
            parts.adopted.notify_one();
            Json(json!({ "lsn": lsn })).into_response()
        }
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}

/// Gives the applier's session a moment to end at the server.
async fn applier_ended(server: &AgentServer) -> Result<(), plimsoll_mysql::server::Error> {
    let mut session = plimsoll_mysql::server::Session::connect(&server.connection, CONNECT).await?;
    session.execute("DO GET_LOCK('plimsoll.applier', 3), RELEASE_LOCK('plimsoll.applier')").await?;
    session.close().await;
    Ok(())
}
