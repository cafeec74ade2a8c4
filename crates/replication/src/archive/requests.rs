//! The HTTP transport for `object_store`. It uses `ureq` and `ring`, which the subcommands already need.
//!
//! Each request runs on its own thread, so that a hung storage blocks neither the runtime nor the process's exit. That
//! is cheap, because requests are large and run one at a time.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use plimsoll_node::certificate;
use tokio::sync::oneshot;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::BYTES_MAX;

/// Reaching the storage.
const CONNECT: Duration = Duration::from_secs(10);
/// Without a byte in either direction.
const STALLED: Duration = Duration::from_secs(30);
/// From the end of a request to its answer: the storage may copy the object around meanwhile.
const ANSWER: Duration = Duration::from_secs(60);
/// The timeout for a whole request. A storage that needs longer for one object is unusable as an archive.
const OVER_ALL: Duration = Duration::from_secs(1800);

/// Headers that make a PUT conditional: of S3 and Azure, and of Google Cloud Storage.
const CONDITIONS: [&str; 2] = ["if-none-match", "x-goog-if-generation-match"];

#[derive(Debug, thiserror::Error)]
#[error("the storage answers a conditional PUT with 501 Not Implemented")]
struct NoConditionalPut;

/// Whether a conditional PUT failed because conditions are switched off or the storage has none.
pub(super) fn lacks_conditional_put(error: &object_store::Error) -> bool {
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |error| error.source());
    matches!(error, object_store::Error::NotImplemented { .. })
        || causes.any(|cause| cause.is::<NoConditionalPut>())
}

/// Makes clients for `object_store`.
#[derive(Debug, Clone)]
pub(super) struct Requests {
    roots: RootCerts,
}

impl Requests {
    /// Trusts the CAs in `ca`, or else those that browsers trust.
    pub fn new(ca: Option<&Path>) -> Result<Requests, certificate::Error> {
        let Some(ca) = ca else { return Ok(Requests { roots: RootCerts::WebPki }) };
        let roots = certificate::chain(ca)?;
        let roots: Vec<_> = roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
        Ok(Requests { roots: RootCerts::new_with_certs(&roots) })
    }
}

impl HttpConnector for Requests {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let plain = options.get_config_value(&ClientConfigKey::AllowHttp);
        let tls = TlsConfig::builder()
            .root_certs(self.roots.clone())
            .unversioned_rustls_crypto_provider(plimsoll_node::crypto::provider())
            .build();
        let config = || {
            ureq::Agent::config_builder()
                .https_only(plain.as_deref() != Some("true"))
                .tls_config(tls.clone())
                .http_status_as_error(false)
                .max_redirects(0)
                .max_redirects_will_error(false)
                .timeout_connect(Some(CONNECT))
                .timeout_per_read(Some(STALLED))
                .timeout_per_write(Some(STALLED))
                .timeout_recv_response(Some(ANSWER))
                .timeout_global(Some(OVER_ALL))
        };
        let direct = plimsoll_node::dns::http_agent(config().proxy(None).build());
        Ok(HttpClient::new(Service {
            usual: plimsoll_node::dns::http_agent(config().build()),
            direct,
        }))
    }
}

#[derive(Debug)]
struct Service {
    /// Uses the environment's proxy.
    usual: ureq::Agent,
    direct: ureq::Agent,
}

/// Whether only this host can reach `host`, like the services that hand out a cloud instance's credentials.
/// A proxy would fail, or answer with its own credentials.
fn bypasses_proxy(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_link_local() || ip.is_loopback(),
        // fd00:ec2::/32 has the IPv6 endpoints of EC2 and EKS.
        Ok(IpAddr::V6(ip)) => ip.segments().starts_with(&[0xfd00, 0xec2]) || ip.is_loopback(),
        Err(_) => ["localhost", "metadata.google.internal"].contains(&host),
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await;
        let body = body.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let conditional = parts.method == Method::PUT
            && CONDITIONS.iter().any(|name| parts.headers.contains_key(*name));
        let (answer, answered) = oneshot::channel();
        let direct = parts.uri.host().is_some_and(bypasses_proxy);
        let agent = if direct { self.direct.clone() } else { self.usual.clone() };
        let asking = move || {
            let answered = match body.is_empty() {
                true => agent.run(Request::from_parts(parts, ())),
                false => agent.run(Request::from_parts(parts, &body[..])),
            };
            // The send fails only if the caller is gone.
            let _ = answer.send(answered.and_then(whole));
        };
        let thread = std::thread::Builder::new().name("archive".to_owned()).spawn(asking);
        thread.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let answered = answered.await;
        let answered = answered.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let response = answered.map_err(|error| HttpError::new(kind(&error), error))?;
        if conditional && response.status() == StatusCode::NOT_IMPLEMENTED {
            // `object_store` would upload again, as after any 5xx, and then hide the status in a private type.
            return Err(HttpError::new(HttpErrorKind::Unknown, NoConditionalPut));
        }
        Ok(response)
    }
}

fn whole(answer: Response<ureq::Body>) -> Result<HttpResponse, ureq::Error> {
    let (parts, mut body) = answer.into_parts();
    let bytes = body.with_config().limit(BYTES_MAX).read_to_vec()?;
    Ok(HttpResponse::from_parts(parts, Bytes::from(bytes).into()))
}

fn kind(error: &ureq::Error) -> HttpErrorKind {
    match error {
        ureq::Error::Timeout(_) => HttpErrorKind::Timeout,
        ureq::Error::Io(_) => HttpErrorKind::Interrupted,
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => HttpErrorKind::Connect,
        _ => HttpErrorKind::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::bypasses_proxy;

    #[test]
    fn only_services_of_this_host_bypass_the_proxy() {
        for host in [
            "169.254.169.254",
            "169.254.170.2",
            "[fd00:ec2::23]",
            "metadata.google.internal",
            "127.0.0.1",
        ] {
            assert!(bypasses_proxy(host), "{host}");
        }
        for host in ["bucket.example", "192.0.2.1", "[2001:db8::1]", "169.254.example"] {
            assert!(!bypasses_proxy(host), "{host}");
        }
    }
}
