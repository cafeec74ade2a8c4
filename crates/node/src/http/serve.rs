//! Serves a router with authentication.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::serve::IncomingStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::refusal::refuse;
use super::under_way::UnderWay;
use super::{Access, BoundedListener, HttpAuth, cross_site, read_only};
use crate::explain::{Code, Coded};

/// Health checks, and the dashboard's static files. They say nothing about the cluster.
fn is_public(path: &str) -> bool {
    is_health_check(path) || path == "/" || path.starts_with("/dashboard/")
}

fn is_health_check(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz")
}

/// The routes that applications use.
fn is_for_applications(path: &str) -> bool {
    matches!(
        path,
        "/v1/token" | "/v1/wait" | "/v1/replica" | "/v1/changes" | "/v1/query" | "/v1/transactions"
    )
}

/// Bytes of a request's body: a few words of JSON, or a key of a table in a verification.
const BODY_MAX: usize = 2 << 20;
/// How long the body of a refused request may keep arriving.
const DISCARD_FOR: Duration = Duration::from_secs(2);

impl Connected<IncomingStream<'_, BoundedListener>> for UnderWay {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> UnderWay {
        stream.io().under_way().clone()
    }
}

/// Serves admitted requests until `stop`. Requests in progress then get `last_answers` to finish.
pub async fn serve(
    listener: BoundedListener,
    http_auth: HttpAuth,
    router: Router,
    last_answers: Duration,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let router = router
        .layer(from_fn_with_state((http_auth, listener.idle()), admit))
        .layer(from_fn(shed_excess));
    let router = router.into_make_service_with_connect_info::<UnderWay>();
    let graceful = stop.clone().cancelled_owned();
    let serving = axum::serve(listener, router).with_graceful_shutdown(graceful);
    let too_late = async {
        stop.cancelled().await;
        tokio::time::sleep(last_answers).await;
    };
    tokio::select! {
        served = serving.into_future() => served,
        () = too_late => Ok(()),
    }
}

/// A connection past the limit gets one response.
async fn shed_excess(
    ConnectInfo(under_way): ConnectInfo<UnderWay>,
    request: Request,
    next: Next,
) -> Response {
    if !under_way.is_excess() {
        return next.run(request).await;
    }
    let mut response = if is_for_applications(request.uri().path()) {
        let (head, body) = request.into_parts();
        discard(body, &head.headers);
        let text = "this port has too many HTTP connections: retry, and make the clients' connection pools smaller";
        let body = refuse(StatusCode::SERVICE_UNAVAILABLE, Code::HTTP_CONNECTIONS, text);
        ([(header::RETRY_AFTER, "1")], body).into_response()
    } else {
        next.run(request).await
    };
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

async fn admit(
    State((http_auth, patience)): State<(HttpAuth, Duration)>,
    ConnectInfo(under_way): ConnectInfo<UnderWay>,
    mut request: Request,
    next: Next,
) -> Response {
    if under_way.is_exposed()
        && http_auth.requires_https()
        && !is_health_check(request.uri().path())
    {
        return demand_https(&request);
    }
    let access = match authorize(&http_auth, &request) {
        Ok(access) => access,
        Err(Coded { code, text }) => {
            if code != Code::HTTP_CREDENTIAL {
                return refuse(StatusCode::FORBIDDEN, code, text);
            }
            // Never Basic: a browser would prompt for it, and then send it with other sites' requests.
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer realm=\"plimsoll\"")];
            return (challenge, refuse(StatusCode::UNAUTHORIZED, code, text)).into_response();
        }
    };
    request.extensions_mut().insert(access);
    request.extensions_mut().insert(http_auth);
    let busy = Arc::new(under_way.one());
    request.extensions_mut().insert(Arc::clone(&busy));
    // Read the body here, so that no handler waits for one that trickles in or never arrives.
    let (head, body) = request.into_parts();
    let late = || format!("the request body did not arrive within {} s", patience.as_secs());
    let declared = body.size_hint().lower();
    let read = async {
        if declared > BODY_MAX as u64 {
            discard(body, &head.headers);
            return Err(format!("it has {declared} bytes"));
        }
        to_bytes(body, BODY_MAX).await.map_err(|error| error.to_string())
    };
    let (status, error) = match timeout(patience, read).await {
        Ok(Ok(body)) => {
            let response = next.run(Request::from_parts(head, body.into())).await;
            return match access {
                Access::Full => response,
                Access::ReadOnly => read_only::redacted(response).await,
            };
        }
        Ok(Err(error)) => {
            let limit = BODY_MAX >> 20;
            let error = format!("cannot read the request body (at most {limit} MiB): {error}");
            (StatusCode::BAD_REQUEST, error)
        }
        Err(_) => (StatusCode::REQUEST_TIMEOUT, late()),
    };
    refuse(status, Code::HTTP_REQUEST, error)
}

/// Most clients read a refusal only after they have sent the body, and closing the connection would hide it from them.
fn discard(mut body: Body, headers: &HeaderMap) {
    if !headers.contains_key(header::EXPECT) {
        tokio::spawn(timeout(DISCARD_FOR, async move {
            while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
            {
            }
        }));
    }
}

/// Only the dashboard is redirected: a program that followed would go on sending its token unencrypted first.
fn demand_https(request: &Request) -> Response {
    let host = request.headers().get(header::HOST).map(|host| Authority::try_from(host.as_bytes()));
    if let (Some(Ok(host)), "/") = (host, request.uri().path()) {
        return Redirect::temporary(&format!("https://{host}/")).into_response();
    }
    let text = "this port requires HTTPS from other hosts: use https:// and the CA that `plimsoll config ca` \
                prints; `plimsoll` subcommands take --ca FILE";
    refuse(StatusCode::FORBIDDEN, Code::HTTPS_REQUIRED, text)
}

fn authorize(http_auth: &HttpAuth, request: &Request) -> Result<Access, Coded> {
    let path = request.uri().path();
    if is_public(path) {
        return Ok(Access::ReadOnly);
    }
    let Some((access, proof)) = http_auth.admits(request.headers()) else {
        let text = "missing or wrong HTTP token: send Authorization: Bearer TOKEN with the token in [http] \
         token_file; `plimsoll` subcommands take --token-file or PLIMSOLL_HTTP_TOKEN";
        return Err(Coded::new(Code::HTTP_CREDENTIAL, text));
    };
    let only_reads = read_only::allows(request.method(), path);
    let trusted = http_auth.trusted_origins();
    if let Some(reason) = cross_site::refusal(request.headers(), proof, only_reads, &trusted) {
        return Err(Coded::new(Code::CROSS_SITE, reason));
    }
    if access == Access::ReadOnly && !only_reads {
        let text = "the read-only token allows only status, metrics and timestamps: use the token in [http] token_file";
        return Err(Coded::new(Code::READ_ONLY_TOKEN, text));
    }
    Ok(access)
}
