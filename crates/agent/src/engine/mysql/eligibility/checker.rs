//! The task that checks a replica's server, and keeps the findings in the agent's data directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply::skip::history::{self, SkippedTransaction};
use plimsoll_mysql_backend::restore;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::poll;
use plimsoll_replication::report::MemberRole;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::Disk;

use super::EligibilityParts;
use super::ddl::Ddl;
use super::errant::{self, Checked, is_replica};
use super::fetch::{Fetched, fetch_inventories};
use super::findings::{Findings, Start};
use super::handle::{Event, Request};
use super::inventory::{Inventory, Listing, NEAR, Object, Objects};
use super::time_zones;
use crate::engine::mysql::replica_binlog::logs_applied;
use crate::state::Topic;

const FILE: &str = "eligibility.json";
/// A check is one statement while the replica's binlog does not grow.
const PERIOD: Duration = Duration::from_millis(200);
/// A skip comes as an event. The table is also read this often, because a restore can replace it.
const SKIPS_PERIOD: Duration = Duration::from_secs(2);
/// After a failed check.
const RETRY: Duration = Duration::from_secs(1);
/// The checked binlog position alone is stored this seldom: an older one only repeats work.
const STORE_POSITION: Duration = Duration::from_secs(10);
/// Events come from operators and role changes, one at a time.
const QUEUE: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    findings: Findings,
    /// `None` while the server's writes are legitimate: as the source, during a restore, or detached.
    binlog: Option<Checked>,
    /// The epoch of the last `Controls::binlog_gap` that the findings cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    binlog_gap: Option<u32>,
}

/// Puts the stored findings into effect, and starts checking.
///
/// # Errors
/// They cannot be read.
pub(crate) fn start(
    parts: &EligibilityParts,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let Some(server) = parts.config.server().cloned() else { return Ok(()) };
    let path = parts.config.data_dir.join(FILE);
    let now = load(&path).with_context(|| {
        format!("cannot read {path:?}; delete it, start the agent and run `plimsoll verify`")
    })?;
    let (sender, requests) = mpsc::channel(QUEUE);
    parts.eligibility.checker.get_or_init(|| sender);
    let (fetches, fetched) = watch::channel(None);
    let zones = time_zones::follow(parts.clone(), server.connection.clone(), fetched.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(zones)));
    let checker = Checker {
        parts: parts.clone(),
        server,
        stored: (now.clone(), Instant::now()),
        now,
        inventory: None,
        next_listing: Instant::now(),
        next_skips: Instant::now(),
        marked: None,
        verifying: None,
    };
    checker.announce();
    let fetching = fetch_inventories(parts.clone(), fetches);
    tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(fetching)));
    tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(checker.run(requests, fetched))));
    Ok(())
}

fn load(path: &Path) -> anyhow::Result<Stored> {
    let bytes = Disk::system().read(path)?;
    Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
}

struct Checker {
    parts: EligibilityParts,
    server: AgentServer,
    now: Stored,
    /// What is on disk, and since when.
    stored: (Stored, Instant),
    /// The source's inventory, until it has been compared.
    inventory: Option<Arc<Inventory>>,
    next_listing: Instant,
    next_skips: Instant,
    /// The login of the session that marks the server as a member.
    marked: Option<u64>,
    /// The latest run of verify, and whether the replica has been free of local writes and skips since it began.
    verifying: Option<(String, bool)>,
}

impl Checker {
    async fn run(
        mut self,
        mut requests: mpsc::Receiver<Request>,
        mut fetched: watch::Receiver<Fetched>,
    ) {
        let mut pause = PERIOD;
        loop {
            let request = tokio::select! {
                Some(request) = requests.recv() => Some(request),
                Ok(()) = fetched.changed(), if self.inventory.is_none() => {
                    self.inventory.clone_from(&fetched.borrow_and_update());
                    None
                }
                () = poll::pause(pause) => None,
            };
            let (event, done) = request.unzip();
            if matches!(event, Some(Event::Adopted | Event::Verified(_))) {
                self.next_listing = Instant::now();
            }
            if event.is_some() {
                self.next_skips = Instant::now();
            }
            pause = PERIOD;
            if let Err(error) = Box::pin(self.check()).await {
                tracing::debug!(error = causes(&error), "the replica was not checked");
                pause = RETRY;
            }
            let handled = Box::pin(self.handle(event.unwrap_or(Event::Check))).await;
            // A reported finding must survive a restart.
            let stored = self.store().await;
            self.announce();
            // The caller may have given up.
            let _ = done.map(|done| done.send(stored.and(handled.map_err(|error| causes(&error)))));
        }
    }

