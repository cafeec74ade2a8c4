//! Refuses SQL over plain HTTP if the account or the server requires TLS.
//!
//! A server checks that only at a login, and a request may get a pooled connection that is older than the requirement.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use mysql_async::prelude::Queryable;
use plimsoll_mysql::server::Session;
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_node::explain::Code;
use plimsoll_node::http::Busy;
use plimsoll_node::http::refuse;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::pools::Access;
use super::{Api, Error};
use crate::error_count::count;
use crate::fleet::{Need, Seen, Target};
use crate::tls_requirement::{self, QUERIES, TlsRequired};

/// A changed requirement applies after this long.
const CACHED_FOR: Duration = Duration::from_secs(1);
/// Where TLS is optional, an admission is renewed in the background for this long, so that a lost server holds up no read.
const RENEWED_WITHIN: Duration = Duration::from_secs(60);
/// The request that starts a renewal waits this long for its verdict.
const RENEWAL_WAIT: Duration = Duration::from_millis(100);
/// For each server, before the next is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

type Verdict = Result<(), TlsRequired>;

/// The last answer of a server, and when it came.
#[derive(Default)]
pub struct Cache {
    last: Mutex<Option<(Instant, Verdict)>>,
    /// When that answer admitted requests. It can be read while the next one is awaited.
    admitted: watch::Sender<Option<Instant>>,
}

/// Middleware for the routes that run SQL.
pub async fn check(
    State(api): State<Api>,
    Extension(busy): Extension<Arc<Busy>>,
    request: Request,
    next: Next,
) -> Response {
    if busy.is_encrypted() {
        return next.run(request).await;
    }
    match Box::pin(api.usable_verdict()).await {
        Ok(Ok(())) => next.run(request).await,
        Ok(Err(why)) => {
            count(Code::HTTPS_REQUIRED);
            refuse(StatusCode::FORBIDDEN, Code::HTTPS_REQUIRED, format!("{why}: use https://"))
        }
        Err(error) => error.into_response(),
    }
}

impl Api {
    async fn usable_verdict(&self) -> Result<Verdict, Error> {
        let age = self.tls_verdict.admitted.borrow().map(|at| at.elapsed());
        match age.filter(|age| *age < RENEWED_WITHIN && !self.config.tls.is_required()) {
            None => return self.tls_verdict().await,
            Some(age) if age < CACHED_FOR || self.tls_verdict.last.try_lock().is_err() => {}
            Some(_) => {
                let api = self.clone();
                let renewal = tokio::spawn(async move { Box::pin(api.tls_verdict()).await.ok() });
                if let Ok(Ok(Some(verdict))) = timeout(RENEWAL_WAIT, renewal).await {
                    return Ok(verdict);
                }
            }
        }
        Ok(Ok(()))
    }

    /// Asks the source, or else a replica. Concurrent requests share a query.
    async fn tls_verdict(&self) -> Result<Verdict, Error> {
        let deadline = Instant::now() + self.config.max_wait.max(2 * ANSWER_WITHIN);
        let mut cache = self.tls_verdict.last.lock().await;
        if let Some((_, verdict)) = cache.filter(|(at, _)| at.elapsed() < CACHED_FOR) {
            return Ok(verdict);
        }
        let verdict = if let Ok(source) = self.fleet.source()
            && let Ok(verdict) = self.tls_verdict_at(&source, deadline).await
        {
            verdict
        } else {
            let reading = self.fleet.reader(Need::Any, &Seen::default(), deadline).await?;
            self.tls_verdict_at(&reading.target, deadline).await?
        };
        *cache = Some((Instant::now(), verdict));
        self.tls_verdict.admitted.send_replace(verdict.ok().map(|()| Instant::now()));
        Ok(verdict)
    }

    async fn tls_verdict_at(&self, target: &Target, deadline: Instant) -> Result<Verdict, Error> {
        let deadline = deadline.min(Instant::now() + ANSWER_WITHIN);
        let mut conn = self.pools.get(target, Access::Defaults, deadline).await?;
        let checking = async {
            let setting: Option<Vec<u8>> = conn.query_first(QUERIES[0]).await?;
            let account: Option<Vec<u8>> = conn.query_first(QUERIES[1]).await?;
            Ok(tls_requirement::check(setting.as_deref(), account.as_deref()))
        };
        let answer = timeout_at(deadline, checking).await;
        match answer.unwrap_or_else(|late| Err(std::io::Error::from(late).into())) {
            Ok(Err(TlsRequired::Unknown)) | Err(mysql_async::Error::Server(_))
                if !self.config.tls.is_required() =>
            {
                Ok(self.try_without_tls(target).await)
            }
            answer => answer.map_err(Error::driver),
        }
    }

    /// For an account whose requirement cannot be read, such as a proxy user.
    async fn try_without_tls(&self, target: &Target) -> Verdict {
        let server = self.config.server(target.host.clone(), target.port);
        let server = ServerConfig { tls: TlsMode::Disabled, ..server };
        let session = Session::open(&server, ANSWER_WITHIN).await;
        session.map_err(|_| TlsRequired::Unknown)?.close().await;
        Ok(())
    }
}
