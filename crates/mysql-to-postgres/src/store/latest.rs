//! The agent's side of `latest_timestamp` in `wait_for.sql`: fetches the source's latest commit for waiting sessions.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_node::config::PostgresConfig;
use plimsoll_replication::ship::latest::LatestCommit;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::connect::Session;

/// The pause between checks for waiting sessions grows from the first to the second while there are none.
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(50);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);

const IS_WANTED: &str =
    "SELECT NOT pg_try_advisory_xact_lock('plimsoll.latest_commit'::regclass::oid::int, 0)";
const ASK: &str = "INSERT INTO plimsoll.latest_commit AS stored DEFAULT VALUES \
                   ON CONFLICT (one) DO UPDATE SET asked = stored.asked + 1 RETURNING asked";
const ANSWER: &str = "UPDATE plimsoll.latest_commit SET answered = $1, \"timestamp\" = $2";

/// Has its own session, because the applier's may be in a long transaction. While it fails, the waiting sessions time out.
pub(crate) async fn serve(
    config: PostgresConfig,
    latest: LatestCommit,
    source: impl Fn() -> Option<String>,
    last_answer: watch::Sender<Option<Instant>>,
) -> Infallible {
    let mut logged = None;
    last_answer.send_replace(Some(Instant::now()));
    loop {
        let Err(error) = Box::pin(answer(&config, &latest, &source, &last_answer)).await;
        // The server's own error, such as a refused login, is an answer. A timeout is not.
        if !error.state().is_empty() {
            last_answer.send_replace(Some(Instant::now()));
        }
        if logged.replace(error.code()) != Some(error.code()) {
            tracing::info!(%error, "cannot serve wait_for calls without a token; retrying");
        }
        sleep(RETRY).await;
    }
}

async fn answer(
    config: &PostgresConfig,
    latest: &LatestCommit,
    source: &impl Fn() -> Option<String>,
    last_answer: &watch::Sender<Option<Instant>>,
) -> Result<Infallible, Error> {
    let session = Session::connect(config).await?;
    let is_wanted = session.prepare(&session.own(IS_WANTED)).await?;
    let mut pause = POLL_MAX;
    loop {
        last_answer.send_replace(Some(Instant::now()));
        if session.query_one(&is_wanted, &[]).await?.try_get(0)? {
            let number: i64 = session.query_one(&session.own(ASK), &[]).await?.try_get(0)?;
            // A slow source must not make this server look frozen.
            last_answer.send_replace(None);
            let timestamp = latest.get(source, Instant::now() + ANSWER_WITHIN).await;
            last_answer.send_replace(Some(Instant::now()));
            if let Some(timestamp) = timestamp {
                let bytes = timestamp.bits().to_be_bytes();
                session.execute(&session.own(ANSWER), &[&number, &bytes.as_slice()]).await?;
            }
            pause = POLL_MIN;
        }
        sleep(pause).await;
        pause = (pause + POLL_MIN).min(POLL_MAX);
    }
}
