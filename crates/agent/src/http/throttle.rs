//! `/v1/throttle`: may a migration (gh-ost) go on, as far as this replica is concerned?

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::MaxLag;
use plimsoll_node::http::refuse;
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::Serialize;

use crate::parts::Parts;

/// 200: go on. 429: wait, with the reason. Whatever cannot be said is a reason to wait.
pub(super) async fn throttle(State(parts): State<Parts>, Query(asked): Query<MaxLag>) -> Response {
    let max_lag = match asked.parse() {
        Ok(max_lag) => max_lag,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error),
    };
    let state = parts.shared.now();
    if state.role != MemberRole::Replica {
        let why =
            format!("{} is not a replica: ask a replica's agent or the coordinator", state.name);
        return refuse(StatusCode::CONFLICT, Code::NO_REPLICA, why);
    }
    let lag = parts.committed.lag(&parts.applied).filter(|_| parts.applied.now().is_some());
    let seconds = lag.map(|lag| lag.as_secs_f64());
    let why = match lag {
        _ if !state.serves_reads() => {
            Some(format!("{} serves no reads: {}", state.name, state.phase))
        }
        None => Some(format!("the lag of {} is not known yet", state.name)),
        Some(lag) if lag > max_lag => {
            Some(format!("{} lags {:.1} s", state.name, lag.as_secs_f64()))
        }
        Some(_) => None,
    };
    let status = if why.is_some() { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
    let body = ReplicaThrottle {
        code: why.as_ref().map(|_| Code::REPLICA_LATE),
        error: why,
        lag_seconds: seconds,
        max_lag_seconds: max_lag.as_secs_f64(),
    };
    (status, Json(body)).into_response()
}

/// The result of a lag check of one replica.
#[derive(Serialize, JsonSchema)]
pub(super) struct ReplicaThrottle {
    /// The reason to wait, or `null`.
    error: Option<String>,
    code: Option<Code>,
    /// `null` before the replica has heard from the source, and while its server's position is unknown.
    lag_seconds: Option<f64>,
    /// The limit that was applied.
    max_lag_seconds: f64,
}
