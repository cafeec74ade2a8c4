//! SQL over HTTP: `POST /v1/query`, for programs without a driver, without sessions, or behind a load balancer.
//!
//! A request has a statement with its parameters, and read options in headers. The response has typed rows as JSON,
//! the name of the server, and a token that covers the rows. `schemas/openapi.json` describes both, and a test checks
//! the running router against it.
//!
//! Invariants: parameters never become part of the SQL. A request leaves no state in its connection for another to
//! find. A response that fails midway says so. With an `Idempotency-Key` a write runs once, however often and wherever
//! it is sent ([`once`]). Memory is bounded: connections, transactions, bodies, and read-ahead for a slow client.
//!
//! There are no sessions, apart from explicit transactions, and no per-client privileges: all requests run as one
//! server account.

mod answer;
mod defaults;
mod durable;
mod error;
mod limits;
mod once;
mod plain_http;
mod pools;
mod request;
mod routes;
mod run;
mod schema;
mod source;
mod transactions;
mod value;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body as HttpBody;
use axum::extract::{Extension, Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::{Json, body::Bytes};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{OnceCell, oneshot};
use tokio::time::{Instant, interval};
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use self::answer::{AnswerWriter, Begun, Body};
pub use self::error::Error;
use self::pools::Pools;
use self::request::{QueryRequest, SERVED_BY, TIMESTAMP, key, read_body, read_options};
pub use self::routes::describe;
use self::transactions::Transactions;
use crate::fleet::{Fleet, Target};
use plimsoll_mysql::server::Flavor;
use plimsoll_node::config::QueryConfig;
use plimsoll_node::explain::Code;
use plimsoll_node::http::{BoundedListener, Busy, HttpAuth, refuse};
use plimsoll_node::token::Token;
use plimsoll_node::wire;

/// How long requests under way may take when the router stops.
const LAST_ANSWERS: Duration = Duration::from_secs(2);
/// How often idle transactions are expired.
const TICK: Duration = Duration::from_secs(1);
/// How often old answers are removed.
const FORGET: Duration = Duration::from_secs(600);

/// The handlers' state. Clones share it.
#[derive(Clone)]
pub struct Api(Arc<Parts>);

pub struct Parts {
    config: QueryConfig,
    fleet: Fleet,
    pools: Pools,
    transactions: Transactions,
    flavor: OnceCell<Flavor>,
    tls_verdict: plain_http::Cache,
}

impl std::ops::Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Api {
    /// Connects to nothing yet.
    pub fn new(config: QueryConfig, fleet: Fleet) -> Api {
        // The other half of the connections is for requests outside transactions.
        let transactions =
            Transactions::new(config.connections.div_ceil(2), config.transaction_idle);
        let pools = Pools::new(config.clone());
        let (flavor, tls_verdict) = Default::default();
        Api(Arc::new(Parts { config, fleet, pools, transactions, flavor, tls_verdict }))
    }

    /// Binds the port, which also serves the routes in `more`.
    pub async fn listen(self, http_auth: HttpAuth, more: Router) -> Result<Http, wire::Error> {
        let address = self.config.http.clone();
        match BoundedListener::bind(&address, http_auth.clone()).await {
            Ok(listener) => Ok(Http { api: self, more, listener, http_auth }),
            Err(source) => Err(wire::Error::Bind { address, source }),
        }
    }

    fn routes(&self, more: Router) -> Router {
        let (sql, others, document) = routes::all();
        let all = sql
            .route_layer(from_fn_with_state(self.clone(), plain_http::check))
            .merge(others)
            .with_state(self.clone())
            .merge(more)
            .fallback(async || Error::NoPath)
            .method_not_allowed_fallback(async || Error::NoMethod);
        plimsoll_node::http::refuse_unknown_input(all, &document)
    }

    /// Ends idle transactions, and removes stored answers that are old, until `stop`.
    async fn run_maintenance(&self, stop: CancellationToken) {
        tokio::spawn(stop.clone().run_until_cancelled_owned(self.clone().follow_defaults()));
        let (mut tick, mut forget_at) = (interval(TICK), Instant::now() + FORGET);
        while stop.run_until_cancelled(tick.tick()).await.is_some() {
            self.transactions.expire();
            if Instant::now() >= forget_at {
                forget_at = Instant::now() + FORGET;
                let forgetting = stop.run_until_cancelled(self.forget()).await;
                if let Some(Err(error)) = forgetting {
                    tracing::warn!(code = %error.code(), %error, "cannot delete expired idempotent responses");
                }
            }
        }
    }

    async fn forget(&self) -> Result<(), Error> {
        let (_, mut conn, _admission) =
            self.admitted(true, Instant::now() + self.config.max_wait).await?;
        once::forget(&mut conn, self.config.keep_answers.as_secs()).await
    }
}

/// The bound HTTP port.
pub struct Http {
    api: Api,
    more: Router,
    listener: BoundedListener,
    http_auth: HttpAuth,
}

impl Http {
    /// Answers until `stop`.
    pub async fn serve(self, stop: CancellationToken) {
        let Http { api, more, listener, http_auth } = self;
        let routes = api.routes(more);
        let served =
            plimsoll_node::http::serve(listener, http_auth, routes, LAST_ANSWERS, stop.clone());
        let (served, ()) = tokio::join!(served, api.run_maintenance(stop));
        if let Err(error) = served {
            tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "the HTTP server has stopped");
        }
    }
}

