//! Keeps a replica's time zone tables equal to the source's.
//!
//! The source's inventory has a checksum of its tables, which may be some seconds old. A replica with another one
//! fetches the rows. They count only if the log has no change to those tables between what the replica has applied and
//! the moment at which the source read them. The same condition lets the replica load them while its applier runs.

use std::time::Duration;

use anyhow::{Context, ensure};
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::snapshot::Later;
use plimsoll_mysql_backend::time_zones::{self, TimeZones};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use wal::{LogPoint, Lsn};

use super::EligibilityParts;
use super::errant::is_replica;
use super::fetch::Fetched;
use super::handle::Event;
use super::inventory::NEAR;
use crate::inquiry::{Inquiry, Peer};
use crate::state::{CatchUp, Shared};

/// For each statement.
const DEADLINE: Duration = Duration::from_secs(60);
/// For the log to get what the source has committed.
const LOG_WITHIN: Duration = Duration::from_secs(5);
/// A checksum is kept for this many times what computing it took.
const KEPT_FACTOR: u32 = 200;
const KEPT_MAX: Duration = Duration::from_secs(30);
/// Between two fetches of the rows for the same pair of checksums.
const RETRY: Duration = Duration::from_secs(10);

/// A server's checksum, computed again as often as its cost allows.
#[derive(Default)]
pub(super) struct Checksum {
    value: Option<String>,
    until: Option<Instant>,
}

impl Checksum {
    /// `None` if the tables cannot be read.
    pub async fn get(&mut self, session: &mut Session) -> Result<Option<String>, server::Error> {
        let began = Instant::now();
        if self.until.is_none_or(|until| began >= until) {
            self.value = match time_zones::checksum(session).await {
                // They are locked for a load.
                Err(error) if error.number().is_some() => return Ok(None),
                read => read?,
            };
            self.until = Some(began + (began.elapsed() * KEPT_FACTOR).min(KEPT_MAX));
        }
        Ok(self.value.clone())
    }
}

/// The source's tables, read between two records of the log.
#[derive(Serialize, Deserialize)]
pub(crate) struct AtSource {
    /// All changes up to this record are reflected.
    from: Lsn,
    /// No change after this one is.
    through: LogPoint,
    zones: TimeZones,
}

/// Answers [`Inquiry::TimeZones`]. `None` at a replica, and if the server or the quorum does not answer.
pub(crate) async fn at_source(
    shared: &Shared,
    catch_up: &CatchUp,
    server: &ServerConfig,
) -> Option<AtSource> {
    let from = shared.ack_state().released?.lsn;
    let mut session = Session::open(server, DEADLINE).await.ok()?;
    let zones = TimeZones::read(&mut session).await;
    session.close().await;
    // Other sessions see a write to MariaDB's tables before its COMMIT has returned.
    timeout(LOG_WITHIN, catch_up.wait_always()).await.ok()?;
    let released = shared.ack_state().released?;
    let through = LogPoint { epoch: released.epoch, lsn: released.lsn };
    Some(AtSource { from, through, zones: zones.ok()?? })
}

/// Compares the checksum of each inventory with the replica's.
pub(super) async fn follow(
    parts: EligibilityParts,
    server: ServerConfig,
    mut fetched: watch::Receiver<Fetched>,
) {
    let (mut checksum, mut tried) = (Checksum::default(), None);
    while fetched.changed().await.is_ok() {
        let Some(inventory) = fetched.borrow_and_update().clone() else { continue };
        let Some(theirs) = inventory.time_zones.clone() else { continue };
        let own = async { checksum.get(&mut *parts.monitor.slow.lock(&server).await?).await };
        let Ok(Some(own)) = own.await else { continue };
        if own == theirs {
            clear(&parts).await;
            continue;
        }
        let is_near = parts.applied.now().is_some_and(|(lsn, _)| lsn.plus(NEAR) >= inventory.from);
        let pair = (theirs, own);
        let is_due = |(last, at): &(_, Instant)| *last != pair || at.elapsed() >= RETRY;
        if !is_near || !tried.as_ref().is_none_or(is_due) {
            continue;
        }
        if let Err(error) = Box::pin(reconcile(&parts, &server, &pair.0)).await {
            tracing::debug!(error = format!("{error:#}"), "the time zone tables were not compared");
        }
        (checksum, tried) = (Checksum::default(), Some((pair, Instant::now())));
    }
}

