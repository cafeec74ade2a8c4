//! Requests to the services under test.
//!
//! A service runs a request's steps on one pooled connection, and answers with a line for each:
//!
//! | Step | Line |
//! |---|---|
//! | `["query", SQL]`, `["prepared", SQL, VALUE]`, `["stream", SQL]` | The first value, `changed N` or `error N` |
//! | `["begin"]`, `["commit"]`, `["rollback"]` | `ok` |
//! | `["call", URL, REQUEST]` | The other service's line and token |
//! | `["flush"]` | None. The response begins, and the later steps run while it streams |
//! | `["fail"]` | None. The handler fails |

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::HeaderMap;
use plimsoll_tower::HEADER;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::support::{Context, Result, http};

/// The body of a request.
#[derive(Serialize, Deserialize, Clone)]
pub struct Request {
    /// The service opens a new pool for a number that it has not seen.
    pub pool: usize,
    pub size: usize,
    pub port: u16,
    pub steps: Vec<Value>,
}

impl Request {
    /// For a new pool of one connection. A session that has read at the source cannot be stale.
    pub fn new(port: u16, steps: &[Value]) -> Request {
        Request { pool: unique(), size: 1, port, steps: steps.to_vec() }
    }

    /// Other steps, for the same pool.
    pub fn then(&self, steps: &[Value]) -> Request {
        Request { steps: steps.to_vec(), ..*self }
    }
}

/// A response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub lines: Vec<String>,
}

impl Reply {
    pub fn token(&self) -> Result<&str> {
        Ok(self.headers.get(HEADER).with_context(|| format!("no token: {self:?}"))?.to_str()?)
    }

    /// The value that the response gives to this cookie.
    pub fn cookie(&self, name: &str) -> Option<&str> {
        self.headers.get_all("set-cookie").iter().find_map(|cookie| {
            cookie.to_str().ok()?.strip_prefix(name)?.strip_prefix('=')?.split(';').next()
        })
    }
}

/// A number for a pool or a row.
pub fn unique() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub async fn post(url: &str, body: Value, headers: HeaderMap) -> Result<Reply> {
    let mut request = http::client().post(url);
    for (name, value) in &headers {
        request = request.header(name, value);
    }
    tokio::task::spawn_blocking(move || {
        let (head, mut body) = request.send_json(body)?.into_parts();
        let lines = body.read_to_string()?.lines().map(str::to_owned).collect();
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, lines })
    })
    .await?
}
