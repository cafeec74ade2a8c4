//! Refuses the routes that need a binlog, in a cluster whose source is PostgreSQL.

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use plimsoll_node::explain::{Coded, MysqlOnly};
use plimsoll_node::http::refuse;

use crate::parts::Parts;

/// A layer over all routes.
pub(super) async fn guard(State(parts): State<Parts>, request: Request, next: Next) -> Response {
    match feature(request.uri()).filter(|_| has_postgres_source(&parts)) {
        Some(feature) => {
            let Coded { code, text } = feature.refusal();
            refuse(StatusCode::CONFLICT, code, text)
        }
        None => next.run(request).await,
    }
}

/// Works even while no coordinator is reachable.
fn has_postgres_source(parts: &Parts) -> bool {
    parts.config.postgres_server().is_some()
        || parts.view.borrow().as_ref().is_some_and(|view| view.log_format.is_postgres())
        || wal::postgres::holds_wal(parts.log.reader())
}

fn feature(uri: &Uri) -> Option<MysqlOnly> {
    let has_gtid = |query: &str| query.split('&').any(|pair| pair.starts_with("gtid="));
    let mut path = uri.path().strip_prefix("/v1/")?.split('/');
    Some(match (path.next()?, path.next()) {
        ("token", _) if uri.query().is_some_and(has_gtid) => MysqlOnly::Gtid,
        ("adopt", _) => MysqlOnly::Adopt,
        ("applier", _) => MysqlOnly::Applier,
        ("changes" | "consumers" | "binlog" | "resync", _) => MysqlOnly::ChangeFeed,
        ("eligibility", Some("accept")) => MysqlOnly::Accept,
        ("rejoin", _) => MysqlOnly::Rejoin,
        ("verify", _) | (_, Some("verify" | "verified")) => MysqlOnly::Verify,
        _ => return None,
    })
}