fn has_finding(parts: &EligibilityParts, code: Code) -> bool {
    parts.shared.now().eligibility.reasons.iter().any(|reason| reason.code == code)
}

async fn clear(parts: &EligibilityParts) {
    if has_finding(parts, Code::TIME_ZONES_DIFFER) {
        parts.eligibility.notify(Event::TimeZones(None)).await;
    }
}

/// Records a difference, and removes it if automatic repairs are allowed. `checksum` is the source's.
async fn reconcile(
    parts: &EligibilityParts,
    server: &ServerConfig,
    checksum: &str,
) -> anyhow::Result<()> {
    let source = parts.view.borrow().as_ref().context("no source is known")?.source.clone();
    let mut peer = Peer::connect(&parts.view, &parts.identity, &source).await?;
    let theirs: Option<AtSource> = peer.ask(Inquiry::TimeZones).await?;
    let theirs = theirs.context("the source cannot read its tables")?;
    let arrived = async {
        while parts.log.reader().written() < Some(theirs.through) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LOG_WITHIN, arrived).await?;
    let mut session = Session::open(server, DEADLINE).await?;
    let done = async {
        let (applied, _) = parts.applied.now().context("nothing is applied")?;
        let from = applied.min(theirs.from);
        ensure!(is_replica(&mut session).await?, "the server is no replica");
        let own = TimeZones::read(&mut session).await?.context("its tables cannot be read")?;
        unchanged_since(parts, from).await?;
        if own != theirs.zones {
            let found = Event::TimeZones(Some(checksum.to_owned()));
            parts.eligibility.record(found).await.map_err(anyhow::Error::msg)?;
            ensure!(may_repair(parts), "no automatic repair");
            if let Err(error) = load(parts, &mut session, &theirs.zones, from).await {
                let error = format!("{error:#}");
                tracing::warn!(code = %Code::TIME_ZONES_DIFFER, error, "cannot copy the source's time zone tables");
                return Ok(());
            }
            tracing::info!("copied the source's time zone tables");
        }
        clear(parts).await;
        Ok(())
    }
    .await;
    session.close().await;
    done
}

/// The finding keeps the server from being promoted meanwhile. An operator may have accepted it.
fn may_repair(parts: &EligibilityParts) -> bool {
    parts.config.auto_repair
        && !parts.link.controls().paused
        && parts.shared.now().seeding.is_none()
        && has_finding(parts, Code::TIME_ZONES_DIFFER)
        && !has_finding(parts, Code::ERRANT_TRANSACTIONS)
}

async fn load(
    parts: &EligibilityParts,
    session: &mut Session,
    zones: &TimeZones,
    from: Lsn,
) -> anyhow::Result<()> {
    let own = session.value("SELECT @@GLOBAL.time_zone").await?.unwrap_or_default();
    ensure!(
        zones.has(&own),
        "they lack this server's time zone {own}; load the time zones at the source"
    );
    session.without_binlog().await?;
    // From here on, the applier's changes to these tables wait.
    time_zones::lock(session).await?;
    unchanged_since(parts, from).await?;
    Ok(zones.replace(session).await?)
}

async fn unchanged_since(parts: &EligibilityParts, from: Lsn) -> anyhow::Result<()> {
    let log = parts.log.reader().clone();
    let later = spawn_blocking(move || Later::read(&log, from, true)).await??;
    ensure!(!later.changes_time_zones(), "the log has a change to them");
    Ok(())
}