async fn query(
    State(api): State<Api>,
    Extension(busy): Extension<Arc<Busy>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let request = match QueryRequest::read(&headers, &body) {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    let (reply, begun) = oneshot::channel();
    // A write continues after its client has disconnected. A retry with its key gets the outcome.
    tokio::spawn(async move {
        let mut writer = AnswerWriter::new(reply);
        match api.answer(&request, &mut writer).await {
            Ok(token) => writer.end(token).await,
            Err(error) => writer.fail(error).await,
        }
        drop(busy);
    });
    match begun.await {
        Ok(Ok(Begun { server, token, body })) => {
            let body = match body {
                Body::Whole(text) => HttpBody::from(text),
                Body::Stream(stream) => HttpBody::from_stream(ReaderStream::new(stream)),
            };
            answered(StatusCode::OK, &server, header_of(&headers, token), body)
        }
        Ok(Err(error)) => error.into_response(),
        Err(_) => broken_off(),
    }
}

/// Options of a transaction.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Begin")]
struct Beginning {
    /// The transaction only reads, and may run on a replica.
    #[serde(default)]
    read_only: bool,
}

async fn begin(State(api): State<Api>, headers: HeaderMap, body: Bytes) -> Response {
    let beginning = async {
        let Beginning { read_only } = read_body(if body.is_empty() { b"{}" } else { &body })?;
        let (name, target) = api.begin(read_only, &read_options(&headers)?).await?;
        let idle = plimsoll_node::config::duration_text(api.config.transaction_idle);
        let body_json = json!(Opened { transaction: name, idle });
        Ok(answered(StatusCode::CREATED, target.name.as_str(), None, body_json.to_string().into()))
    };
    beginning.await.unwrap_or_else(Error::into_response)
}

async fn commit(State(api): State<Api>, Path(name): Path<String>, headers: HeaderMap) -> Response {
    let committing = async {
        let key = key(&headers, name.as_bytes())?;
        // The commit continues after its client has disconnected.
        let done = tokio::spawn(async move { api.commit(&name, key.as_ref()).await }).await;
        let Ok(done) = done else { return Ok(broken_off()) };
        let (target, token): (Target, Option<Token>) = done?;
        let body_json = json!(Committed { timestamp: token.map(|token| token.to_string()) });
        Ok(answered(
            StatusCode::OK,
            target.name.as_str(),
            header_of(&headers, token),
            body_json.to_string().into(),
        ))
    };
    committing.await.unwrap_or_else(Error::into_response)
}

async fn rollback(State(api): State<Api>, Path(name): Path<String>) -> Response {
    match api.transactions.acquire(&name) {
        Ok(mut locked) => {
            drop(api.transactions.remove(&name, &mut locked));
            Json(RolledBack {}).into_response()
        }
        Err(error) => error.into_response(),
    }
}

/// `token`, in the list of tokens that the request has brought, if any.
fn header_of(request: &HeaderMap, token: Option<Token>) -> Option<String> {
    let received = request.get(TIMESTAMP).and_then(|value| value.to_str().ok());
    plimsoll_node::token_list::updated(received.map(str::trim), token)
}

fn answered(status: StatusCode, server: &str, token: Option<String>, body: HttpBody) -> Response {
    let mut answer = (status, [(header::CONTENT_TYPE, "application/json")], body).into_response();
    for (name, value) in [(SERVED_BY, Some(server)), (TIMESTAMP, token.as_deref())] {
        // Names and tokens are printable ASCII.
        if let Some(value) = value.and_then(|value| HeaderValue::from_str(value).ok()) {
            answer.headers_mut().insert(name, value);
        }
    }
    answer
}

fn broken_off() -> Response {
    refuse(StatusCode::INTERNAL_SERVER_ERROR, Code::DEFECT, "the request was interrupted")
}

/// An open transaction.
#[derive(Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Begun")]
struct Opened {
    /// Its ID.
    #[schemars(pattern("^[0-9a-f]{32}$"))]
    transaction: String,
    /// It is rolled back after this long without a request.
    idle: String,
}

/// A committed transaction.
#[derive(Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Committed {
    /// The token, as in the `Plimsoll-Timestamp` header.
    timestamp: Option<String>,
}

/// An empty object.
#[derive(Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RolledBack {}
