//! Stops writes for a switchover, and lets running ones finish.
//!
//! This is the only place that may set `read_only` at a source: the quorum is available, so every COMMIT that the
//! server waits for returns. If one does not return in time, the request is canceled.

use std::sync::atomic::Ordering;
use std::time::Duration;

use plimsoll_mysql::server::{self, CommitGate, Session};
use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;

use super::executed::Executed;
use super::own_read_only;
use super::prepare::inbound_channel;
use crate::engine::mysql::event_scheduler;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::privileged;
use crate::engine::mysql::session::{CONNECT, prepared};
use crate::source::progress::Progress;
use crate::source::switchover::Writes;

/// How long a long-running statement may block clients before writes resume at this server.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);
const REOPENED_POLL: Duration = Duration::from_millis(50);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct ReadOnly {
    pub parts: MysqlParts,
    pub server: ServerConfig,
    pub progress: Progress,
    pub executed: Executed,
}

impl Writes for ReadOnly {
    async fn check(&self) -> Result<(), Error> {
        let mut session = Session::open(&self.server, CLOSE_WITHIN).await?;
        // The channel's password cannot be read, so the agent cannot move it.
        if let Some(upstream) = inbound_channel(&mut session).await? {
            let why = format!(
                "it replicates natively from {upstream}, and that channel would stay behind. Remove it with \
                 STOP REPLICA; RESET REPLICA ALL, switch over, and set it up on the new source"
            );
            return Err(Error::retry(Code::NATIVE_REFUSED, why));
        }
        self.executed.learn_purged(&mut session).await?;
        session.close().await;
        Ok(())
    }

    async fn close(&self) -> Result<(), Error> {
        let ReadOnly { parts, server, .. } = self;
        // Keeps the position current from now on.
        let _watching = self.progress.watch();
        let mut session = Session::open(server, CLOSE_WITHIN).await?;
        own_read_only::before_switchover(parts, &mut session).await?;
        let id = session.id();
        // Setting it again would clear someone else's super_read_only.
        let is_set = session.value("SELECT @@GLOBAL.read_only").await?.is_some_and(|on| on == "1");
        if !is_set && let Err(error) = server::set_read_only(&mut session, true).await {
            // Kill our own statement, which has no COMMIT: it would make the server read-only later.
            if let Ok(mut other) = Session::open(server, CONNECT).await {
                // Ended by itself meanwhile.
                let _ = other.execute(format!("KILL QUERY {id}")).await;
            }
            return Err(error.into());
        }
        parts.rejoin.closed_by.store(id, Ordering::Relaxed);
        // Protected COMMITs wait, so their sessions are closed once the server is no longer the source.
        if !CommitGate::read(&mut session).await?.holds() {
            privileged::disconnect(&parts.rejoin, &mut session, &server.user, id).await?;
        }
        // Events with a privileged definer ignore read_only.
        event_scheduler::switch(&mut session, false).await;
        // A read-only server could neither end a prepared XA transaction nor follow with one.
        if let Some(what) = prepared(&mut session).await? {
            return Err(Error::retry(
                Code::SWITCHOVER,
                format!("the source has {what}: end it with XA COMMIT or XA ROLLBACK, then retry"),
            ));
        }
        let end = server::binlog_end(&mut session).await?;
        super::own_rows::repair(parts, &mut session, &end, true).await?;
        let last = self.progress.released(&end).await?;
        session.close().await;
        tracing::info!(position = %end, lsn = %last, "the source is read-only, and all its transactions are acknowledged");
        Ok(())
    }

    async fn reopened(&self) {
        let server = &self.server;
        loop {
            tokio::time::sleep(REOPENED_POLL).await;
            let Ok(mut session) = Session::open(server, CLOSE_WITHIN).await else { continue };
            while let Ok(read_only) = server::is_read_only(&mut session).await {
                if !read_only {
                    return;
                }
                tokio::time::sleep(REOPENED_POLL).await;
            }
        }
    }

    async fn open_again(&self) {
        let ReadOnly { parts, server, .. } = self;
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let opened = async {
                let mut session = Session::open(server, CONNECT).await?;
                own_read_only::make_writable(parts, &mut session).await
            };
            match opened.await {
                Ok(()) => return,
                Err(error) => {
                    tracing::info!(
                        error = causes(&error),
                        "cannot make the server writable again yet"
                    )
                }
            }
            pause.wait().await;
        }
    }
}
