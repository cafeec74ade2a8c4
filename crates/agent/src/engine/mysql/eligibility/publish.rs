//! At the source: takes the inventory that replicas compare themselves with.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::{self, Session, text};
use plimsoll_mysql_backend::snapshot::unreadable_views;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::time::{sleep, timeout};
use wal::LogPoint;

use super::ddl::Ddl;
use super::handle::Eligibility;
use super::inventory::{Inventory, Listing, Object, Objects};
use super::time_zones::Checksum;
use crate::engine::mysql::monitor::{Monitor, Turn};
use crate::state::{CatchUp, Shared};

/// After an inventory could not be taken.
const RETRY: Duration = Duration::from_secs(2);
/// An inventory whose DDL is not in the committed log by then is dropped.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The handles that [`publish`] uses.
pub(crate) struct PublishParts {
    pub shared: Shared,
    pub monitor: Monitor,
    pub catch_up: CatchUp,
    pub eligibility: Eligibility,
}

/// Runs until it is dropped with its epoch.
pub(crate) async fn publish(parts: PublishParts, server: ServerConfig) -> Result<(), Error> {
    parts.eligibility.published.send_replace(None);
    let mut state = parts.shared.watch();
    state.wait_for(|state| state.serving).await.map(drop).map_err(|_| Error::task_failed())?;
    // The epoch may have started far back in the binlog.
    parts.catch_up.wait_always().await;
    loop {
        let Err(error) = poll(&parts, &server).await;
        tracing::debug!(error = causes(&error), "the source's objects were not listed");
        sleep(RETRY).await;
    }
}

async fn poll(parts: &PublishParts, server: &ServerConfig) -> Result<Infallible, server::Error> {
    let hostname = parts.monitor.slow.lock(server).await?.value("SELECT @@hostname").await?;
    let hostname = hostname.unwrap_or_default();
    let mut checksum = Checksum::default();
    loop {
        let mut session = parts.monitor.slow.lock(server).await?;
        let time_zones = checksum.get(&mut session).await?;
        sleep(take(parts, session, &server.user, &hostname, time_zones).await?).await;
    }
}

/// Publishes an inventory, and returns the pause before the next.
async fn take(
    parts: &PublishParts,
    mut session: Turn<'_>,
    agent: &str,
    hostname: &str,
    time_zones: Option<String>,
) -> Result<Duration, server::Error> {
    let Some(from) = parts.shared.ack_state().released else { return Ok(RETRY) };
    // DDL reaches the dictionary and the binlog at different moments, but both while it is running.
    let mut running = Ddl::default();
    add_running(&mut session, &mut running).await?;
    let listing = Listing::read(&mut session).await?;
    add_running(&mut session, &mut running).await?;
    // An external source lists its views also for an account that may not copy them.
    let uncopied = unreadable_views(&mut session).await?.into_iter();
    let uncopied: Objects = uncopied.map(|[schema, name]| Object::Table(schema, name)).collect();
    drop(session);
    let pause = listing.pause();
    let caught_up = timeout(CAPTURE_TIMEOUT, parts.catch_up.wait()).await.is_ok();
    let released = parts.shared.ack_state().released;
    if let Some(released) = released.filter(|_| caught_up) {
        let mut objects = listing.objects;
        objects.retain(|object| !object.is_local(agent, hostname));
        let may_lack = |one: &&Object| running.may_change(one) || uncopied.contains(one);
        let changing = objects.iter().filter(may_lack).cloned().collect();
        let through = LogPoint { epoch: released.epoch, lsn: released.lsn };
        let inventory = Inventory {
            id: rand::random(),
            from: from.lsn,
            through,
            objects,
            changing,
            time_zones,
        };
        parts.eligibility.published.send_replace(Some(Arc::new(inventory)));
    }
    Ok(pause)
}

async fn add_running(session: &mut Session, ddl: &mut Ddl) -> Result<(), server::Error> {
    let sql = "SELECT LEFT(INFO, 16384) FROM information_schema.PROCESSLIST WHERE LEFT(INFO, 6) \
               NOT IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE', 'COMMIT') LIMIT 1000";
    for row in session.rows(sql).await? {
        ddl.add(text(&row, 0).as_bytes());
    }
    Ok(())
}
