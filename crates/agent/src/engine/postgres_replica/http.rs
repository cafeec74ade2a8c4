//! The routes under `/v1/postgres`, for `plimsoll verify` and `plimsoll detach` at a PostgreSQL replica.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql_to_postgres::member::Member;
use plimsoll_mysql_to_postgres::verify::{Limit, Outcome};
use plimsoll_mysql_to_postgres::{detach, verify};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;

use crate::engine::mysql::definitions::asker;
use crate::engine::mysql::parts::MysqlParts;

const NOTICE: Duration = Duration::from_secs(2);

pub(crate) async fn verify(
    State(parts): State<MysqlParts>,
    request: Result<Json<verify::Request>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(request)) => answer(Box::pin(compare(&parts, &request)).await),
        Err(error) => refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error.body_text()),
    }
}

pub(crate) async fn detach(
    State(parts): State<MysqlParts>,
    request: Result<Json<detach::Request>, JsonRejection>,
) -> Response {
    match (request, member(&parts)) {
        (Err(error), _) => refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error.body_text()),
        (_, Err(why)) => answer::<()>(Err(why)),
        (Ok(Json(request)), Ok(member)) => {
            let detached = Box::pin(detach::detach(&member, &request, asker(&parts))).await;
            answer(detached.map_err(|error| error.coded()))
        }
    }
}

fn answer<T: serde::Serialize>(result: Result<T, Coded>) -> Response {
    match result {
        Ok(body) => Json(body).into_response(),
        Err(Coded { code, text }) => refuse(StatusCode::CONFLICT, code, text),
    }
}

fn member(parts: &MysqlParts) -> Result<Member, Coded> {
    let name = parts.config.name.clone();
    let Some(config) = parts.config.postgres() else {
        return Err(Coded::new(Code::WRONG_MEMBER, format!("{name} is not a PostgreSQL replica")));
    };
    let view = parts.view.borrow();
    let source = view.as_ref().and_then(|view| view.member(&view.source));
    Ok(Member {
        name,
        config: Arc::new(config.clone()),
        identity: parts.identity.clone(),
        log: parts.log.reader().clone(),
        source: source.map(|source| (source.member.clone(), source.listen.clone())),
    })
}

/// Runs under a lease like any verification: the applier is released, and the comparison ends, when the lease does.
async fn compare(parts: &MysqlParts, request: &verify::Request) -> Result<verify::Report, Coded> {
    let (member, id) = (member(parts)?, &request.id);
    let (verifications, hold) = (&parts.verifications, &parts.hold);
    let name = member.name.as_str();
    verifications
        .begin(id, name, hold)
        .map_err(|error| Coded::new(error.code(), causes(&error)))?;
    let set = |limit| {
        // Without the lease nothing is held, and the comparison is about to be dropped.
        let _ = verifications.renew_and(id, name, || match limit {
            Limit::Here => hold.here(),
            Limit::UpTo(lsn) => hold.up_to(lsn),
            Limit::None => hold.release(),
        });
    };
    let error = tokio::select! {
        () = verifications.ended(id) => Coded::new(Code::VERIFY_LEASE_OVER, "the verification's lease has ended"),
        done = Box::pin(verify::verify(&member, request, &set)) => match done {
            Ok(report) => {
                withdrawn(parts, &report).await;
                return Ok(report);
            }
            Err(error) => error.coded(),
        },
    };
    let state = parts.shared.now();
    let alarms = state
        .alarms
        .values()
        .filter(|alarm| ![error.code, Code::POSTGRES_COPYING].contains(&alarm.code));
    let alarms: Vec<String> =
        alarms.map(|alarm| format!(" ({}: {})", alarm.code, alarm.text)).collect();
    Err(Coded::new(error.code, format!("{}{}", error.text, alarms.concat())))
}

/// Gives the applier time to notice the differences, so that `/v1/wait` knows of them when the report arrives.
async fn withdrawn(parts: &MysqlParts, report: &verify::Report) {
    let different =
        report.tables.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Different { .. }));
    let names: Vec<&String> = different.map(|(name, _)| name).collect();
    let (mut tables, mut all) = (parts.shared.applied_tables.subscribe(), parts.applied.watch());
    let noticed = async {
        let _ = tables
            .wait_for(|now| names.iter().all(|name| now.current.get(*name) != Some(&true)))
            .await;
        let _ = all.wait_for(|applied| applied.is_none() || names.is_empty()).await;
    };
    // An applier that is blocked advances no token either.
    let _ = tokio::time::timeout(NOTICE, noticed).await;
}
