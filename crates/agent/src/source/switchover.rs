//! A planned change of source: this server takes no more writes, and lets those under way end.
//!
//! Here `read_only` may be asked for, as nowhere else at a source: the quorum is there, so every COMMIT
//! that the server waits for returns. Where one does not in time, the wish is taken back.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{Shipper, causes};
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report;
use tokio::sync::{mpsc, watch};
use wal::Lsn;

use super::SourceParts;
use super::acknowledge::{FromStamper, reaches};
use super::enable_writes::Reached;
use super::switchover_target::Target;
use crate::error::Error;
use crate::mysql::event_scheduler;
use crate::mysql::session::{CONNECT, prepared};

/// Clients may be held up so long by a statement that does not end; then they go on here.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);
const REOPENED_POLL: Duration = Duration::from_millis(50);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Closes the server and tells the coordinator, which then names the successor; or opens it again.
///
/// # Errors
/// [`Error::Fenced`]: somebody else is the source already.
pub(crate) async fn hand_over(
    parts: SourceParts,
    server: ServerConfig,
    shipper: Shipper,
    reached: watch::Receiver<Reached>,
    counter: mpsc::Sender<FromStamper>,
) -> Result<(), Error> {
    parts.link.details(|details| details.switchover_refused = None);
    let mut why_not = close_if_target_is_ready(&parts, &server, reached, &counter).await.err();
    if let Some(why) = &why_not {
        tracing::info!(why, "the switchover is refused; this server stays the source");
        parts.link.details(|details| details.switchover_refused = Some(why.clone()));
    }
    loop {
        let answer = tokio::select! {
            biased;
            () = reopened(&server), if why_not.is_none() => {
                why_not = Some("it was made writable again meanwhile".to_owned());
                continue;
            }
            answer = parts.link.handed_over(shipper, why_not.clone()) => answer,
        };
        match answer {
            Ok(()) => return Ok(()),
            Err(report::Error::Fenced) => {
                return Err(Error::Fenced { by: "the coordinator".to_owned() });
            }
            Err(report::Error::NoAnswer { .. }) => tokio::time::sleep(PAUSE_MIN).await,
            Err(error) => {
                tracing::info!(error = causes(&error), "the switchover was called off");
                open_again(&parts, &server).await;
                return Ok(());
            }
        }
    }
}

/// Returns if the closed server becomes writable, as by `plimsoll release` while no coordinator answers.
async fn reopened(server: &ServerConfig) {
    loop {
        tokio::time::sleep(REOPENED_POLL).await;
        let Ok(mut session) = Session::connect(server, CLOSE_WITHIN).await else { continue };
        while let Ok(read_only) = server::is_read_only(&mut session).await {
            if !read_only {
                return;
            }
            tokio::time::sleep(REOPENED_POLL).await;
        }
    }
}

/// On an error the server is writable.
async fn close_if_target_is_ready(
    parts: &SourceParts,
    server: &ServerConfig,
    reached: watch::Receiver<Reached>,
    counter: &mpsc::Sender<FromStamper>,
) -> Result<(), String> {
    let name = parts.view.borrow().as_ref().and_then(|view| view.handover.clone());
    let mut target = Target::prepare(parts, name.ok_or("the switchover was called off")?).await?;
    let closed = match close(parts, server, reached, counter).await {
        Ok(()) => target.confirm(parts).await,
        Err(error) => Err(format!("it could not be made read-only: {}", causes(&error))),
    };
    if closed.is_err() {
        open_again(parts, server).await;
    }
    closed
}

async fn close(
    parts: &SourceParts,
    server: &ServerConfig,
    mut reached: watch::Receiver<Reached>,
    counter: &mpsc::Sender<FromStamper>,
) -> Result<(), Error> {
    let mut session = Session::connect(server, CLOSE_WITHIN).await?;
    let id = session.id();
    if let Err(error) = server::set_read_only(&mut session, true).await {
        // Our own statement, which no COMMIT stands behind: it would close the server later.
        if let Ok(mut other) = Session::connect(server, CONNECT).await {
            // Ended by itself meanwhile.
            let _ = other.execute(format!("KILL QUERY {id}")).await;
        }
        return Err(error.into());
    }
    // Events with a privileged definer ignore read_only.
    event_scheduler::switch(&mut session, false).await;
    // Closed, it could not end it, nor follow with it.
    if let Some(what) = prepared(&mut session).await? {
        return Err(Error::Prepared { what });
    }
    let end = server::binlog_end(&mut session).await?;
    super::own_rows::repair(parts, &mut session, &end, true).await?;
    let read = |reached: &Reached| reached.as_ref().is_some_and(|(at, _)| *at >= end);
    let last = reached.wait_for(read).await.map_err(|_| Error::RoleTask)?.clone();
    let last = last.map_or(Lsn::FIRST, |(_, last)| last);
    reaches(counter, FromStamper::WhenReleased, last).await?;
    session.close().await;
    tracing::info!(position = %end, lsn = %last, "the source is read-only, and all its transactions are acknowledged");
    Ok(())
}

async fn open_again(parts: &SourceParts, server: &ServerConfig) {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let opened = async {
            let mut session = Session::connect(server, CONNECT).await?;
            event_scheduler::make_writable(&parts.shared, &parts.link, &mut session).await
        };
        match opened.await {
            Ok(()) => return,
            Err(error) => {
                tracing::info!(error = causes(&error), "cannot make the server writable again yet")
            }
        }
        pause.wait().await;
    }
}
