//! `GET /v1/status` and `GET /v1/role`.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::config::duration;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_replication::report::{LinkState, MemberRole, Protection, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{LogPoint, Lsn, Timestamp};

use crate::parts::Parts;
use crate::state::{AckState, AgentState};
use crate::storage::archived::Archived;
use crate::storage::held::Held;

/// An agent's status.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AgentStatus")]
pub(super) struct Status {
    #[serde(flatten)]
    state: AgentState,
    #[serde(flatten)]
    ack_state: AckState,
    /// Source only: whether COMMITs wait for the quorum.
    protection: Option<Protection>,
    /// Why COMMITs are not protected.
    reasons: Vec<Coded>,
    cluster: wal::ClusterId,
    incarnation: wal::Incarnation,
    /// The newest epoch that this member has accepted.
    promised: Option<plimsoll_node::cluster::Shipper>,
    /// The last record written to the log.
    written: Option<LogPoint>,
    /// The last record on disk.
    flushed: Option<LogPoint>,
    /// The last record known to be committed.
    visible: Option<Lsn>,
    /// The last record that the server has applied.
    applied: Option<Lsn>,
    /// That record's timestamp.
    applied_timestamp: Option<Timestamp>,
    /// The log's disk is full.
    no_room: bool,
    /// The lowest LSN that a change feed consumer still needs.
    consumers_need: Option<Lsn>,
    log: LogStatus,
    certificates: Vec<CertificateStatus>,
    /// At an external source: milliseconds since its last write arrived. A provider's heartbeats do not count.
    /// At a PostgreSQL replica: since a write last changed its tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    quiet_ms: Option<u64>,
}

/// The log's size and retention.
#[derive(Serialize, JsonSchema)]
pub(super) struct LogStatus {
    /// The oldest record on this member's disk.
    first: Option<Lsn>,
    /// The size on disk.
    bytes: u64,
    /// The last record in the archive.
    archived: Option<Lsn>,
    #[serde(flatten)]
    held: Held,
}

pub(super) async fn status(State(parts): State<Parts>) -> Json<Status> {
    let progress = parts.log.progress().borrow().clone();
    let applied = parts.applied.now();
    let state = parts.shared.now();
    let (protection, reasons) = state.protection().unzip();
    let quiet = parts.shared.ack_state().client_write.map(|at| at.elapsed().as_millis());
    Json(Status {
        quiet_ms: quiet.and_then(|millis| millis.try_into().ok()),
        state: AgentState { serving: state.serves_reads(), ..state },
        ack_state: parts.shared.ack_state().clone(),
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
        consumers_need: parts.view.borrow().as_ref().and_then(View::lowest_needed),
        log: LogStatus {
            first: parts.log.reader().first_lsn(),
            bytes: parts.log.reader().bytes(),
            archived: parts.archived.as_ref().and_then(Archived::through),
            held: parts.held.lock().clone(),
        },
        certificates: parts.process_credentials.certificates(),
    })
}

/// As long as PostgreSQL lets a query hold up replay by default. Clients end their queries at a standby that is no
/// longer offered, which a short pause must not cause.
const PAUSED_LAG_MAX: std::time::Duration = std::time::Duration::from_secs(30);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Is {
    /// `source` (also where nothing is said) or `replica`.
    is: Option<MemberRole>,
    max_lag: Option<String>,
}

/// For load balancers: 200 if this member's server takes writes, or with `is=replica` if it serves reads
/// as a replica; else 503.
pub(super) async fn role(
    State(parts): State<Parts>,
    asked: Result<Query<Is>, QueryRejection>,
) -> Response {
    let Ok(Query(Is { is, max_lag })) = asked else {
        let why =
            "pass is=source or is=replica, and for a replica optionally a limit such as max_lag=5s";
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    };
    let max_lag = match max_lag.as_deref().map(duration).transpose() {
        Ok(max_lag) => max_lag,
        Err(error) => {
            return refuse(
                StatusCode::BAD_REQUEST,
                Code::HTTP_REQUEST,
                format!("max_lag: {error}"),
            );
        }
    };
    let state = parts.shared.now();
    let lags = |most| parts.committed.lag(&parts.applied).is_none_or(|lag| lag > most);
    let stale = match state.role {
        _ if is_removed(&parts) => Some("it was removed from the cluster, and gets no changes"),
        MemberRole::Replica if parts.measured.is_silent() => Some("its server does not answer"),
        MemberRole::Replica if state.delayed => Some("it has recovery_min_apply_delay"),
        MemberRole::Replica if state.in_role.replay_paused && lags(PAUSED_LAG_MAX) => {
            Some("its replay is paused")
        }
        MemberRole::Replica if max_lag.is_some_and(lags) => Some("it lags by more than max_lag"),
        _ => None,
    };
    // One that was cut off does not know of its successor, but nothing is committed there any more.
    let alive = state.role != MemberRole::Source
        || state.in_role.observing
        || parts.shared.ack_state().is_fresh();
    let right = state.role == is.unwrap_or(MemberRole::Source)
        && (state.serves_reads() || state.in_role.observing && state.in_role.writable)
        && stale.is_none()
        && !state.in_role.gone
        && !state.in_epoch.stuck
        && !state.in_epoch.refuses_writes
        && !state.in_role.shuts_down
        && state.in_role.drains_until.is_none_or(|until| until < tokio::time::Instant::now());
    let status = if right && alive { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(RoleCheck { role: state.role, state: state.phase.into(), stale })).into_response()
}

/// A member that was cut off during its removal learns of it only from the refusal. No view lists the reader of a spool.
fn is_removed(parts: &Parts) -> bool {
    let is_listed = |view: &View| view.members.iter().any(|one| one.member == parts.config.name);
    parts.config.spool.is_none()
        && parts.view.borrow().as_ref().is_some_and(|view| !is_listed(view))
        || matches!(parts.link.state(), LinkState::Refused { code: Code::NOT_A_MEMBER, .. })
}

/// A member's role and activity.
#[derive(Serialize, JsonSchema)]
pub(super) struct RoleCheck {
    role: MemberRole,
    /// What the agent is doing.
    state: String,
    /// Why a replica is too far behind, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    stale: Option<&'static str>,
}
