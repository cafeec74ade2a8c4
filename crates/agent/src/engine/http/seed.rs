//! The routes under `/v1/seed`, for `plimsoll member rebuild`.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::seed::{SESSIONS_MAX, user_data};
use plimsoll_node::cluster::{AckWhen, causes};
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_replication::report::MemberRole;

use crate::engine::{Backend, Engine, postgres};
use crate::parts::Parts;
use crate::replica::seed_request::SeedOptions;

/// The lowest rate limit, in bytes per second.
const RATE_MIN: u64 = 1024;
/// The timeout of each statement that lists the databases.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn start(
    State(parts): State<Parts>,
    asked: Result<Json<SeedOptions>, JsonRejection>,
) -> Response {
    let bad = |why: String| refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    let options = match asked {
        Ok(Json(options)) => options,
        Err(error) => {
            return bad(format!(
                r#"send JSON such as {{"overwrite": true}}: {}"#,
                error.body_text()
            ));
        }
    };
    if options.parallel.is_some_and(|count| !(1..=SESSIONS_MAX).contains(&count)) {
        return bad(format!("parallel must be from 1 to {SESSIONS_MAX}"));
    }
    if options.max_rate.is_some_and(|rate| rate < RATE_MIN) {
        return bad(format!("max_rate must be at least {RATE_MIN} bytes per second"));
    }
    match obstacle(&parts, &options) {
        Some(why) => refuse(StatusCode::CONFLICT, Code::SEED_REFUSED, why),
        None => store(parts, Some(options)).await,
    }
}

pub(super) async fn cancel(State(parts): State<Parts>) -> Response {
    if parts.seed_requests.pending().is_none() {
        return refuse(StatusCode::CONFLICT, Code::SEED_REFUSED, "this member is not being seeded");
    }
    store(parts, None).await
}

/// The databases whose contents seeding would delete.
pub(super) async fn databases(State(engine): State<Engine>) -> Response {
    let server = match &engine.backend {
        Backend::Mysql(server) => server,
        // Only tables that the agent has created are replaced.
        Backend::PostgresReplica(_) => return Json([(); 0]).into_response(),
        Backend::Postgres(server) => {
            // A server that is down cannot tell, and is replaced only with `overwrite`.
            let names = postgres::replica::seed::databases(server).await;
            return Json(names.unwrap_or_default()).into_response();
        }
        Backend::Witness => {
            return refuse(StatusCode::CONFLICT, Code::SEED_REFUSED, "a witness has no server");
        }
    };
    let list = async {
        let mut session = Session::open(&server.connection, LIST_TIMEOUT).await?;
        let names = user_data(&mut session).await;
        session.close().await;
        names
    };
    match Box::pin(list).await {
        Ok(names) => Json(names).into_response(),
        Err(error) => refuse(StatusCode::CONFLICT, error.code(), causes(&error)),
    }
}

fn obstacle(parts: &Parts, options: &SeedOptions) -> Option<String> {
    let (me, serving, view) = (&parts.config.name, parts.shared.now().serving, parts.view.borrow());
    let Some(view) = view.as_ref() else {
        return Some("the coordinator has not answered yet".to_owned());
    };
    let is_server = parts.config.server_connection().is_some();
    let is_donor = |name| name != me && view.member(name).is_some_and(|member| member.has_server);
    let known = parts.shared.applied_tables.borrow().current.clone();
    let unknown = options.tables.iter().find(|table| !known.contains_key(*table));
    Some(match &options.from {
        _ if parts.shared.now().role == MemberRole::Witness => {
            format!("{me} is a witness: it has no server")
        }
        _ if view.source == *me => {
            format!("{me} is the source: switch over to another server first")
        }
        Some(from) if !is_donor(from) => format!("{from} is not another member with a server"),
        _ if unknown.is_some() && parts.config.postgres().is_none() => {
            format!("{me} is not a PostgreSQL replica, so it can only be rebuilt as a whole")
        }
        _ if unknown.is_some() => {
            format!(
                "{me} does not replicate a table {}: write database.table as the source names it",
                unknown?
            )
        }
        _ if view.ack == AckWhen::Applied && serving && is_server => {
            format!(
                "with ack = \"applied\", COMMITs may need {me} and would wait for the whole copy. Stop its server, \
                 check that COMMITs go on, request the rebuild, and start the server again"
            )
        }
        _ => return None,
    })
}

async fn store(parts: Parts, options: Option<SeedOptions>) -> Response {
    let stored = tokio::task::spawn_blocking(move || parts.seed_requests.set(options)).await;
    match stored.map_err(std::io::Error::other).and_then(|stored| stored) {
        Ok(()) => Json(()).into_response(),
        Err(error) => refuse(
            StatusCode::INTERNAL_SERVER_ERROR,
            Code::LOG_IO,
            format!("cannot write to agent.data_dir: {error}"),
        ),
    }
}
