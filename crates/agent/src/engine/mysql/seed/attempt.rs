//! One attempt to seed the server, in the order that makes a crash at any point safe (I21).

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql::server::page_cache::flush_page_cache;
use plimsoll_mysql_backend::apply::read_log;
use plimsoll_mysql_backend::gtids::lookup;
use plimsoll_mysql_backend::gtids::server::ServerGtids;
use plimsoll_mysql_backend::power_loss::Mark;
use plimsoll_mysql_backend::seed::message::{Ask, Start};
use plimsoll_mysql_backend::seed::{Download, Found, Loaders, Target, user_data};
use plimsoll_mysql_backend::snapshot::{Error, Table};
use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::{Instant, sleep_until, timeout};

use super::before_repair::Untouched;
use super::progress::Progress;
use super::transfer::Transfer;
use super::{SeedParts, coded};
use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::health::disks::full_disk;
use crate::engine::mysql::rejoin::demote::closed;
use crate::engine::mysql::rejoin::fence::fence;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;
use crate::replica::seed_request::Request;
use crate::state::Topic;

const PARALLEL: usize = 4;
/// Time for routers and the coordinator to learn that the server is out of service, before it is emptied.
const NOTICE: Duration = Duration::from_secs(1);
/// A new member's log may have far to go. The donor keeps its snapshot open meanwhile.
const LOG_WAIT: Duration = Duration::from_secs(120);
/// The donor gives its snapshot up after so long, and would do so in every attempt.
const PREPARE_MAX: Duration = Duration::from_secs(600);
/// An unrelated file system may hang. By then, Linux has written back the others by itself.
const SYNC_MAX: Duration = Duration::from_secs(60);
const CLOSE_MAX: Duration = Duration::from_secs(10);

fn interrupted(text: impl Into<String>) -> Coded {
    Coded::new(Code::SEED_INTERRUPTED, text.into())
}

fn unwritable(error: std::io::Error) -> Coded {
    interrupted(format!("cannot write to agent.data_dir: {error}"))
}

/// Whether its rows can be compared, or need not be.
fn may_keep(table: &Table, unchanged: &BTreeSet<String>) -> bool {
    !table.key.is_empty() || unchanged.contains(&table.quoted())
}

/// A snapshot that is open at the donor.
struct Snapshot {
    donor: MemberName,
    download: Download,
    start: Box<Start>,
    /// The tables that this server is known to have as they are there.
    unchanged: BTreeSet<String>,
}

pub(super) struct Attempt<'a, 'b> {
    pub parts: &'a SeedParts,
    pub server: &'a AgentServer,
    pub request: &'a Request,
    pub progress: &'a mut Progress<'b>,
    /// `on_fenced`, until it has run.
    pub hook: &'a mut Option<String>,
}

impl Attempt<'_, '_> {
    /// On success the request is complete.
    pub async fn run(mut self) -> Result<(), Coded> {
        let mut target = Target::connect(&self.server.connection).await.map_err(coded)?;
        let seeded = Box::pin(self.seed(&mut target)).await;
        // What this leaves undone, the next attempt or the applier does.
        let _ = timeout(CLOSE_MAX, Box::pin(target.close())).await;
        seeded?;
        self.parts.requests.complete(self.request).map_err(unwritable)
    }

    async fn seed(&mut self, target: &mut Target) -> Result<(), Coded> {
        let found = target.found(self.parts.log.cluster()).await.map_err(coded)?;
        if self.is_obsolete(target, found).await? {
            return Ok(());
        }
        if !(self.request.started && found == Found::Replica) {
            let options = &self.request.options;
            if !options.overwrite && found != Found::Unfinished {
                match target.check_only(&options.confirmed().unwrap_or_default()).await {
                    Err(Error::HasData(_)) if found == Found::Replica => return Ok(()),
                    checked => checked.map_err(coded)?,
                }
            }
            Box::pin(self.replace(target, found)).await?;
        }
        self.parts.eligibility.record(Event::Seeded).await.map_err(interrupted)
    }

