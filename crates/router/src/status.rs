//! What an operator sees of a router, at `router.http` and at the port of SQL over HTTP: health, status and metrics.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use metrics::gauge;
use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::metrics as names;
use plimsoll_node::openapi::{Document, Routes};
use plimsoll_node::renewal::ProcessCredentials;
use schemars::JsonSchema;
use serde::Serialize;

use super::fleet::{Fleet, Role, ServerStatus};
use super::mysql::Sessions;

/// The state that the status routes report on.
pub struct Watched {
    pub fleet: Fleet,
    pub sessions: Arc<Sessions>,
    /// `router.connections`.
    pub limit: usize,
    pub process_credentials: ProcessCredentials,
    pub exporter: names::Exporter,
}

/// The router's status.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Status {
    version: &'static str,
    /// The member whose server takes writes, or `null`.
    source: Option<String>,
    /// Open MySQL protocol sessions.
    sessions: usize,
    servers: Vec<ServerStatus>,
    certificates: Vec<CertificateStatus>,
}

impl Watched {
    /// The routes that both ports have.
    pub fn routes(self) -> Router {
        Routes::collect(&mut Document::new("router"), routes).with_state(Arc::new(self))
    }
}

pub(crate) fn routes(api: &mut Routes<Arc<Watched>>) {
    api.metrics_and_secrets(metrics);
    api.open("/readyz", ready, "ready", "Check that the router can serve a new client")
        .text(200, "text/plain", "`ok`")
        .text(503, "text/plain", "No server is usable, this router cannot reach a working source, or `router.connections` is reached.");
    api.get("/v1/status", status, "status", "Get the cluster as this router sees it")
        .json::<Status>(200, "The router's status.");
}

/// A missing source is no reason: every router would leave the load balancer during a failover.
async fn ready(State(watched): State<Arc<Watched>>) -> (StatusCode, &'static str) {
    let fleet = &watched.fleet;
    if fleet.source().is_err() && !fleet.targets().iter().any(|(_, usable)| *usable) {
        (StatusCode::SERVICE_UNAVAILABLE, "no server is usable; see /v1/status\n")
    } else if fleet.is_cut_off() {
        (StatusCode::SERVICE_UNAVAILABLE, "this router cannot reach the source (PLM772)\n")
    } else if watched.sessions.count() >= watched.limit {
        (StatusCode::SERVICE_UNAVAILABLE, "router.connections is reached\n")
    } else {
        (StatusCode::OK, "ok\n")
    }
}

async fn status(State(watched): State<Arc<Watched>>) -> Json<Status> {
    Json(Status {
        version: env!("CARGO_PKG_VERSION"),
        source: watched.fleet.source().ok().map(|source| source.name.to_string()),
        sessions: watched.sessions.count(),
        servers: watched.fleet.status(),
        certificates: watched.process_credentials.certificates(),
    })
}

async fn metrics(State(watched): State<Arc<Watched>>) -> Response {
    let text = watched.exporter.render_with(|| set_gauges(&watched));
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

fn set_gauges(watched: &Watched) {
    gauge!(names::ROUTER_SESSIONS).set(watched.sessions.count() as f64);
    for server in watched.fleet.status() {
        let set = |metric: &'static str, value: f64| {
            gauge!(metric, "server" => server.name.to_string()).set(value);
        };
        set(names::ROUTER_USABLE, f64::from(u8::from(server.usable)));
        set(names::ROUTER_SOURCE, f64::from(u8::from(server.role == Some(Role::Source))));
        // NaN if the lag is unknown.
        set(names::ROUTER_LAG, server.lag_seconds.unwrap_or(f64::NAN));
        set(names::ROUTER_READS, f64::from(server.reads));
        set(names::ROUTER_READ, server.read_seconds);
    }
    for certificate in watched.process_credentials.certificates() {
        let left = certificate.seconds_left as f64;
        gauge!(names::CERTIFICATE_EXPIRY, "key" => certificate.key).set(left);
    }
}
