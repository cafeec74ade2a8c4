//! `GET /v1/rewind`: where `plimsoll rewind` may cut the binlog of a former source.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wal::BinlogPosition;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::demote::{SourceHistory, end_of};
use crate::engine::mysql::rejoin::evidence::Evidence;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;

/// Where to truncate the binlog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rewind {
    /// Where the binlog must end; `null` if it can stay as it is.
    pub end: Option<BinlogPosition>,
}

/// Where to truncate a replaced source's binlog.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RewindWithEvidence")]
pub struct RewindAnswer {
    #[serde(flatten)]
    pub rewind: Rewind,
    pub evidence: Option<Evidence>,
}

/// Where the binlog of this member's server must end.
pub(crate) async fn rewind(State(parts): State<MysqlParts>) -> Response {
    let marker = match SourceMarker::load(&parts.config.data_dir) {
        Ok(Some(marker)) => marker,
        Ok(None) => return Json(Rewind { end: None }).into_response(),
        Err(error) => return refuse(StatusCode::INTERNAL_SERVER_ERROR, Code::LOG_IO, error),
    };
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let visible = parts.log.progress().borrow().visible;
    let history = visible
        .map(|visible| end_of(parts.log.reader(), marker.epoch, &marker.server_uuid, visible));
    match history.transpose() {
        Ok(Some(SourceHistory::Over(end))) => {
            let rewind = Rewind { end: end.map(|end| end.context.position) };
            let evidence = Some(Evidence::of_epoch(&parts.rejoin, marker.epoch));
            Json(RewindAnswer { rewind, evidence }).into_response()
        }
        // It goes on as the source: what is on its way is shipped.
        Ok(_) if source.as_ref() == Some(&parts.config.name) => {
            parts.shared.change(|state| {
                if std::mem::take(&mut state.in_role.gone) {
                    state.in_role.restarted_at = Some(Instant::now());
                }
            });
            Json(Rewind { end: None }).into_response()
        }
        Ok(_) => {
            let why = "another server is being promoted, and its epoch is not known to be committed \
                 yet: retry";
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::REWIND, why)
        }
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.code(), causes(&error)),
    }
}
