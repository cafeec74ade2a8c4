//! Makes the source writable, once everything in its binlog is committed.
//!
//! A restarted server has *committed* its unacknowledged tail without a quorum, so it starts read-only. It becomes
//! writable when the new epoch has committed everything that its binlog held then. This has its own task and session:
//! MariaDB's SHOW MASTER STATUS blocks behind COMMITs that wait for our ACK, so nothing that an ACK depends on may
//! wait for it.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply;
use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::MemberRole;
use tokio::sync::{mpsc, watch};
use wal::{BinlogPosition, Epoch, Lsn};

use super::own_read_only;
use crate::engine::mysql::capture::gap;
use crate::engine::mysql::event_scheduler;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;
use crate::engine::mysql::semi_sync::switch;
use crate::engine::mysql::session::BINLOG_STATUS_WAIT;
use crate::source::acknowledge::{ToAckTask, reaches};
use crate::source::progress::Reached;

const CONNECT: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Makes the server writable in the epoch that started at `from`, retrying until the epoch ends. Then keeps its
/// checkpoint correct.
///
/// # Errors
/// Of class `Fatal` only.
pub(crate) async fn open(
    parts: MysqlParts,
    server: ServerConfig,
    from: (Epoch, BinlogPosition),
    reached: watch::Receiver<Reached>,
    to_ack_task: mpsc::Sender<ToAckTask>,
) -> Result<(), Error> {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        match once(&parts, &server, &from, reached.clone(), &to_ack_task).await {
            Ok(()) => break,
            Err(error) if error.class() == ErrorClass::Fatal => return Err(error),
            Err(error) => {
                tracing::info!(error = causes(&error), "cannot make the server writable yet");
                pause.wait().await;
            }
        }
    }
    drop(reached);
    switch::store_startup_unless_protected(&parts.semi_sync, &server).await;
    parts.shared.change(|state| (state.serving, state.in_role.cannot_start) = (true, false));
    parts.shared.phase(MemberRole::Source, "shipping");
    tokio::join!(
        event_scheduler::enable_pending(&server, &parts.config.data_dir),
        super::own_rows::watch(&parts, &server, &from.1)
    );
    Ok(())
}

/// One attempt: enables semi-sync in protect mode, waits for the commit point, and turns `read_only` off last.
async fn once(
    parts: &MysqlParts,
    server: &ServerConfig,
    (epoch, from): &(Epoch, BinlogPosition),
    mut reached: watch::Receiver<Reached>,
    to_ack_task: &mpsc::Sender<ToAckTask>,
) -> Result<(), Error> {
    // While the quorum is away, SHOW MASTER STATUS would only pile up sessions that hang.
    reached.wait_for(Option::is_some).await.map_err(|_| Error::task_failed())?;
    let mut session = Session::open(server, CONNECT).await?;
    switch::arm(&parts.semi_sync, &mut session).await?;
    let last = if server::is_read_only(&mut session).await? {
        session.set_deadline(BINLOG_STATUS_WAIT);
        let end = server::binlog_end(&mut session).await?;
        session.set_deadline(CONNECT);
        let read = |reached: &Reached| reached.as_ref().is_some_and(|(at, _)| *at >= end);
        let found = reached.wait_for(read).await.map_err(|_| Error::task_failed())?;
        found.as_ref().map(|(_, last)| *last)
    } else {
        // Already writable: the agent has restarted, but the server has not.
        reached.borrow().as_ref().map(|(_, last)| *last)
    };
    reaches(to_ack_task, ToAckTask::WhenCommitted, last.unwrap_or(Lsn::FIRST)).await?;
    gap::settle(&parts.config.data_dir)?;
    let server_uuid = server::identity(&mut session).await?.uuid;
    let noted = SourceMarker { epoch: *epoch, server_uuid }.begin(&parts.config);
    noted.map_err(plimsoll_replication::log::Error::Log)?;
    event_scheduler::take_over(&mut session, &parts.config.data_dir).await?;
    own_read_only::before_promotion(parts, &mut session).await?;
    // I8: the checkpoint records the source role before the server becomes writable.
    let (cluster, me) = (parts.log.cluster(), &parts.config.name);
    apply::mark_source(&mut session, cluster, me, *epoch, from).await?;
    // Prepares the former source's pending XA transactions here, because clients now send XA COMMIT to this server.
    let prepared = apply::prepare_parked(parts.log.reader(), server).await?;
    if prepared > 0 {
        tracing::info!(prepared, "XA transactions of the former source are prepared here");
    }
    own_read_only::make_writable(parts, &mut session).await
}
