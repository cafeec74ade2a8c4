//! Automatic repair of a server that cannot replicate, by the cheapest step first (I29).
//!
//! On a diverged replica the applier stops with `REPLICA_DIFFERS`, and `role` calls [`run`]. [`replica`] backs up the
//! binlog and stores a seed request, which makes `role` run `seed::supervise`. The seed compares the tables with a
//! snapshot of the source and copies what differs. Then `role` starts a new applier. `repair_limit` caps the attempts.
//!
//! A former source comes here when its rejoin fails: see [`source_with_tail`] and [`outdated_source`].

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::gtids::lookup;
use plimsoll_mysql_backend::gtids::server::ServerGtids;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::Instant;
use wal::Lsn;

use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::after_power_loss::was_forced;
use crate::engine::mysql::rejoin::binlog_backup::BinlogBackup;
use crate::engine::mysql::rejoin::evidence::Evidence;
use crate::engine::mysql::rejoin::saved_tail;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;
use crate::engine::mysql::seed::before_repair::BeforeRepair;
use crate::engine::mysql::session::CONNECT;
use crate::inquiry::{Inquiry, ask_once};
use crate::replica::repair_limit;
use crate::state::Topic;

const RETRY: Duration = Duration::from_secs(2);
/// Errors that may pass without a repair, such as a lack of descriptors or memory. The applier is only restarted.
const RETRIED: [Code; 5] = [
    Code::SERVER_REFUSES,
    Code::SERVER_PRIVILEGE,
    Code::SETTING_NOT_TAKEN,
    Code::LOG_IO,
    Code::SYSTEM,
];
const RESTART_AFTER: Duration = Duration::from_secs(15);
/// Errors that a copy of the source's rows resolves.
const REPAIRED: [Code; 9] = [
    Code::FORMER_AHEAD,
    Code::FORMER_SOURCE,
    Code::LOST_ITS_TAIL,
    Code::REPLICA_DIFFERS,
    Code::REPLICA_TOO_FAR_BEHIND,
    Code::AMBIGUOUS,
    Code::EXPECTED_ERROR,
    Code::STRAY_INTENT,
    Code::XA_UNKNOWN,
];

/// The findings that say that a replica lacks tables. With any other, it may be the best copy that is left.
const LACKS_TABLES: [Code; 2] = [Code::NOT_SEEDED, Code::SCHEMAS_MISSING];
/// The findings that the copy of those tables resolves as well.
const COPIED_TOO: [Code; 2] = [Code::ACCOUNTS_MISSING, Code::TIME_ZONES_DIFFER];
/// A tool may be rebuilding a table outside the binlog.
const FINDING_LASTS: Duration = Duration::from_secs(30);
/// Between the times at which two replicas would begin.
const TURN: Duration = Duration::from_secs(5);

/// What follows a step.
enum Next {
    /// The server tries to rejoin again, without a copy.
    Rejoin,
    /// A seed request is stored, and the replica role will run it.
    Seed,
}

/// Runs while the applier is stopped for `cause`. Returns if the server should try to rejoin again.
/// After requesting a seed it never returns: the request makes the replica role cancel it.
///
/// `wasted` is how long the last attempt ran without applying anything, as on an ALTER TABLE that fails at its end.
/// It is added to the pause before a restart.
pub(super) async fn run(
    parts: &MysqlParts,
    server: &AgentServer,
    cause: Option<Code>,
    wasted: Duration,
) {
    if parts.config.auto_repair && cause.is_some_and(|code| RETRIED.contains(&code)) {
        tokio::time::sleep(RESTART_AFTER + wasted).await;
        while parts.link.controls().paused {
            tokio::time::sleep(RETRY).await;
        }
        return;
    }
    let alarm = parts
        .shared
        .now()
        .alarms
        .remove(&Topic::Applier)
        .map(|alarm| alarm.text)
        .unwrap_or_default();
    while let Some(code) = cause.filter(|code| parts.config.auto_repair && REPAIRED.contains(code))
    {
        let why_not = match Box::pin(step(parts, server, code)).await {
            Ok(Next::Rejoin) => return,
            Ok(Next::Seed) => break,
            Err(error) => format!("{error:#}"),
        };
        parts.shared.alarm(
            Topic::Applier,
            Some(Coded::new(code, repair_limit::explained(&alarm, &why_not))),
        );
        tokio::time::sleep(RETRY).await;
    }
    std::future::pending().await
}

