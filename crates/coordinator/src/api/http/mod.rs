//! The HTTP API. Only the leader answers; a standby refuses, and names it as `leader`.

pub mod bodies;
mod dashboard;
mod failover;
mod membership;
mod modes;
mod monitoring;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, FromRequestParts};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::{BoundedListener, HttpAuth, refuse};
use plimsoll_node::openapi::{Document, Route, Routes};
use plimsoll_node::renewal::ProcessCredentials;
use plimsoll_replication::ship::latest::LatestCommit;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failover::policy::Policy;
use crate::leader::recorder;
use crate::leader::term::{self, Leadership, Term};
use crate::managed::Peers;
use crate::observed::cluster::Observed;
use crate::observed::delays::Delays;
use crate::status::{Status, slow_failover, status};

/// No request needs a body.
const BODY_BYTES: usize = 1024;
/// How long requests in progress may take when the coordinator stops.
const LAST_ANSWERS: Duration = Duration::from_secs(2);

const STANDBY: (u16, &str) = (503, "This coordinator is not the leader, or is stopping.");

/// The handlers' shared state.
pub(crate) struct Api {
    name: String,
    leaderships: watch::Receiver<Leadership>,
    /// With `coordinator.managed_etcd`.
    peers: Option<Peers>,
    process_credentials: ProcessCredentials,
    turn: AtomicUsize,
    latest: LatestCommit,
    policy: Policy,
    slow_failover: Duration,
    history: watch::Receiver<recorder::Current>,
}

impl Api {
    /// `name` is the cluster's, from the configuration.
    pub(crate) fn new(
        name: String,
        (policy, slow_failover): (Policy, Duration),
        (leaderships, peers): (watch::Receiver<Leadership>, Option<Peers>),
        process_credentials: ProcessCredentials,
        history: watch::Receiver<recorder::Current>,
    ) -> Api {
        let (turn, latest) =
            (AtomicUsize::new(0), LatestCommit::new(&process_credentials.identity));
        Api {
            name,
            leaderships,
            peers,
            process_credentials,
            turn,
            latest,
            policy,
            slow_failover,
            history,
        }
    }
}

/// An extractor for routes that only the leader serves. A standby rejects the request and names the leader.
struct Leading {
    api: Arc<Api>,
    term: Arc<Term>,
}

impl FromRequestParts<Arc<Api>> for Leading {
    type Rejection = Response;

    async fn from_request_parts(_: &mut Parts, api: &Arc<Api>) -> Result<Leading, Response> {
        let leadership = term::settled(api.leaderships.clone()).await;
        let why = match leadership.term() {
            Ok(term) => {
                if api.peers.is_some() {
                    term.wait_for_agents().await;
                }
                return Ok(Leading { api: api.clone(), term });
            }
            Err(why) => why,
        };
        let (Coded { code, text }, leader) = match &api.peers {
            Some(peers) => peers.refusal(why),
            None => (why, leadership.leader().map(|leader| leader.http.clone())),
        };
        let body = json!({"error": text, "code": code, "leader": leader});
        Err((StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response())
    }
}

impl Deref for Leading {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}

impl Leading {
    fn status(&self) -> Status {
        let (api, snapshot, reports) = (&self.api, self.core.snapshot(), self.reports.lock());
        let mut status = status(&api.name, Observed::now(&snapshot, &reports), &api.policy);
        status.certificates = api.process_credentials.certificates();
        status.alarms.extend(api.process_credentials.warnings());
        status.alarms.extend(slow_failover::alarm(
            &snapshot,
            &reports,
            api.slow_failover,
            Instant::now(),
        ));
        status
    }

    /// The members in the order of their weights, by current measurements.
    fn order(&self) -> Option<Vec<MemberName>> {
        Delays::new(&self.core.snapshot(), &self.reports.lock(), Instant::now()).order()
    }
}

/// Answers until `stop`.
pub(crate) async fn serve(
    listener: BoundedListener,
    http_auth: HttpAuth,
    api: Api,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let (router, document) = routes();
    let router = router
        .fallback(|| async { refuse(StatusCode::NOT_FOUND, Code::HTTP_REQUEST, "no such path") })
        .layer(DefaultBodyLimit::max(BODY_BYTES))
        .with_state(Arc::new(api));
    let router = plimsoll_node::http::refuse_unknown_input(router, &document);
    plimsoll_node::http::serve(listener, http_auth, router, LAST_ANSWERS, stop).await
}

/// The coordinator's OpenAPI document.
pub fn describe() -> serde_json::Value {
    routes().1
}

fn routes() -> (Router<Arc<Api>>, serde_json::Value) {
    let mut document = Document::new("coordinator");
    let router = Routes::collect(&mut document, |api| {
        monitoring::routes(api);
        dashboard::routes(api);
        membership::routes(api);
        failover::routes(api);
        modes::routes(api);
    });
    let summary = "Cluster status and administration, at `coordinator.http`. A standby coordinator serves only \
         `/healthz`, `/metrics`, `/v1/access`, `/v1/explain` and the dashboard's files; \
         elsewhere it answers 503 and names the `leader`.";
    (router, document.finish(summary))
}

/// Axum rejects a query string that does not parse, in plain text.
fn parsed(route: Route<'_>) -> Route<'_> {
    route.text(400, "text/plain", "")
}

fn stopping() -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, Code::STOPPING, "the coordinator is stopping")
}
