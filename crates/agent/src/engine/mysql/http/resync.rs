//! `POST /v1/resync`: the operator accepts a gap in the log.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;

use crate::engine::mysql::capture::gap;
use crate::engine::mysql::parts::MysqlParts;
use crate::state::Topic;

pub(crate) async fn resync(State(parts): State<MysqlParts>) -> Response {
    let alarm = parts.shared.now().alarms.remove(&Topic::Source);
    let has_stopped = alarm.is_some_and(|alarm| gap::CAUSES.contains(&alarm.code));
    let Some(end) = parts.log.reader().written().filter(|_| has_stopped) else {
        let why = "capture has not stopped here at purged or lost transactions, so there is no gap to accept";
        return refuse(StatusCode::CONFLICT, Code::RESYNC, why);
    };
    if !parts.link.controls().observe {
        let why = "the source is protected: promote a replica, or first run `plimsoll protect off`";
        return refuse(StatusCode::CONFLICT, Code::RESYNC, why);
    }
    match gap::request(&parts.config.data_dir, end.lsn) {
        Ok(()) => Json(()).into_response(),
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, Code::LOG_IO, causes(&error)),
    }
}
