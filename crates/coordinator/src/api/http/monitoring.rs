//! Status, metrics, and the choice of a replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Json;
use axum::extract::Query;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::{MaxLag, refuse};
use plimsoll_node::openapi::Routes;
use plimsoll_replication::ship::latest::{UNANSWERED, source_address};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::{Api, Leading, STANDBY, parsed};
use crate::database_engine::DatabaseEngine;
use crate::observed::cluster::Observed;
use crate::status::Status;
use crate::status::routing;
use crate::status::routing::NoRoute;
use crate::status::throttle::Throttle;
use crate::status::throttle::throttle;

pub(super) fn routes(api: &mut Routes<Arc<Api>>) {
    api.health();
    api.metrics_and_secrets(metrics);
    api.get("/v1/status", get_status, "clusterStatus", "Get the cluster's status")
        .json::<ClusterStatus>(200, "The cluster's status.")
        .errors(&[STANDBY]);
    parsed(api.get(
        "/v1/replica",
        get_replica,
        "replica",
        "Find a replica that has applied a write",
    ))
    .query::<After>(&[
        ("after", "A token from `/v1/token` of the source's agent."),
        ("engine", "`postgresql`, or `mysql` for MySQL and MariaDB. Default: the source's engine."),
    ])
    .required("after")
    .json::<routing::Route>(200, "Successive requests rotate among the replicas that qualify.")
    .errors(&[STANDBY])
    .json::<NoRoute>(503, "Or no replica has applied the write yet.");
    parsed(api.get(
        "/v1/throttle",
        get_throttle,
        "clusterThrottle",
        "Check whether a bulk job may continue",
    ))
    .details("Checks the lag of all replicas of the source's engine.")
    .query::<MaxLag>(&[("max_lag", "The highest acceptable lag. Default: `1500ms`.")])
    .json::<Throttle>(200, "Continue.")
    .json::<Throttle>(429, "Wait.")
    .errors(&[STANDBY]);
}

async fn get_status(api: Leading) -> Response {
    if api.api.peers.is_some() {
        // Agents that register later would not change these alarms.
        let measured = [Code::SOURCE_STALLED, Code::COMMITS_STUCK];
        let is_known = || {
            let status = api.status();
            status.healthy || status.alarms.iter().any(|alarm| measured.contains(&alarm.code))
        };
        api.wait_for_health(|| api.over.is_cancelled() || is_known()).await;
    }
    if api.over.is_cancelled() {
        // Its agents have left, so it would report a lost quorum.
        let text = "this coordinator is no longer the leader: try again";
        return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::STANDING_BY, text);
    }
    Json(ClusterStatus { status: api.status() }).into_response()
}

/// Also where another one leads.
async fn metrics(leading: Result<Leading, Response>) -> Response {
    let text = match leading {
        Ok(leading) => crate::status::metrics::of_leader(&leading.status()),
        Err(_) => crate::status::metrics::of_standby(),
    };
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

#[derive(Deserialize, JsonSchema)]
struct After {
    after: Option<String>,
    engine: Option<String>,
}

async fn get_replica(api: Leading, Query(query): Query<After>) -> Response {
    let snapshot = api.core.snapshot();
    let engine = match DatabaseEngine::parse(query.engine.as_deref(), snapshot.state.log_format) {
        Ok(engine) => engine,
        Err(why) => return refuse(StatusCode::BAD_REQUEST, why.code, why.text),
    };
    let Some(after) = query.after else {
        return refuse(
            StatusCode::BAD_REQUEST,
            Code::HTTP_REQUEST,
            "pass after=TOKEN, with a token from /v1/token of the source's agent",
        );
    };
    let (cluster, given_up) = (snapshot.state.cluster, &snapshot.state.given_up);
    let token = match plimsoll_node::token_list::entry(&after, cluster, given_up) {
        Ok(token) => token,
        Err(bad) => return refuse(StatusCode::BAD_REQUEST, bad.code(), bad),
    };
    let find =
        |after| routing::routes(&snapshot, &api.reports.lock(), engine, after, Instant::now());
    let source = || source_address(&api.core.snapshot().view);
    let Some(routes) = (match token {
        Some(token) => Some(find(token.timestamp)),
        None => api.api.latest.find_replica(source, find).await,
    }) else {
        let none = json!({ "error": UNANSWERED, "code": Code::NO_REPLICA, "nearest": null });
        return (StatusCode::SERVICE_UNAVAILABLE, Json(none)).into_response();
    };
    match routes {
        Ok(routes) => {
            // Round-robin, so that readers spread over all replicas that are fresh enough.
            let turn = api.api.turn.fetch_add(1, Ordering::Relaxed) % routes.len().max(1);
            match routes.get(turn) {
                Some(route) => Json(route).into_response(),
                None => refuse(StatusCode::SERVICE_UNAVAILABLE, Code::NO_REPLICA, "no replica"),
            }
        }
        Err(none) => (StatusCode::SERVICE_UNAVAILABLE, Json(none)).into_response(),
    }
}

async fn get_throttle(api: Leading, Query(asked): Query<MaxLag>) -> Response {
    let max_lag = match asked.parse() {
        Ok(max_lag) => max_lag,
        Err(bad) => return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, bad),
    };
    let members = crate::status::members(Observed::now(&api.core.snapshot(), &api.reports.lock()));
    let answer = throttle(&members, max_lag);
    let wait = answer.error.is_some();
    let status = if wait { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
    (status, Json(answer)).into_response()
}

/// The cluster's status.
#[derive(serde::Serialize, JsonSchema)]
struct ClusterStatus {
    #[serde(flatten)]
    status: Status,
}
