//! The dashboard's files, and the routes that it needs besides the status.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use plimsoll_node::explain::Code;
use plimsoll_node::http::{Access, refuse};
use plimsoll_node::openapi::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{Api, Leading, STANDBY, parsed};
use crate::history::HistoryEvent;
use crate::observed::activity::Sample;

/// How long a request waits for a new leader to read the history.
const LOAD_WAIT: Duration = Duration::from_secs(3);

pub(super) fn routes(api: &mut Routes<Arc<Api>>) {
    api.open("/", async || file("index.html"), "dashboard", "Get the dashboard").text(
        200,
        "text/html",
        "The page.",
    );
    api.open(
        "/dashboard/{name}",
        async |Path(name): Path<String>| file(&name),
        "dashboardFile",
        "Get a static file of the dashboard",
    )
    .name("The file's name.")
    .text(200, "text/javascript", "The file.")
    .text(200, "text/css", "")
    .text(200, "text/html", "")
    .text(200, "image/svg+xml", "")
    .errors(&[(404, "No such file.")]);
    api.get("/v1/access", access, "access", "Check what the credentials allow")
        .json::<Caller>(200, "The credentials are valid.");
    api.get("/v1/activity", activity, "activity", "Get recent commit rate and latency")
        .json::<Vec<Sample>>(200, "One sample per second for up to five minutes, oldest first.")
        .errors(&[STANDBY]);
    parsed(api.get("/v1/events", events, "events", "List failovers and operator actions"))
        .query::<Limit>(&[("limit", "Only the newest events. Default: all, which is at most 500.")])
        .json::<Vec<HistoryEvent>>(200, "Oldest first.")
        .errors(&[STANDBY, (503, "Or it has not read the history yet.")]);
    api.get("/v1/explain/{name}", explain, "explain", "Explain an error code")
        .name("The code, such as `PLM401`.")
        .json::<CodePage>(200, "Its cause, risk and resolution.")
        .errors(&[(404, "No such code.")]);
}

fn file(name: &str) -> Response {
    crate::dashboard::file(name)
        .unwrap_or_else(|| refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path"))
}

/// The caller's permissions.
#[derive(Serialize, JsonSchema)]
struct Caller {
    access: Access,
}

async fn access(Extension(access): Extension<Access>) -> Json<Caller> {
    Json(Caller { access })
}

async fn activity(api: Leading) -> Json<Vec<Sample>> {
    Json(api.reports.lock().activity.samples(Instant::now()))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Limit {
    limit: Option<usize>,
}

async fn events(api: Leading, Query(Limit { limit }): Query<Limit>) -> Response {
    let mut history = api.api.history.clone();
    drop(timeout(LOAD_WAIT, history.wait_for(Option::is_some)).await);
    let events = history.borrow().as_ref().map(|all| all.last(limit.unwrap_or(usize::MAX)));
    match events {
        Some(events) => Json(events).into_response(),
        None => {
            let text =
                "the event history has not been read yet: try again, or see the coordinator's log";
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::EVENT_HISTORY, text)
        }
    }
}

/// The page of an error code.
#[derive(Serialize, JsonSchema)]
struct CodePage {
    code: Code,
    /// The page's title, without the code.
    title: &'static str,
    /// What `plimsoll explain` prints, in Markdown.
    page: &'static str,
}

async fn explain(Path(name): Path<String>) -> Response {
    match name.parse::<Code>() {
        Ok(code) => {
            let page = code.page().unwrap_or_default();
            Json(CodePage { code, title: code.title(), page }).into_response()
        }
        Err(bad) => refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, bad),
    }
}
