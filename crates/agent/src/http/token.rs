//! `GET /v1/token` and `GET /v1/wait`: read-your-writes for clients without a router.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::config::duration;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_node::token::{AppliedTables, Token};
use plimsoll_node::token_list;
use plimsoll_replication::report::MemberRole;
use plimsoll_replication::ship::latest::{UNANSWERED, source_address};
use plimsoll_replication::ship::serve::AppliedPoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use wal::{Gtid, Lsn, Timestamp};

use super::bodies::{NewToken, WallClock};
use crate::parts::Parts;
use crate::peers::routers;
use crate::state::Topic;

/// A wait is bounded: a client that went away holds its place no longer.
const WAIT_MAX: Duration = Duration::from_secs(60);
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
/// Without a token, each call has a new target. A client that polls with a shorter timeout might never succeed.
const WAIT_MIN_WITHOUT_TOKEN: Duration = Duration::from_millis(250);

/// How long a token waits for the log to catch up with the source.
const CATCH_UP: Duration = Duration::from_secs(5);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Of {
    gtid: Option<Gtid>,
    #[serde(default)]
    closed: bool,
}

/// A token that covers everything acknowledged before this request came; with `gtid`, of that
/// transaction, which any member knows.
pub(super) async fn token(
    State(parts): State<Parts>,
    asked: Result<Query<Of>, QueryRejection>,
) -> Response {
    let _reader = parts.shared.readers.enter();
    let closed = match asked {
        Ok(Query(Of { gtid: None, closed: false })) => None,
        Ok(Query(Of { gtid: None, closed: true })) => append_record(&parts).await,
        Ok(Query(Of { gtid: Some(gtid), .. })) => return token_of(&parts, gtid).await,
        Err(error) => {
            let why = format!(
                "pass gtid=GTID of one transaction, or no parameter: {}",
                error.body_text()
            );
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
        }
    };
    let behind = "the log has not caught up with the source, which may have COMMITs that did not wait for the \
                  quorum; see `plimsoll status`";
    if let Err(why) = tokio::time::timeout(CATCH_UP, catch_up(&parts)).await.unwrap_or(Err(behind))
    {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::NO_TOKEN, format!("no token: {why}"));
    }
    let released = parts.shared.ack_state().released;
    match released {
        Some(released) => {
            let token = Token {
                cluster: parts.log.cluster(),
                epoch: released.epoch,
                timestamp: closed.unwrap_or(released.timestamp).max(released.timestamp),
            };
            Json(NewToken { token: token.to_string() }).into_response()
        }
        None => {
            let state = parts.shared.now();
            let why = format!(
                "{} issues no token now (role: {:?}, state: {}); ask the source's agent",
                state.name, state.role, state.phase
            );
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::NO_TOKEN, why)
        }
    }
}

/// At the source, commits a record with a new timestamp, so that the log shows that time has passed (I11).
async fn append_record(parts: &Parts) -> Option<Timestamp> {
    parts.shared.ack_state().released?;
    // Without a quorum, the token is an older one.
    tokio::time::timeout(WAIT_DEFAULT, parts.freshness.closings.ask()).await.ok()?.ok()
}

/// The wall clock that this host's timestamps follow.
pub(super) async fn clock(State(parts): State<Parts>) -> Response {
    Json(WallClock { micros: parts.timekeeping.server.wall_clock() }).into_response()
}

/// Any PostgreSQL session can switch `synchronous_commit` off unnoticed, so that source is always asked.
async fn catch_up(parts: &Parts) -> Result<(), &'static str> {
    let is_source = parts.shared.ack_state().released.is_some();
    if is_source && parts.config.postgres_server().is_some() {
        parts.catch_up.wait_always().await;
        return Ok(());
    }
    parts.catch_up.wait_for_clients().await
}