/// Runs while the applier does. Returns a finding for which a repair may begin.
pub(super) async fn lasting_finding(parts: &MysqlParts) -> Code {
    let mut since = Instant::now();
    loop {
        tokio::time::sleep(RETRY).await;
        let state = parts.shared.now();
        let mut codes = state.eligibility.reasons.iter().map(|one| one.code);
        let is_only_that =
            codes.clone().all(|code| LACKS_TABLES.contains(&code) || COPIED_TOO.contains(&code));
        match codes
            .find(|code| LACKS_TABLES.contains(code))
            .filter(|_| parts.config.auto_repair && state.serving && is_only_that)
        {
            None => since = Instant::now(),
            Some(code)
                if is_our_turn(parts, since).await && begin(parts, "it lacks tables").is_ok() =>
            {
                return code;
            }
            Some(_) => {}
        }
    }
}

/// All replicas may have the finding. They leave service one at a time, so that a failover still finds one.
async fn is_our_turn(parts: &MysqlParts, since: Instant) -> bool {
    let members = parts.view.borrow().as_ref().map(|view| view.members.clone()).unwrap_or_default();
    let others = || members.iter().filter(|one| one.has_server && one.member != parts.config.name);
    let before_us: Duration =
        others().filter(|one| one.member < parts.config.name).map(|_| TURN).sum();
    if since.elapsed() < FINDING_LASTS + before_us {
        return false;
    }
    for other in others() {
        if ask_once(&parts.view, &parts.identity, &other.member, Inquiry::IsSeeding).await
            == Some(true)
        {
            return false;
        }
    }
    true
}

/// Requests the repair for a [`lasting_finding`]. The applier must have stopped.
pub(super) async fn of_finding(parts: &MysqlParts, server: &AgentServer, code: Code) {
    if let Err(error) = Box::pin(step(parts, server, code)).await {
        tracing::info!(why_not = format!("{error:#}"), "no automatic repair");
    }
}

/// Chooses and starts the repair for `code`. An error says why no repair can begin now.
async fn step(parts: &MysqlParts, server: &AgentServer, code: Code) -> anyhow::Result<Next> {
    let mut session = Session::open(&server.connection, CONNECT).await?;
    let next = async {
        ensure!(server::release_mark(&mut session).await?.is_none(), "the server was released");
        match code {
            Code::FORMER_AHEAD => source_with_tail(parts, server, &mut session).await,
            Code::FORMER_SOURCE | Code::LOST_ITS_TAIL => {
                outdated_source(parts, server, &mut session).await
            }
            _ => replica(parts, server, &mut session, code).await,
        }
    }
    .await;
    session.close().await;
    next
}

/// Counts an attempt for `cause`, or fails if none may begin now. Returns whether this is the last attempt.
fn begin(parts: &MysqlParts, cause: &str) -> anyhow::Result<bool> {
    repair_limit::begin(&parts.replica(), cause).map_err(anyhow::Error::msg)
}

fn seed(parts: &MysqlParts, before_repair: BeforeRepair, keeps_rows: bool) -> anyhow::Result<Next> {
    parts.before_repair.send_replace(Some(before_repair));
    parts.seed_requests.repair(keeps_rows).map_err(anyhow::Error::msg)?;
    Ok(Next::Seed)
}

/// A former source whose binlog does not meet the log: it was restored from a snapshot, or has been away for too long.
async fn outdated_source(
    parts: &MysqlParts,
    server: &AgentServer,
    session: &mut Session,
) -> anyhow::Result<Next> {
    ensure!(
        !SourceMarker::had_reset(&parts.config),
        "its binlog was reset, so it may have commits that no log has"
    );
    let had_gap =
        parts.link.controls().binlog_gap.is_some_and(|(member, _)| member == parts.config.name);
    ensure!(!had_gap, "it has run without its binlog");
    let binlog_end = server::binlog_end(session).await?;
    let gtids = ServerGtids::read(session).await?;
    ensure!(!gtids.own().is_empty(), "it has no GTIDs that would show what it has written");
    let logged = apply::read_log(parts.log.reader(), lookup::executed_at_end).await?;
    ensure!(!logged.recovering, "the cluster's GTIDs are not known yet");
    if let Some(more) = gtids.executed.not_in(&logged.gtids) {
        bail!("it has transactions that the cluster lacks ({more})");
    }
    let found = apply::read_checkpoint(session).await?.map(|found| found.role);
    let Some(Role::Source { epoch: Some(epoch), .. }) = found else {
        bail!("its checkpoint names no epoch")
    };
    ensure!(!was_forced(&parts.rejoin, epoch), "a forced promotion has replaced this source");
    let backup = BinlogBackup::plan(
        &parts.rejoin,
        (server, session),
        &format!("of-epoch-{epoch}"),
        &binlog_end,
    )
    .await?;
    begin(parts, &format!("the binlog of epoch {epoch} does not meet the log"))?;
    backup.run(&parts.rejoin, (server, session)).await?;
    let applied =
        parts.log.reader().epochs().iter().rfind(|end| end.epoch < epoch).map(|end| end.lsn);
    let has_first_epoch = parts.log.reader().first_lsn() == Some(Lsn::FIRST);
    let applied = applied.or(has_first_epoch.then_some(Lsn::FIRST));
    seed(parts, BeforeRepair { binlog_end, applied, tail: None, has_sound_rows: false }, true)
}

