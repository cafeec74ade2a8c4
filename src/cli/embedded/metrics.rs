//! `--metrics`: `/metrics` and `/healthz` of `tail --source` and `mirror`.
//!
//! They need no token, so they show only numbers, and the codes and titles of errors. A message may quote a row.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use plimsoll_agent::OwnFeeds;
use plimsoll_node::config::HttpAccess;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::lag::Facts;
use crate::cli::progress::Progress;
use crate::http::{BoundedListener, HttpAuth};
use crate::metrics::{DELIVERY_ERROR, DELIVERY_ERRORS, DELIVERY_LAG};
use crate::wall_clock::Time;
use crate::wire;

/// Between two questions to the source where its binlog ends.
const CHECK_EVERY: Duration = Duration::from_secs(1);

struct Metrics {
    feeds: Arc<OnceLock<OwnFeeds>>,
    progress: Progress,
    started: Time,
    /// The log has everything that the source had committed by then.
    captured: Mutex<Option<Time>>,
    /// One request at a time reads the log.
    turn: tokio::sync::Mutex<()>,
}

/// Serves until the process ends.
pub(super) fn serve(
    runtime: &Handle,
    address: &str,
    feeds: Arc<OnceLock<OwnFeeds>>,
    progress: Progress,
) -> anyhow::Result<()> {
    let open = HttpAuth::open(&HttpAccess::default())?;
    let listener = runtime
        .block_on(BoundedListener::bind(address, open.clone()))
        .map_err(|source| wire::Error::Bind { address: address.to_owned(), source })
        .context("--metrics")?;
    let (started, (captured, turn)) = (Time::now(), Default::default());
    let metrics = Arc::new(Metrics { feeds, progress, started, captured, turn });
    let routes = Router::new().route("/metrics", get(scrape)).route("/healthz", get(health));
    let routes = routes.with_state(Arc::clone(&metrics));
    let never = CancellationToken::new();
    runtime.spawn(crate::http::serve(listener, open, routes, Duration::ZERO, never));
    let watch = move || {
        loop {
            let asked = Time::now();
            metrics.feeds.wait().source_end();
            *metrics.captured() = Some(asked);
            std::thread::sleep(CHECK_EVERY);
        }
    };
    std::thread::Builder::new().spawn(watch).map(drop).context("cannot start a thread")
}

impl Metrics {
    fn captured(&self) -> MutexGuard<'_, Option<Time>> {
        self.captured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks its thread.
    fn lag(&self) -> Option<f64> {
        // Before the log is read, which then has those commits.
        let captured = self.captured().map(Time::micros);
        let state = self.progress.now();
        let commit = self.feeds.get()?.commit_time(state.position.as_deref())?;
        let lost_at = state.lost_at.unwrap_or(self.started).micros();
        let without_position = state.position.is_none().then_some(lost_at);
        let (now, started) = (Time::now().micros(), self.started.micros());
        Facts { now, started, captured, commit, without_position }.seconds()
    }
}

async fn scrape(State(metrics): State<Arc<Metrics>>) -> impl IntoResponse {
    let (_turn, reader) = (metrics.turn.lock().await, Arc::clone(&metrics));
    let lag = tokio::task::spawn_blocking(move || reader.lag()).await.ok().flatten();
    let errors = metrics.progress.now().errors();
    let text = [
        gauge(
            DELIVERY_LAG,
            "Age of the oldest commit that is not known to be delivered",
            lag.map(|seconds| format!(" {seconds}")),
        ),
        gauge(DELIVERY_ERRORS, "Errors that last", [format!(" {}", errors.len())]),
        gauge(
            DELIVERY_ERROR,
            "1 while the error lasts",
            errors.iter().map(|code| format!("{{code=\"{code}\"}} 1")),
        ),
    ];
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text.concat())
}

/// A sample is what follows the name.
fn gauge(name: &str, help: &str, samples: impl IntoIterator<Item = String>) -> String {
    let head = format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
    samples.into_iter().fold(head, |text, sample| text + name + &sample + "\n")
}

async fn health(State(metrics): State<Arc<Metrics>>) -> (StatusCode, String) {
    let errors = metrics.progress.now().errors();
    if errors.is_empty() {
        return (StatusCode::OK, "ok\n".to_owned());
    }
    let lines: Vec<_> = errors.iter().map(|code| format!("{code}: {}\n", code.title())).collect();
    (StatusCode::SERVICE_UNAVAILABLE, lines.concat())
}
