//! What takes the place of set-up and health checks at an external source, where the agent only reads (I31).

use std::time::Duration;

use plimsoll_mysql::server::external::{Writes, expect_server};
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::doctor::{self, Verdict};
use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{Commits, MemberRole};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wal::BinlogPosition;

use super::table_definitions::Recorder;
use crate::engine::mysql::capture::gap;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::CONNECT;
use crate::error;
use crate::health::commits;
use crate::health::load::Load;
use crate::health::verdict::Finding;
use crate::source::progress::Progress;
use crate::state::Topic;

const DUMP_CHECK: Duration = Duration::from_secs(1);
/// How long the dump may send nothing while the binlog has more.
const STANDS_MAX: Duration = Duration::from_secs(10);

/// Before an epoch. Returns the binlog's end.
pub(super) async fn check(
    parts: &MysqlParts,
    control: &mut Session,
    server: &ServerConfig,
) -> Result<BinlogPosition, Error> {
    let found = doctor::examine_external(control).await?;
    let (refused, told): (Vec<_>, Vec<_>) =
        found.into_iter().filter(|it| it.verdict <= Verdict::Warning).partition(|it| it.refuses);
    if !refused.is_empty() {
        let problems = refused.iter().map(doctor::Finding::sentence).collect::<Vec<_>>().join(". ");
        return Err(error::not_a_source(&server.host, server.port, &problems));
    }
    for finding in told.iter().filter(|_| parts.shared.now().granted.is_none()) {
        tracing::warn!(code = %Code::SOURCE_WARNING, problem = finding.sentence(), "source check");
    }
    let end = server::binlog_end(control).await?;
    // Every member must know that before the log has a record.
    if !parts.link.controls().external {
        parts
            .shared
            .phase(MemberRole::Source, "waiting for the coordinator to record an external source");
        parts
            .link
            .watch_controls()
            .wait_for(|now| now.external)
            .await
            .map_err(|_| Error::task_failed())?;
    }
    Ok(end)
}

/// When the role begins.
pub(super) fn observe(parts: &MysqlParts) {
    parts.shared.change(|state| {
        (state.in_role.commits, state.in_role.observing) = (Some(Commits::Asynchronous), true);
        state.in_role.reads_without_acks = true;
    });
    parts.shared.ack_state().semi_sync_off = true;
}

/// Puts the member into service once the epoch, which begins at `start`, has a quorum. Runs until the epoch ends.
pub(super) async fn serve(
    parts: MysqlParts,
    progress: Progress,
    start: BinlogPosition,
    recorder: Recorder,
) -> Result<(), Error> {
    progress.committed(&start).await?;
    gap::settle(&parts.config.data_dir)?;
    parts.shared.ack_state().client_write = Some(Instant::now());
    parts.shared.change(|state| (state.serving, state.in_role.cannot_start) = (true, false));
    parts.shared.phase(MemberRole::Source, "shipping");
    Box::pin(recorder.run()).await;
    Ok(())
}

/// Ends the epoch if the dump no longer follows the binlog. After RESET MASTER, a server just stops sending events.
pub(super) async fn watch_dump(
    parts: MysqlParts,
    server: ServerConfig,
    progress: Progress,
) -> Result<(), Error> {
    let mut behind: Option<(BinlogPosition, Instant)> = None;
    loop {
        sleep(DUMP_CHECK).await;
        if parts.config.spool.is_some() && parts.shared.now().alarms.contains_key(&Topic::OwnLog) {
            // Capture waits for disk space.
            behind = None;
            continue;
        }
        let mut reached = progress.watch();
        reached.changed().await.map_err(|_| Error::task_failed())?;
        let Some((at, _)) = reached.borrow().clone() else { continue };
        drop(reached);
        let end =
            async { server::binlog_end(&mut *parts.monitor.quick.lock(&server).await?).await };
        let Ok(end) = end.await else { continue };
        let received = parts.shared.ack_state().received.map(|(when, _)| when);
        behind = behind.filter(|(before, since)| *before == at && received < Some(*since));
        let stands =
            end > at && behind.get_or_insert((at.clone(), Instant::now())).1.elapsed() > STANDS_MAX;
        if end < at || stands {
            tracing::info!(%at, %end, "the binlog dump does not follow the binlog; starting again");
            return Err(error::source_moved());
        }
    }
}

/// Checks what can be checked without a write.
pub(super) struct Probe {
    pub parts: MysqlParts,
    pub server: ServerConfig,
    /// The epoch's server.
    pub uuid: String,
    /// Canceled when a login reaches another server, or this one no longer logs its changes.
    pub moved: CancellationToken,
}

impl commits::Probe for Probe {
    const AFTER_REFUSAL: Duration = Duration::from_secs(15);

    async fn commit(&mut self, _: &watch::Sender<Load>) -> Result<(), Finding> {
        let writes = Writes::read(&mut *self.parts.monitor.quick.lock(&self.server).await?).await?;
        self.parts.shared.change(|state| {
            state.in_role.writable = writes.read_only.is_none();
            // For the source after a cutover.
            state.in_role.event_scheduler = Some(writes.runs_events);
        });
        let finding = match (writes.unlogged(), writes.read_only) {
            (Some(why), _) => {
                // The next epoch checks what the log has missed meanwhile.
                self.moved.cancel();
                Finding::NoLogin(why.to_owned())
            }
            (None, Some(setting)) if !writes.is_replica => Finding::ReadOnly(setting),
            _ => return Ok(()),
        };
        // No login follows a finding, and a demoted server's address is about to move.
        drop(self.log_in().await);
        Err(finding)
    }

    async fn log_in(&mut self) -> Result<(), Finding> {
        let mut session = Session::open(&self.server, CONNECT).await?;
        let checked = expect_server(&mut session, &self.uuid).await;
        session.close().await;
        if checked.as_ref().is_err_and(|error| error.code() == Code::OTHER_SERVER) {
            self.moved.cancel();
        }
        Ok(checked?)
    }
}
