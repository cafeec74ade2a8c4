//! Refuses SQL over plain HTTP if the account or the server requires TLS.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use mysql_async::prelude::Queryable;
use plimsoll_node::config::TlsMode;
use plimsoll_node::explain::Code;
use plimsoll_node::http::Busy;
use plimsoll_node::http::refuse;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::pools::Access;
use super::{Api, Error};
use crate::fleet::{Need, Seen, Target};
use crate::status::count;
use crate::tls_requirement::{self, QUERIES, TlsRequired};

/// A changed requirement applies after this long.
const CACHED_FOR: Duration = Duration::from_secs(1);
/// For each server, before the next is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

type Verdict = Result<(), TlsRequired>;

/// The last answer of a server, and when it came.
#[derive(Default)]
pub struct Cache(Mutex<Option<(Instant, Verdict)>>);

/// Middleware for the routes that run SQL.
pub async fn check(
    State(api): State<Api>,
    Extension(busy): Extension<Arc<Busy>>,
    request: Request,
    next: Next,
) -> Response {
    if busy.is_encrypted() || api.config.tls == TlsMode::Disabled {
        return next.run(request).await;
    }
    match Box::pin(api.tls_verdict()).await {
        Ok(Ok(())) => next.run(request).await,
        Ok(Err(why)) => {
            count(Code::HTTPS_REQUIRED);
            refuse(StatusCode::FORBIDDEN, Code::HTTPS_REQUIRED, format!("{why}: use https://"))
        }
        Err(error) => error.into_response(),
    }
}

impl Api {
    /// Asks the source, or else a replica. Concurrent requests share a query.
    async fn tls_verdict(&self) -> Result<Verdict, Error> {
        let deadline = Instant::now() + self.config.max_wait.max(2 * ANSWER_WITHIN);
        let mut cache = self.tls_verdict.0.lock().await;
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
        Ok(verdict)
    }

    async fn tls_verdict_at(&self, target: &Target, deadline: Instant) -> Result<Verdict, Error> {
        let deadline = deadline.min(Instant::now() + ANSWER_WITHIN);
        let mut conn = self.pools.get(target, Access::Defaults, deadline).await?;
        let ask = async {
            let setting: Option<Vec<u8>> = conn.query_first(QUERIES[0]).await?;
            let account: Option<Vec<u8>> = conn.query_first(QUERIES[1]).await?;
            Ok(tls_requirement::check(setting.as_deref(), account.as_deref()))
        };
        let answer = timeout_at(deadline, ask).await;
        answer.unwrap_or_else(|late| Err(std::io::Error::from(late).into())).map_err(Error::driver)
    }
}