    async fn replace(&mut self, target: &mut Target, found: Found) -> Result<(), Coded> {
        let (parts, began) = (self.parts, Instant::now());
        target.check_privileges().await.map_err(coded)?;
        if self.request.repair || self.request.after_power_loss {
            // Such attempts would fail, and none would be left for when there is room again.
            let full = full_disk(&self.server.connection, target.session()).await;
            full.map_err(|error| coded(error.into()))?
                .map_or(Ok(()), |why| Err(interrupted(why)))?;
        }
        Box::pin(self.fence_former_source(target)).await?;
        sleep_until(began + NOTICE).await;
        let Snapshot { donor, download, start, unchanged } =
            Box::pin(self.open_readable(target, found)).await?;
        if self.is_obsolete(target, found).await? {
            return Err(interrupted("the server was written, released or restored meanwhile"));
        }

        let recorded = Box::pin(self.record_own_gtids(target, found)).await;
        recorded.map_err(|error| interrupted(causes(&error)))?;
        Box::pin(target.mark(&parts.config.name)).await.map_err(coded)?;
        parts.requests.start(self.request).map_err(unwritable)?;
        parts.rejoin.power.replaced();
        SourceMarker::end(&parts.config).map_err(unwritable)?;
        parts.before_repair.send_replace(None);
        parts.rejoin.held_tail.send_replace(None);
        parts.shared.alarm(Topic::Applier, None);
        tracing::info!(%donor, lsn = %start.lsn, tables = start.catalog.tables.len(), "replacing the server's data with a snapshot");
        Box::pin(self.fill(target, (download, &start), &unchanged)).await?;

        self.progress.phase("finishing");
        // Before the checkpoint, which declares the copy complete.
        let _ = timeout(SYNC_MAX, flush_page_cache()).await;
        Box::pin(target.finish(&start, parts.log.cluster(), &parts.config.name))
            .await
            .map_err(coded)?;
        tracing::info!(lsn = %start.lsn, seconds = began.elapsed().as_secs(), copied_bytes = self.progress.bytes(), "the server is seeded");
        Ok(())
    }

    /// A snapshot for which the donor has just read each table that is dropped here. Only this copy may be intact.
    async fn open_readable(
        &mut self,
        target: &mut Target,
        found: Found,
    ) -> Result<Snapshot, Coded> {
        let keeps_rows = self.request.keeps_rows;
        let continues = keeps_rows && self.request.started && found == Found::Unfinished;
        let data = user_data(target.session()).await.map_err(|error| coded(error.into()))?;
        if !continues && !data.is_empty() {
            let mut first = Box::pin(self.open(target, found, true)).await?;
            let keeps = |table: &Table| keeps_rows && may_keep(table, &first.unchanged);
            let replaced = target.replaced_tables(&first.start.catalog, keeps).await;
            let replaced = replaced.map_err(coded)?;
            if !first.start.selective || keeps_rows && replaced.is_empty() {
                return Ok(first);
            }
            self.progress.phase("checking");
            first.download.check_readable(replaced).await?;
            // The older a snapshot is, the more likely DDL ends it.
            self.progress.phase("waiting");
        }
        Box::pin(self.open(target, found, keeps_rows)).await
    }

    /// Asks for a snapshot, and checks that it may replace the server's data. Changes nothing there.
    async fn open(
        &mut self,
        target: &mut Target,
        found: Found,
        selective: bool,
    ) -> Result<Snapshot, Coded> {
        let (parts, options) = (self.parts, &self.request.options);
        let (donor, address) = self.donor()?;
        self.progress.donor(donor.as_str());
        let parallel = options.parallel.unwrap_or(PARALLEL);
        let automatic = self.request.after_power_loss || self.request.repair;
        let ask = Ask { interleave: parallel, max_rate: options.max_rate, automatic, selective };
        let (download, start) =
            Box::pin(Download::start(&parts.identity, &donor, &address, &ask)).await?;
        let source = self.check_log(&start).await?;
        Box::pin(target.check(&start, &source)).await.map_err(coded)?;
        if let Some(mut confirmed) = options.confirmed().filter(|_| found != Found::Unfinished) {
            if found == Found::Replica || self.request.after_power_loss {
                // Replication may have created these since the confirmation.
                confirmed.extend(start.catalog.databases.iter().map(|one| one.name.clone()));
            }
            target.check_only(&confirmed).await.map_err(coded)?;
        }
        let (before_repair, mut unchanged) =
            (parts.before_repair.borrow().clone(), BTreeSet::new());
        if let Some(before_repair) =
            before_repair.filter(|_| self.request.repair && found != Found::Unfinished)
        {
            let checking = before_repair.check(target, &start.catalog, parts.log.reader().clone());
            let Untouched { tables, users } = Box::pin(checking).await.map_err(coded)?;
            parts
                .requests
                .amend(self.request.id, |request| request.kept_users = users)
                .map_err(unwritable)?;
            unchanged = tables;
        }
        Ok(Snapshot { donor, download, start, unchanged })
    }

    /// Gives the marked server the snapshot's tables. It is known to have the `unchanged` ones as they are there.
    async fn fill(
        &mut self,
        target: &mut Target,
        (download, start): (Download, &Start),
        unchanged: &BTreeSet<String>,
    ) -> Result<(), Coded> {
        let (tables, options, began) =
            (&start.catalog.tables, &self.request.options, Instant::now());
        self.progress.begin(tables);
        let may_keep = |table: &Table| start.selective && may_keep(table, unchanged);
        let kept_users = self.parts.requests.pending().unwrap_or_default().kept_users;
        let keeps_user = |user: &str| !options.overwrite || kept_users.contains(user);
        let prepared =
            Box::pin(target.prepare(&start.catalog, keeps_user, may_keep)).await.map_err(coded)?;
        self.parts.requests.keep_rows(self.request.id, true).map_err(unwritable)?;
        if began.elapsed() > PREPARE_MAX {
            let text = "dropping and creating the tables took more than 10 minutes";
            return Err(Coded::new(Code::SEED_FAILED, text));
        }
        let parallel = options.parallel.unwrap_or(PARALLEL);
        let mut loaders =
            Box::pin(Loaders::connect(&self.server.connection, parallel)).await.map_err(coded)?;
        let mut transfer =
            Transfer { download, tables, loaders: &mut loaders, progress: self.progress };
        if start.selective {
            Box::pin(transfer.load_differences(target.session(), &prepared.kept, unchanged))
                .await?;
        } else {
            transfer.load().await?;
        }
        drop(transfer);
        self.progress.phase("indexing");
        loaders.finish(prepared.indexes).await.map_err(coded)
    }