    async fn handle(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Check => {}
            Event::Adopting => (self.now.findings.unverified, self.verifying) = (true, None),
            Event::TimeZones(differs_from) => self.now.findings.time_zones = differs_from,
            Event::Adopted => self.now.findings.restored(),
            Event::Seeded => {
                self.now = Stored { findings: Findings::none(), binlog: None, ..self.now };
                (self.inventory, self.verifying) = (None, None);
            }
            Event::Accepted => {
                self.now.findings.accept();
                self.clear_skips("accept").await?;
            }
            // The check has found it already, unless that failed.
            Event::Skipped(skip) if self.now.findings.skipped.contains(&skip) => {}
            Event::Skipped(skip) => {
                self.set_skips([&[skip], &self.now.findings.skipped[..]].concat())
            }
            Event::Verifying(id) => {
                self.verifying.take_if(|(known, _)| *known != id);
                self.verifying.get_or_insert((id, true));
            }
            Event::Verified(run) => {
                let undisturbed = self.verifying == Some((run.id.clone(), true));
                let covers_skips = undisturbed && run.all_equal();
                self.now.findings.verified(run, undisturbed);
                if covers_skips {
                    self.clear_skips("verify").await?;
                }
            }
        }
        Ok(())
    }

    /// A run of verify proves nothing about a skip that came after its start.
    fn set_skips(&mut self, skips: Vec<SkippedTransaction>) {
        let known = &mut self.now.findings.skipped;
        if let Some((_, undisturbed)) = &mut self.verifying {
            *undisturbed &= skips.iter().all(|skip| known.contains(skip));
        }
        *known = skips;
    }

    /// Marks the known skips as cleared in the server, which has the authoritative record.
    async fn clear_skips(&mut self, command: &str) -> Result<(), Error> {
        let Some(last) = self.now.findings.skipped.first() else { return Ok(()) };
        let mut session = self.parts.monitor.slow.lock(&self.server.connection).await?;
        history::clear(&mut session, last.id, command).await?;
        self.now.findings.skipped.clear();
        Ok(())
    }

    fn announce(&self) {
        let binlog = (self.now.binlog.clone(), self.now.findings.errant.clone());
        self.parts.eligibility.binlog.send_replace(binlog);
        let decision = self.now.findings.decide();
        self.parts.shared.alarm(Topic::Eligibility, decision.alarm());
        self.parts.shared.change(|state| state.eligibility = decision);
    }

    async fn store(&mut self) -> Result<(), String> {
        let (stored, at) = &self.stored;
        let own = |state: &Stored| {
            state.binlog.as_ref().map(|checked| (checked.own_gtids.clone(), checked.replica_binlog))
        };
        let urgent = stored.binlog_gap != self.now.binlog_gap
            || stored.findings != self.now.findings
            || self.now.findings.errant.is_none() && own(stored) != own(&self.now);
        if !urgent && (stored.binlog == self.now.binlog || at.elapsed() < STORE_POSITION) {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&self.now).map_err(|error| error.to_string())?;
        let path = self.parts.config.data_dir.join(FILE);
        let written = spawn_blocking(move || Disk::system().replace(&path, &bytes)).await;
        written.map_err(|error| error.to_string())?.map_err(|error| causes(&error))?;
        self.stored = (self.now.clone(), Instant::now());
        Ok(())
    }

    async fn check(&mut self) -> Result<(), Error> {
        let source = self.parts.view.borrow().as_ref().map(|view| view.source.clone());
        let Some(source) = source else { return Ok(()) };
        if let Some((member, epoch)) = self.parts.link.controls().binlog_gap
            && self.now.binlog_gap.replace(epoch) != Some(epoch)
            && member != self.parts.config.name
        {
            (self.now.findings.unlogged_at, self.verifying) = (Some(member.to_string()), None);
        }
        if source == self.parts.config.name {
            let state = self.parts.shared.now();
            (self.now.findings.start, self.inventory) = (Start::Settled, None);
            if state.role == MemberRole::Source && state.serving {
                self.now = Stored { findings: Findings::none(), binlog: None, ..self.now };
            }
            // A promotion checks the binlog itself. If it fails, the operator needs the finding.
            if self.now.binlog.is_none() || !state.alarms.contains_key(&Topic::Source) {
                return Ok(());
            }
        }
        let shared = self.parts.monitor.slow.clone();
        let mut session = shared.lock(&self.server.connection).await?;
        if session.ping().await.is_err() {
            // A server that has restarted must be checked before its applier starts, not a retry later.
            drop(session);
            session = shared.lock(&self.server.connection).await?;
        }
        let is_new = self.marked != Some(session.login());
        // A session that was just closed may still hold the mark.
        if is_new && session.value(restore::MARK_AS_MEMBER).await?.as_deref() == Some("1") {
            self.marked = Some(session.login());
        }
        if is_new || Instant::now() >= self.next_skips {
            self.next_skips = Instant::now() + SKIPS_PERIOD;
            match history::uncleared(&mut session).await {
                Ok(skips) => self.set_skips(skips),
                // The known skips stay, and the other checks must not depend on this table.
                Err(error) => tracing::debug!(%error, "cannot read the skipped transactions"),
            }
        }
        if self.now.findings.start == Start::Unknown {
            let tables = Listing::read(&mut session).await?.objects.iter().any(Object::is_table);
            self.now.findings.start = if tables { Start::Settled } else { Start::Empty };
        }
        match self.check_binlog(&mut session).await {
            // Such a server cannot be the source, which `promotion_check` reports.
            Err(error)
                if let Some(server::Error::NoBinlog | server::Error::Privilege { .. }) =
                    error.cause() => {}
            checked => checked?,
        }
        self.check_objects(&mut session).await?;
        Ok(())
    }

    async fn check_binlog(&mut self, session: &mut Session) -> Result<(), Error> {
        if let Some(checked) = &self.now.binlog
            && checked.replica_binlog == logs_applied(&self.parts.shared, &self.server)
            && checked.position == server::binlog_end(session).await?
        {
            return Ok(());
        }
        if !is_replica(session).await? {
            self.now.binlog = None;
            return Ok(());
        }
        let own_gtids = errant::own_gtids(session).await?;
        let position = server::binlog_end(session).await?;
        let (log, replica_binlog) =
            (self.parts.log.reader(), logs_applied(&self.parts.shared, &self.server));
        if let Some(from) = &self.now.binlog
            && let Some(found) = errant::first(session, log, replica_binlog, from, &position).await?
            // It may have been promoted or detached meanwhile.
            && is_replica(session).await?
        {
            self.now.findings.errant.get_or_insert(found);
            if let Some((_, undisturbed)) = &mut self.verifying {
                *undisturbed = false;
            }
        }
        self.now.binlog = Some(Checked { position, own_gtids, replica_binlog });
        Ok(())
    }

    async fn check_objects(&mut self, session: &mut Session) -> Result<(), Error> {
        let (parts, log) = (self.parts.clone(), self.parts.log.reader().clone());
        let applied = || parts.applied.now().map(|(lsn, _)| lsn);
        let before = applied();
        let inventory = self.inventory.take_if(|inventory| {
            log.written() >= Some(inventory.through)
                && before.is_some_and(|applied| applied.plus(NEAR) >= inventory.from)
        });
        let recheck = self.now.findings.lacks_objects() && Instant::now() >= self.next_listing;
        if inventory.is_none() && !recheck {
            return Ok(());
        }
        let listing = Listing::read(session).await?;
        self.next_listing = Instant::now() + listing.pause();
        self.now.findings.replica_has(&listing.objects);
        let (Some(inventory), Some(before), Some(after)) = (inventory, before, applied()) else {
            return Ok(());
        };
        let mut missing: Objects = (inventory.objects.difference(&inventory.changing))
            .filter(|object| listing.lacks(object) && !self.now.findings.knows(object))
            .filter(|object| !object.is_local(&self.server.connection.user, "localhost"))
            .cloned()
            .collect();
        if !missing.is_empty() {
            if before > inventory.through.lsn.plus(NEAR * 10) {
                return Ok(());
            }
            // The two servers were listed at different records. DDL between them explains a difference.
            let from = before.min(inventory.from);
            let through = after.max(inventory.through.lsn).plus(NEAR);
            let through = log.written().map_or(through, |written| written.lsn.min(through));
            let ddl = spawn_blocking(move || Ddl::in_log(&log, from, through)).await;
            let ddl = ddl.map_err(|_| Error::task_failed())??;
            missing.retain(|object| !ddl.may_change(object));
        }
        self.now.findings.compared(&inventory.objects, missing);
        Ok(())
    }
}