/// A former source with transactions that the log lacks: approves their undo if that is possible, or requests a seed.
async fn source_with_tail(
    parts: &MysqlParts,
    server: &AgentServer,
    session: &mut Session,
) -> anyhow::Result<Next> {
    let rejoin = &parts.rejoin;
    let held = rejoin.held_tail.borrow().clone().context("the agent cannot save that")?;
    let (epoch, summary) = (held.epoch, &held.tail.summary);
    ensure!(!was_forced(rejoin, epoch), "a forced promotion has replaced this source");
    ensure!(!held.is_in_log, "its binlog conflicts with the log");
    if server::binlog_end(session).await? != held.binlog_end {
        begin(parts, &format!("the binlog has grown after epoch {epoch}"))?;
        return Ok(Next::Rejoin);
    }
    let backup =
        BinlogBackup::plan(rejoin, (server, session), &format!("of-epoch-{epoch}"), &summary.from)
            .await?;
    // Without doubt, the tail is held because it cannot be undone. With doubt, the undo has not been tried yet.
    let tries_undo = summary.doubt.is_some() && held.rest.obstacle.is_none();
    begin(
        parts,
        &format!(
            "the tail of epoch {epoch} {}",
            if tries_undo { "is held" } else { "cannot be undone" }
        ),
    )?;
    if summary.doubt.is_some() {
        saved_tail::save(rejoin, held.tail.clone()).await?;
    }
    if tries_undo {
        Evidence::Approved { up_to: summary.up_to.clone() }.store(rejoin).await?;
        return Ok(Next::Rejoin);
    }
    backup.run(rejoin, (server, session)).await?;
    let applied =
        parts.log.reader().epochs().iter().rfind(|end| end.epoch <= epoch).map(|end| end.lsn);
    let (binlog_end, has_sound_rows) = (held.binlog_end.clone(), held.rest.obstacle.is_none());
    seed(
        parts,
        BeforeRepair { binlog_end, applied, tail: Some(held.rest.clone()), has_sound_rows },
        true,
    )
}

/// Backs up a replica's binlog and requests a seed. Refuses if the replica has errant transactions.
async fn replica(
    parts: &MysqlParts,
    server: &AgentServer,
    session: &mut Session,
    code: Code,
) -> anyhow::Result<Next> {
    let binlog_end = server::binlog_end(session).await?;
    parts.eligibility.record(Event::Check).await.map_err(anyhow::Error::msg)?;
    let findings = parts.shared.now().eligibility.reasons;
    ensure!(
        findings.iter().all(|one| one.code != Code::ERRANT_TRANSACTIONS),
        "it has errant transactions, which no other server has"
    );
    let applied =
        apply::read_checkpoint(session).await?.and_then(|found| found.applied).map(|(lsn, _)| lsn);
    let name = format!("before-lsn-{}", Lsn::after(applied));
    let backup = BinlogBackup::plan(&parts.rejoin, (server, session), &name, &binlog_end).await?;
    let is_last = !LACKS_TABLES.contains(&code)
        && begin(parts, &format!("the applier has stopped with {code}"))?;
    backup.run(&parts.rejoin, (server, session)).await?;
    let has_sound_rows =
        findings.iter().all(|one| one.code != Code::NOT_SEEDED) && code == Code::SCHEMAS_MISSING;
    // The last attempt reloads every table, because no comparison of rows finds a corrupt index.
    let keeps_rows = !(is_last && code == Code::REPLICA_DIFFERS);
    seed(parts, BeforeRepair { binlog_end, applied, tail: None, has_sound_rows }, keeps_rows)
}
