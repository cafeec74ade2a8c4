//! `GET /v1/applier`, `POST /v1/applier/retry` and `POST /v1/applier/skip`, for `plimsoll replica`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::apply::skip::{ApplierStatus, Replica, SkipRequest, Stop, history};
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};

use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::replica_binlog::logs_applied;
use crate::engine::mysql::session::CONNECT;
use crate::state::Topic;

/// How long a command waits for the restarted applier to catch up or to stop again.
const OUTCOME_WAIT: Duration = Duration::from_secs(10);
const OUTCOME_POLL: Duration = Duration::from_millis(20);

pub(crate) async fn show(State(parts): State<MysqlParts>) -> Response {
    respond(Box::pin(status(&parts)).await)
}

pub(crate) async fn retry(State(parts): State<MysqlParts>) -> Response {
    respond(Box::pin(retry_stopped(&parts)).await)
}

pub(crate) async fn skip(
    State(parts): State<MysqlParts>,
    request: Result<Json<SkipRequest>, JsonRejection>,
) -> Response {
    let request = request.map_err(|error| error.body_text());
    let request = match request.and_then(|Json(request)| request.validate().map(|()| request)) {
        Ok(request) => request,
        Err(why) => return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why),
    };
    // In a task of its own, so that a client that disconnects does not leave the applier stopped.
    let task = tokio::spawn(async move { Box::pin(skip_stopped(&parts, &request)).await });
    respond(task.await.unwrap_or_else(|error| Err(Coded::new(Code::DEFECT, error.to_string()))))
}

fn respond(result: Result<ApplierStatus, Coded>) -> Response {
    match result {
        Ok(status) => Json(status).into_response(),
        Err(Coded { code, text }) => refuse(StatusCode::CONFLICT, code, text),
    }
}

async fn retry_stopped(parts: &MysqlParts) -> Result<ApplierStatus, Coded> {
    let server = server(parts)?;
    if let Some(stop) = parts.applier_stop() {
        replica(parts, server).prepare_retry(&stop).await?;
        tracing::info!("an operator retries the applier");
        restart(parts, &stop).await;
    }
    status(parts).await
}

async fn skip_stopped(parts: &MysqlParts, request: &SkipRequest) -> Result<ApplierStatus, Coded> {
    let server = server(parts)?;
    let stop = parts.applier_stop();
    let stop = stop.ok_or_else(|| Coded::new(Code::SKIP_REFUSED, "the applier is not stopped"))?;
    let skipped = replica(parts, server).skip(&stop, request).await?;
    tracing::warn!(code = %Code::TRANSACTION_SKIPPED, lsn = skipped.lsn, gtid = skipped.gtid,
        by = skipped.by, reason = skipped.reason, "an operator skipped a transaction");
    // Before the applier runs, or the replica would count as promotable for a moment.
    parts.eligibility.notify(Event::Skipped(skipped)).await;
    restart(parts, &stop).await;
    status(parts).await
}

/// Restarts the applier if it is still at `stop`, and waits for the outcome.
pub(super) async fn restart(parts: &MysqlParts, stop: &Arc<Stop>) {
    if parts
        .applier_stop
        .send_if_modified(|now| now.take_if(|now| Arc::ptr_eq(now, stop)).is_some())
    {
        parts.restart_applier.notify_one();
    }
    outcome(parts).await;
}

/// Waits a while for the applier to apply its backlog or to stop.
pub(super) async fn outcome(parts: &MysqlParts) {
    let backlog_end = *parts.log.visible().borrow();
    let deadline = Instant::now() + OUTCOME_WAIT;
    while Instant::now() < deadline {
        let (state, applied) = (parts.shared.now(), parts.applied.now().map(|(lsn, _)| lsn));
        if parts.applier_stop().is_some() || state.serving && applied >= backlog_end {
            return;
        }
        sleep(OUTCOME_POLL).await;
    }
}

async fn status(parts: &MysqlParts) -> Result<ApplierStatus, Coded> {
    let server = server(parts)?;
    let (stop, mut state) = (parts.applier_stop(), parts.shared.now());
    let mut status = ApplierStatus {
        stopped: stop.is_some(),
        applied_lsn: parts.applied.now().map(|(lsn, _)| lsn),
        error: state.alarms.remove(&Topic::Applier),
        transaction: None,
        skip_refused: None,
        skipped: None,
    };
    if let Some(stop) = stop {
        status.error = Some(stop.error.clone());
        match replica(parts, server).show(&stop).await {
            Ok(transaction) => status.transaction = Some(transaction),
            Err(why) => status.skip_refused = Some(why.text),
        }
    }
    if let Ok(mut session) = Session::open(&server.connection, CONNECT).await {
        status.skipped = history::latest(&mut session).await.ok();
        session.close().await;
    }
    Ok(status)
}

fn server(parts: &MysqlParts) -> Result<&AgentServer, Coded> {
    let is_replica = parts.shared.now().role == MemberRole::Replica;
    parts.config.server().filter(|_| is_replica).ok_or_else(|| {
        Coded::new(Code::WRONG_MEMBER, format!("{} is not a replica", parts.config.name))
    })
}

fn replica<'a>(parts: &'a MysqlParts, server: &'a AgentServer) -> Replica<'a> {
    let visible = *parts.log.visible().borrow();
    Replica {
        server: &server.connection,
        replica_binlog: logs_applied(&parts.shared, server),
        reader: parts.log.reader(),
        visible,
    }
}
