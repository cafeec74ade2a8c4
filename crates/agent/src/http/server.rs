//! The agent's HTTP: status, tokens, waiting, metrics, adoption of a restored replica.

use std::time::Duration;

use anyhow::Context;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::config::duration;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::{BoundedListener, Door};
use plimsoll_node::token::Token;
use plimsoll_node::wire;
use plimsoll_replication::report::{MemberRole, Protection};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use wal::{Gtid, LogPoint, Lsn, Timestamp};

use super::feed;
use crate::Parts;
use crate::state::shared::{AgentState, LetGo};
use crate::storage::maintenance::Held;

/// A wait is bounded: a client that went away holds its place no longer.
const WAIT_MAX: Duration = Duration::from_secs(60);
const WAIT_DEFAULT: Duration = Duration::from_secs(1);

/// In observe mode, how long a token waits for the log to catch up with the source.
const CATCH_UP: Duration = Duration::from_secs(5);

/// No wait is finished at the stop: whoever waits asks again.
const LAST_ANSWERS: Duration = Duration::ZERO;

/// Binds the HTTP port.
pub(crate) async fn bind(address: &str, door: Door) -> anyhow::Result<BoundedListener> {
    BoundedListener::bind(address, door)
        .await
        .map_err(|source| wire::Error::Bind { address: address.to_owned(), source })
        .context("agent.http")
}

/// Serves until `stop`.
pub(crate) async fn serve(
    listener: BoundedListener,
    door: Door,
    parts: Parts,
    stop: CancellationToken,
) {
    let app = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(crate::http::metrics::metrics))
        .route("/v1/status", get(status))
        .route("/v1/token", get(token))
        .route("/v1/wait", get(wait))
        .route("/v1/throttle", get(crate::http::throttle::throttle))
        .route("/v1/role", get(role))
        .route("/v1/rewind", get(crate::rejoin::source_marker::rewind))
        .route("/v1/rejoin", post(crate::rejoin::held_tail::answer))
        .route("/v1/adopt", post(crate::replica::role::adopt))
        .route("/v1/native", post(crate::native::native))
        .route("/v1/native/check", post(crate::native::account_check::check))
        .route("/v1/verify", post(crate::http::verify::verify))
        .route("/v1/eligibility/verified", post(crate::http::eligibility::verified))
        .route("/v1/eligibility/accept", post(crate::http::eligibility::accept))
        .route("/v1/changes", get(feed::changes))
        .route("/v1/consumers", get(feed::list))
        .route("/v1/consumers/{name}", post(feed::acknowledge).delete(feed::remove))
        .fallback(async || refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path"))
        .with_state(parts);
    if let Err(error) = plimsoll_node::http::serve(listener, door, app, LAST_ANSWERS, stop).await {
        tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "HTTP has stopped");
    }
}

/// An answer that says why not, as JSON.
pub(crate) fn refuse(status: StatusCode, code: Code, error: impl ToString) -> Response {
    (status, Json(json!({ "error": error.to_string(), "code": code }))).into_response()
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    state: AgentState,
    #[serde(flatten)]
    let_go: LetGo,
    /// `None` unless this is the source.
    protection: Option<Protection>,
    reasons: Vec<Coded>,
    cluster: wal::ClusterId,
    incarnation: wal::Incarnation,
    promised: Option<plimsoll_node::cluster::Shipper>,
    written: Option<LogPoint>,
    flushed: Option<LogPoint>,
    visible: Option<Lsn>,
    applied: Option<Lsn>,
    applied_timestamp: Option<Timestamp>,
    no_room: bool,
    /// The lowest record that a named consumer of the change feed still needs, as the coordinator last
    /// said.
    consumers_need: Option<Lsn>,
    log: LogStatus,
    certificates: Vec<CertificateStatus>,
}

/// How much of the log there is, and why not less.
#[derive(Serialize)]
struct LogStatus {
    first: Option<Lsn>,
    bytes: u64,
    /// Up to here it is in the archive too; what is older than `first` may be there only.
    archived: Option<Lsn>,
    #[serde(flatten)]
    held: Held,
}

