//! Watches the native replicas and CDC tools that read this member's server.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::binlog_readers;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep, sleep_until};
use wal::Gtid;

use super::RejoinParts;
use super::discarded::list;
use crate::engine::mysql::replica_binlog::logs_applied;
use crate::inquiry::{Inquiry, ask_once};
use crate::state::Topic;

const PERIOD: Duration = Duration::from_secs(1);
/// Only the readers of a source can receive transactions that a failover removes.
const PERIOD_AT_SOURCE: Duration = Duration::from_millis(500);
/// With a long process list, the pause is this many times what reading it took.
const PAUSE_FACTOR: u32 = 100;
const PERIOD_MAX: Duration = Duration::from_secs(5);
/// How long a reader that has disconnected is remembered.
const REMEMBERED: Duration = Duration::from_secs(600);
/// After a tail was discarded, how often the source is asked for readers that have moved there.
const ASK_SOURCE: Duration = Duration::from_secs(3);
/// Time to point a reader at the new source, before the alarm.
const GRACE: Duration = Duration::from_secs(10);

/// Runs in every role.
pub(crate) async fn watch(parts: RejoinParts) {
    let Some(server) = parts.config.server() else { return };
    loop {
        let Err(error) = Box::pin(poll(&parts, server)).await;
        tracing::debug!(error = causes(&error), "the binlog's readers are not known");
        sleep(PERIOD).await;
    }
}

async fn poll(parts: &RejoinParts, server: &AgentServer) -> Result<Infallible, Error> {
    let mut known = binlog_readers::Readers::default();
    let seen_now = |name| (name, Instant::now());
    let mut seen: BTreeMap<String, Instant> =
        parts.discarded.readers().await.into_iter().map(seen_now).collect();
    let (mut alarm_due, mut source_due) = (Instant::now() + GRACE, Instant::now());
    loop {
        let mut session = parts.monitor.quick.lock(&server.connection).await?;
        let began = Instant::now();
        let readers = known.list(&mut session, &server.connection).await?;
        drop(session);
        parts.readers.send_replace(readers.clone());
        let state = parts.shared.now();
        let period = if state.role == MemberRole::Source { PERIOD_AT_SOURCE } else { PERIOD };
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(period, PERIOD_MAX);
        seen.extend(readers.iter().cloned().map(seen_now));
        // A server that is out of service may have a tail that is not recorded yet.
        seen.retain(|_, at| !state.serving || at.elapsed() < REMEMBERED);
        let is_source = state.role == MemberRole::Source && state.serving;
        parts.discarded.set_readers(seen.keys().cloned().collect(), is_source).await?;
        if began >= source_due && parts.discarded.is_watching().await {
            source_due = began + ASK_SOURCE;
            parts.discarded.suspect(&readers | &at_source(parts).await).await?;
        }
        let unlogged = state.role == MemberRole::Replica
            && state.serving
            && !logs_applied(&parts.shared, server);
        if !unlogged || readers.is_empty() {
            alarm_due = began + GRACE;
            parts.shared.alarm(Topic::BinlogReaders, None);
        } else if began >= alarm_due {
            alarm_due = began + GRACE;
            parts.shared.alarm(Topic::BinlogReaders, left_behind(parts, readers).await);
        }
        sleep_until(plimsoll_node::poll::next(period) + (pause - period)).await;
    }
}

async fn left_behind(parts: &RejoinParts, mut readers: BTreeSet<String>) -> Option<Coded> {
    // An idle server notices only at a heartbeat that a replica has moved. An account can have several readers.
    let moved = at_source(parts).await;
    readers.retain(|name| !(name.starts_with("server_id ") && moved.contains(name)));
    let text = format!(
        "these binlog readers get no changes, because this replica does not write them to its binlog: {}. \
         Point them at the source",
        list(&readers)
    );
    (!readers.is_empty()).then(|| Coded::new(Code::READER_LEFT, text))
}

/// The readers of the current source; none if it does not answer.
async fn at_source(parts: &RejoinParts) -> BTreeSet<String> {
    let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
    let Some(source) = source else { return BTreeSet::new() };
    ask_once(&parts.view, &parts.identity, &source, Inquiry::BinlogReaders)
        .await
        .unwrap_or_default()
}

/// Records a former source's tail before it is undone or truncated. `what` describes one without GTIDs.
pub(crate) async fn record_tail(
    parts: &RejoinParts,
    gtids: &[Gtid],
    what: &str,
) -> Result<(), Error> {
    let set: GtidState = gtids.iter().cloned().collect();
    let tail = match gtids {
        [] => what.to_owned(),
        [first @ Gtid::Mariadb { .. }, .., last] => format!("{first} to {last}"),
        _ => set.to_string(),
    };
    parts.discarded.add(&set, Some(tail), true).await
}
