//! Refuses a connection pooler that would pass a session's settings, locks or prepared statements to other clients.
//!
//! No pooler reports its mode, so this module detects it, with statements that have no lasting effect.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::login::{Connection, Failure};

/// Overrides defaults that can fail a query, for that query only.
const FOR_ONE_QUERY: &str = "SET LOCAL statement_timeout=0; SET LOCAL transaction_isolation='read committed'; \
    SET LOCAL search_path=pg_catalog";
/// A pooler starts its backends itself, and changes their `application_name` later, if at all.
const GOT_OUR_STARTUP_PACKET: &str = "SELECT 1 FROM pg_settings WHERE name='application_name' AND source='client' \
    AND setting='plimsoll'";
const BACKEND: &str = "SELECT pg_backend_pid()";
/// Changes nothing. Some poolers reset a backend only after a SET.
const LAST_STATEMENT: &str = "SET application_name=plimsoll /* pooler check */";
/// Other clients can hide that a backend is shared, but hardly so many times in a row.
const ROUNDS: usize = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

const SHARES: &str = "this address is a connection pooler in transaction or statement mode, where other clients would \
    get Plimsoll's session settings: connect to PostgreSQL's own port, or to a pool with pool_mode=session";
const KEEPS: &str = "this address is a connection pooler that does not reset a session for its next client, who would \
    get Plimsoll's settings: connect to PostgreSQL's own port, or set server_reset_query=DISCARD ALL in the pooler";

/// Succeeds if `session` has a backend to itself, whose state ends with it. `connect` repeats its login.
pub(crate) async fn admit<F: Future<Output = Result<Connection, Failure>>>(
    session: &Client,
    connect: impl FnOnce() -> F,
) -> Result<(), Failure> {
    if value(session, GOT_OUR_STARTUP_PACKET).await?.is_some() {
        return Ok(());
    }
    let own = value(session, BACKEND).await?;
    let (second, connection) = connect().await?;
    let Some(other) = backend_unless_queued(&second, session).await? else { return Ok(()) };
    let mut is_shared = own.as_ref() == Some(&other);
    for _ in 0..ROUNDS {
        // Twice, because a pooler may hand out two backends in turn.
        for (client, expected) in [(session, own.as_ref()), (&second, Some(&other))] {
            for _ in 0..2 {
                is_shared = is_shared || value(client, BACKEND).await?.as_ref() != expected;
            }
        }
    }
    if is_shared {
        return Err(Failure::Unfit(SHARES.to_owned()));
    }
    second.batch_execute(LAST_STATEMENT).await?;
    // Without its client, the connection sends Terminate and ends.
    drop(second);
    drop(connection.await);
    wait_for_reset(session, &other).await
}

/// `None` if the pool is full, and `session` overtakes `second` in the queue: then it keeps its backend while it is
/// idle.
async fn backend_unless_queued(
    second: &Client,
    session: &Client,
) -> Result<Option<String>, Failure> {
    let mut asked = pin!(value(second, BACKEND));
    if let Ok(answer) = timeout(ANSWER_TIMEOUT, &mut asked).await {
        return answer;
    }
    value(session, BACKEND).await?;
    timeout(ANSWER_TIMEOUT, asked).await.unwrap_or(Ok(None))
}

async fn wait_for_reset(session: &Client, backend: &str) -> Result<(), Failure> {
    let backend = postgres_protocol::escape::escape_literal(backend);
    let untouched =
        format!("SELECT 1 FROM pg_stat_activity WHERE pid={backend} AND query='{LAST_STATEMENT}'");
    let deadline = Instant::now() + 2 * ANSWER_TIMEOUT;
    while value(session, &untouched).await?.is_some() {
        if Instant::now() > deadline {
            return Err(Failure::Unfit(KEEPS.to_owned()));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// The first column of the first row. It is one transaction, and prepares no statement.
async fn value(client: &Client, query: &str) -> Result<Option<String>, Failure> {
    let messages = client.simple_query(&format!("{FOR_ONE_QUERY}; {query}")).await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
        _ => None,
    }))
}
