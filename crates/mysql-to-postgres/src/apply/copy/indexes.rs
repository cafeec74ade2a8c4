//! Indexes the tables that a round has loaded: in a session of its own while the next ones load, and then in both.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::Coded;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::choice::Wanted;
use super::setback::its_own;
use crate::Error;
use crate::connect::Session;
use crate::layout::Layout;
use crate::schema::TableName;

const LOGIN_WITHIN: Duration = Duration::from_secs(2);

/// Loaded tables, each with its number in the round.
pub(super) type Queue = Mutex<mpsc::Receiver<(usize, Layout)>>;
/// By those numbers. An error is the table's own.
pub(super) type Indexed = BTreeMap<usize, Result<Layout, Coded>>;

/// [`work`] in a further session. The copy goes on without it if the role or a pooler has none to spare.
pub(super) async fn help(
    config: &PostgresConfig,
    queue: &Queue,
    wanted: &[Wanted],
) -> Result<Indexed, Error> {
    if wanted.len() > 1
        && let Ok(Ok(session)) = timeout(LOGIN_WITHIN, Box::pin(Session::connect(config))).await
    {
        return work(&session, queue, wanted).await;
    }
    Ok(Indexed::new())
}

/// Takes tables until the queue is closed and empty.
pub(super) async fn work(
    client: &Client,
    queue: &Queue,
    wanted: &[Wanted],
) -> Result<Indexed, Error> {
    let mut done = Indexed::new();
    loop {
        let next = queue.lock().await.recv().await;
        let Some((number, layout)) = next else { return Ok(done) };
        let outcome = create(client, &wanted[number].name, &layout).await?;
        done.insert(number, outcome.map(|()| layout));
    }
}

/// The inner error is the table's own.
pub(super) async fn create(
    client: &Client,
    name: &TableName,
    layout: &Layout,
) -> Result<Result<(), Coded>, Error> {
    let indexes = layout.indexes.iter().map(|index| layout.create_index(index));
    // Autovacuum may hold the new table for a second. The swap's commit flushes this one.
    let settings = ["SET LOCAL lock_timeout=0; SET LOCAL synchronous_commit=off".to_owned()];
    let steps = settings.into_iter().chain(indexes).chain([format!("ANALYZE {}", layout.quoted())]);
    let error =
        match client.batch_execute(&Vec::from_iter(steps).join(";")).await.map_err(Error::from) {
            Ok(()) => return Ok(Ok(())),
            Err(Error::Server { text, state }) if state == SqlState::UNIQUE_VIOLATION.code() => {
                Error::same_key(name, &format!(": {text}"))
            }
            Err(error) => error.during(format_args!("index table {name}")),
        };
    its_own(error).map(Err)
}