async fn token_of(parts: &Parts, gtid: Gtid) -> Response {
    let name = gtid.to_string();
    match routers::find(&parts.log, &parts.shared, gtid).await {
        Some((epoch, timestamp)) => {
            let token = Token { cluster: parts.log.cluster(), epoch, timestamp };
            Json(NewToken { token: token.to_string() }).into_response()
        }
        None => {
            let why = format!("{name} is not committed in this member's log");
            refuse(StatusCode::NOT_FOUND, Code::NOT_NAMED, why)
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Wait {
    after: Option<String>,
    timeout: Option<String>,
    tables: Option<String>,
}

/// 200 as soon as this member's server has applied everything that the token covers.
pub(super) async fn wait(
    State(parts): State<Parts>,
    asked: Result<Query<Wait>, QueryRejection>,
) -> Response {
    let Ok(Query(Wait { after: Some(after), timeout, tables })) = asked else {
        let why = "pass after=TOKEN (from /v1/token of the source's agent), and optionally a timeout \
             such as timeout=500ms";
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let given_up = parts.view.borrow().as_ref().map(|view| view.given_up.clone());
    let token = match token_list::entry(&after, parts.log.cluster(), &given_up.unwrap_or_default())
    {
        Ok(token) => token,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error.code(), error.to_string()),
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
    let _reader = parts.shared.readers.enter();
    let Some((wanted, deadline)) = target(&parts, token, patience).await else {
        return late(&parts, None, parts.applied.now().map(|(lsn, _)| lsn));
    };
    let mut applied = parts.applied.watch();
    let reached =
        |applied: &AppliedPoint| applied.is_some_and(|(_, timestamp)| timestamp >= wanted);
    // A new replica is in doubt for a moment only. The outcome is read below.
    let _ = timeout_at(deadline, parts.shared.watch().wait_for(|state| state.in_doubt().is_none()))
        .await;
    let (found, is_reached) = match tables.filter(|_| parts.config.postgres().is_some()) {
        Some(names) => match wait_for_tables(&parts, &names, reached, deadline).await {
            Ok(waited) => waited,
            Err(why) => return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why),
        },
        None => match timeout_at(deadline, applied.wait_for(reached)).await {
            Ok(Ok(found)) => (*found, true),
            _ => (parts.applied.now(), false),
        },
    };
    if let Some(Coded { code, text }) = parts.shared.watch().borrow().in_doubt() {
        let why = format!("{} serves no reads: {text}", parts.config.name);
        return refuse(StatusCode::SERVICE_UNAVAILABLE, *code, why);
    }
    if is_reached {
        let (applied, applied_timestamp) = found.unzip();
        return Json(Applied { applied, applied_timestamp }).into_response();
    }
    late(&parts, Some(wanted), found.map(|(lsn, _)| lsn))
}

/// The timestamp to wait for, and the deadline. `None` if there is no token, and the source's agent does not answer.
async fn target(
    parts: &Parts,
    token: Option<Token>,
    timeout: Duration,
) -> Option<(Timestamp, Instant)> {
    if let Some(token) = token {
        return Some((token.timestamp, Instant::now() + timeout));
    }
    let deadline = Instant::now() + timeout.max(WAIT_MIN_WITHOUT_TOKEN);
    let source = || parts.view.borrow().as_ref().and_then(source_address);
    Some((parts.latest_commit.get(source, deadline).await?, deadline))
}

/// Returns how far these tables of a PostgreSQL replica are, and whether that is enough.
async fn wait_for_tables(
    parts: &Parts,
    names: &str,
    reached: impl Fn(&AppliedPoint) -> bool,
    deadline: Instant,
) -> Result<(AppliedPoint, bool), String> {
    let mut tables = parts.shared.applied_tables.subscribe();
    let are_current =
        |now: &AppliedTables| names.split(',').all(|name| now.current.get(name) == Some(&true));
    let unknown = |now: &AppliedTables| {
        names.split(',').find(|name| now.is_complete && !now.current.contains_key(*name))
    };
    // The outcome is read below.
    let _ = timeout_at(
        deadline,
        tables
            .wait_for(|now| reached(&now.applied) && (are_current(now) || unknown(now).is_some())),
    )
    .await;
    let now = tables.borrow();
    match unknown(&now).filter(|_| reached(&now.applied)) {
        Some(name) => Err(format!(
            "tables: {name:?} is not a replicated table; write database.table as the source names it"
        )),
        None => Ok((
            now.applied.filter(|_| are_current(&now)),
            are_current(&now) && reached(&now.applied),
        )),
    }
}

fn late(parts: &Parts, wanted: Option<Timestamp>, applied: Option<Lsn>) -> Response {
    let visible = parts.log.progress().borrow().visible;
    let number = |lsn: Option<Lsn>| lsn.map_or(0, Lsn::get);
    let state = parts.shared.now();
    let error = wanted.map_or(UNANSWERED.to_owned(), |wanted| {
        format!("{} has not applied timestamp {wanted} yet (state: {})", state.name, state.phase)
    });
    let body = WaitTimeout {
        error,
        code: Code::REPLICA_LATE,
        lag_records: number(visible).saturating_sub(number(applied)),
        applied,
        commit: visible,
        alarms: state.alarms,
    };
    (StatusCode::GATEWAY_TIMEOUT, Json(body)).into_response()
}

/// The last record that the server has applied.
#[derive(Serialize, JsonSchema)]
pub(super) struct Applied {
    applied: Option<Lsn>,
    applied_timestamp: Option<Timestamp>,
}

/// The server did not apply the token in time.
#[derive(Serialize, JsonSchema)]
pub(super) struct WaitTimeout {
    error: String,
    code: Code,
    /// Committed records that it has not applied.
    lag_records: u64,
    /// The last record that it has applied.
    applied: Option<Lsn>,
    /// The last record known to be committed.
    commit: Option<Lsn>,
    /// Active alarms, by topic.
    #[schemars(with = "BTreeMap<String, Coded>")]
    alarms: BTreeMap<Topic, Coded>,
}