    /// Whether an operator has put the server to use since the agent requested this itself.
    async fn is_obsolete(&self, target: &mut Target, found: Found) -> Result<bool, Coded> {
        if self.request.repair && !self.request.started && found != Found::Unfinished {
            let Some(before_repair) = self.parts.before_repair.borrow().clone() else {
                return Ok(true);
            };
            return Ok(!before_repair
                .holds(target.session())
                .await
                .map_err(|error| coded(error.into()))?);
        }
        if !self.request.after_power_loss || self.request.started {
            return Ok(false);
        }
        let mark = self.parts.rejoin.power.check(target.session()).await;
        Ok(mark.map_err(|error| coded(error.into()))? != Mark::PowerLost)
    }

    /// Seeding resets the binlog. A member must not generate the GTIDs of its tail or its local writes again (I24).
    async fn record_own_gtids(
        &self,
        target: &mut Target,
        found: Found,
    ) -> Result<(), plimsoll_node::Error> {
        let parts = self.parts;
        if found != Found::Replica
            && !matches!(SourceMarker::load(&parts.config.data_dir), Ok(Some(_)))
        {
            return Ok(());
        }
        let mut known = read_log(parts.log.reader(), lookup::executed_at_end).await?;
        known.gtids.merge(&parts.rejoin.discarded.gtids().await);
        let own = ServerGtids::read(target.session()).await?.own();
        let Some(lost) = own.not_in(&known.gtids) else { return Ok(()) };
        // Against an incomplete set, committed transactions look the same.
        let tail = (!known.recovering).then(|| lost.to_string());
        parts.rejoin.discarded.add(&lost, tail, found != Found::Replica).await
    }

    /// Clients of a former source may still write there, or wait for a COMMIT that must not return OK (I3).
    async fn fence_former_source(&mut self, target: &mut Target) -> Result<(), Coded> {
        let was_source = matches!(SourceMarker::load(&self.parts.config.data_dir), Ok(Some(_)));
        if was_source && closed(target.session()).await.is_err() {
            let fenced = fence(&self.parts.rejoin, self.server, self.hook).await;
            fenced.map_err(|why| {
                interrupted(format!("this former source still takes writes: {why}"))
            })?;
        }
        Ok(())
    }

    /// Its name and address.
    fn donor(&self) -> Result<(MemberName, String), Coded> {
        let view = self.parts.view.borrow();
        let view =
            view.as_ref().ok_or_else(|| interrupted("the coordinator has not answered yet"))?;
        let name = self.request.options.from.as_ref().unwrap_or(&view.source);
        let member = view.member(name).filter(|_| *name != self.parts.config.name);
        let member = member
            .ok_or_else(|| interrupted(format!("{name} is not another member of the cluster")))?;
        Ok((name.clone(), member.listen.clone()))
    }

    /// Waits until this member's log has the snapshot's record as committed, and checks that it can go on from there.
    /// Returns the identity of the source's server.
    async fn check_log(&self, start: &Start) -> Result<String, Coded> {
        let (log, lsn) = (&self.parts.log, start.lsn);
        let mut visible = log.visible();
        let reached = async { visible.wait_for(|visible| *visible >= Some(lsn)).await.is_ok() };
        if timeout(LOG_WAIT, reached).await != Ok(true) {
            return Err(interrupted(format!(
                "this member's log has not reached the snapshot's LSN {lsn} yet"
            )));
        }
        let needed = start.prepared.values().copied().fold(lsn, std::cmp::min);
        if log.reader().first_lsn() > Some(needed) {
            let why = "the snapshot or one of its prepared XA transactions needs";
            return Err(interrupted(format!(
                "this member's log begins after LSN {needed}, which {why}"
            )));
        }
        let record = log.reader().record_at(lsn).map_err(|error| coded(error.into()))?;
        if record.map(|record| record.timestamp) != Some(start.timestamp) {
            let text =
                format!("the donor has another transaction at LSN {lsn} than the cluster's log");
            return Err(Coded::new(Code::SEED_FAILED, text));
        }
        let log_state = log.current_state().await.map_err(|error| interrupted(causes(&error)))?;
        Ok(log_state.context.map(|context| context.server_uuid).unwrap_or_default())
    }
}