async fn status(State(parts): State<Parts>) -> Json<Status> {
    let progress = parts.log.progress().borrow().clone();
    let applied = parts.applied.now();
    let state = parts.shared.now();
    let (protection, reasons) = state.protection().unzip();
    Json(Status {
        state: AgentState { serving: state.serves_reads(), ..state },
        let_go: parts.shared.let_go().clone(),
        protection,
        reasons: reasons.unwrap_or_default(),
        cluster: parts.log.cluster(),
        incarnation: parts.log.incarnation(),
        promised: progress.promised,
        written: progress.written,
        flushed: progress.flushed,
        visible: progress.visible,
        applied: applied.map(|(lsn, _)| lsn),
        applied_timestamp: applied.map(|(_, timestamp)| timestamp),
        no_room: progress.no_room,
        consumers_need: parts
            .view
            .borrow()
            .as_ref()
            .and_then(plimsoll_replication::report::View::lowest_needed),
        log: LogStatus {
            first: parts.log.reader().first_lsn(),
            bytes: parts.log.reader().bytes(),
            archived: parts
                .archived
                .as_ref()
                .and_then(crate::storage::archive_upload::Archived::through),
            held: parts.held.lock().clone(),
        },
        certificates: parts.doors.certificates(),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Of {
    gtid: Option<Gtid>,
}

/// A token that covers everything acknowledged before this request came; with `gtid`, of that
/// transaction, which any member knows.
async fn token(State(parts): State<Parts>, asked: Result<Query<Of>, QueryRejection>) -> Response {
    match asked {
        Ok(Query(Of { gtid: None })) => {}
        Ok(Query(Of { gtid: Some(gtid) })) => return token_of(&parts, gtid).await,
        Err(error) => {
            let why =
                format!("say gtid=GTID of one transaction, or nothing: {}", error.body_text());
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    }
    if tokio::time::timeout(CATCH_UP, parts.catch_up.wait()).await.is_err() {
        let why = "no token: COMMITs do not wait for the quorum, and the log has not caught up with the \
                   source; see `plimsoll status`";
        return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::NO_TOKEN, why);
    }
    let released = parts.shared.let_go().released;
    match released {
        Some(released) => {
            let token = Token {
                cluster: parts.log.cluster(),
                epoch: released.epoch,
                timestamp: released.timestamp,
            };
            Json(json!({ "token": token.to_string() })).into_response()
        }
        None => {
            let state = parts.shared.now();
            let why = format!(
                "{} hands out no token now: it is {:?} and {}; ask the source's agent",
                state.name, state.role, state.phase
            );
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::NO_TOKEN, why)
        }
    }
}

async fn token_of(parts: &Parts, gtid: Gtid) -> Response {
    let name = gtid.to_string();
    match crate::peers::routers::find(parts, gtid).await {
        Some((epoch, timestamp)) => {
            let token = Token { cluster: parts.log.cluster(), epoch, timestamp };
            Json(json!({ "token": token.to_string() })).into_response()
        }
        None => {
            let why = format!("{name} is not committed in this member's log");
            refuse(StatusCode::NOT_FOUND, Code::NOT_NAMED, why)
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Is {
    /// `source` (also where nothing is said) or `replica`.
    is: Option<MemberRole>,
}

/// For load balancers: 200 if this member's server takes writes, or with `is=replica` if it serves reads
/// as a replica; else 503.
async fn role(State(parts): State<Parts>, asked: Result<Query<Is>, QueryRejection>) -> Response {
    let Ok(Query(Is { is })) = asked else {
        let why = "say is=source or is=replica";
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let state = parts.shared.now();
    // One that was cut off does not know of its successor, but nothing is committed there any more.
    let alive =
        state.role != MemberRole::Source || state.observing || parts.shared.let_go().is_fresh();
    let right = state.role == is.unwrap_or(MemberRole::Source)
        && (state.serves_reads() || state.observing && state.writable)
        && !state.gone
        && !state.stuck;
    let status = if right && alive { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(json!({ "role": state.role, "state": state.phase }))).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wait {
    after: Option<String>,
    timeout: Option<String>,
}

/// 200 as soon as this member's server has applied everything that the token covers.
async fn wait(State(parts): State<Parts>, asked: Result<Query<Wait>, QueryRejection>) -> Response {
    let Ok(Query(Wait { after: Some(after), timeout })) = asked else {
        let why =
            "say after=TOKEN (from /v1/token of the source's agent), and timeout=500ms or not";
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let token = match parts.token(&after) {
        Ok(token) => token,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error.code(), error),
    };
    let patience = match timeout.as_deref().map(duration).transpose() {
        Ok(patience) => patience.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX),
        Err(error) => {
            let why = format!("timeout: {error}");
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    };
    if parts.shared.now().role == MemberRole::Witness {
        let why = format!("{} is a witness: it applies nothing", parts.config.name);
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, why);
    }
    let mut applied = parts.applied.watch();
    let reached = |applied: &plimsoll_replication::ship::serve::AppliedPoint| {
        applied.is_some_and(|(_, timestamp)| timestamp >= token.timestamp)
    };
    let deadline = Instant::now() + patience;
    // A new replica is in doubt for a moment only. The outcome is read below.
    let _ = timeout_at(deadline, parts.shared.watch().wait_for(|state| state.in_doubt().is_none()))
        .await;
    let waited = timeout_at(deadline, applied.wait_for(reached)).await;
    let found = match &waited {
        Ok(Ok(found)) => **found,
        _ => parts.applied.now(),
    };
    if let Some(Coded { code, text }) = parts.shared.watch().borrow().in_doubt() {
        let why = format!("{} serves no reads: {text}", parts.config.name);
        return refuse(StatusCode::SERVICE_UNAVAILABLE, *code, why);
    }
    let place = json!({
        "applied": found.map(|(lsn, _)| lsn),
        "applied_timestamp": found.map(|(_, timestamp)| timestamp),
    });
    if matches!(waited, Ok(Ok(_))) {
        return Json(place).into_response();
    }
    late(&parts, &token, found.map(|(lsn, _)| lsn))
}

fn late(parts: &Parts, token: &Token, applied: Option<Lsn>) -> Response {
    let visible = parts.log.progress().borrow().visible;
    let number = |lsn: Option<Lsn>| lsn.map_or(0, Lsn::get);
    let state = parts.shared.now();
    let body = json!({
        "error": format!(
            "{} has not applied timestamp {} yet; it is {}", state.name, token.timestamp, state.phase
        ),
        "code": Code::REPLICA_LATE,
        "lag_records": number(visible).saturating_sub(number(applied)),
        "applied": applied,
        "commit": visible,
        "alarms": state.alarms,
    });
    (StatusCode::GATEWAY_TIMEOUT, Json(body)).into_response()
}
