//! Closes the replica connections of idle sessions. The next read opens one again.
//!
//! A connection stays while it has a transaction, a cursor or warnings. `FOUND_ROWS()` is read before the connection
//! is closed, and reproduced if the session asks for it.

use std::future::pending;
use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::{Command, QUIT};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout};

use super::Session;
use crate::fleet::Target;
use crate::mysql::backend::Backend;

/// A session without a command for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// A few idle connections to each replica stay this long, so that a small pool need not reconnect.
const SPARE_FOR: Duration = Duration::from_secs(30);
/// A command that arrives meanwhile waits no longer for a replica that hangs.
const RELEASE_WITHIN: Duration = Duration::from_secs(5);

/// What the closed connection knew about the session's last statement.
#[derive(Debug)]
pub struct Released {
    server: Target,
    found_rows: u64,
    /// How many connections the session had opened. A later one means a later statement.
    opened: u32,
}

/// When a session that waits for a command closes its replica connections.
pub struct IdleTimer {
    due: Option<Instant>,
    /// The slots of the connections that stay as spares.
    spare: Vec<OwnedSemaphorePermit>,
}

impl IdleTimer {
    /// Cancel-safe.
    pub async fn elapsed(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => pending().await,
        }
    }
}

impl Session {
    /// For one wait for a command.
    pub(super) fn idle_timer(&self) -> IdleTimer {
        let source = self.source_connection.as_ref().map(|(_, number)| *number);
        let has_others = self.backends.iter().any(|backend| Some(backend.number) != source);
        IdleTimer { due: has_others.then(|| Instant::now() + IDLE_AFTER), spare: Vec::new() }
    }

    /// The timer has elapsed.
    pub(super) async fn release_replicas(&mut self, timer: &mut IdleTimer) {
        let may_keep = std::mem::take(&mut timer.spare).is_empty();
        let source = self.shared.fleet.source().ok();
        let used = [
            self.source_connection.as_ref().map(|(_, number)| *number),
            self.read_only.connection(),
        ];
        let all: Vec<_> = self.backends.iter().map(|b| (b.target.clone(), b.number)).collect();
        for (target, number) in all {
            if source.as_ref() == Some(&target)
                || used.contains(&Some(number))
                || self.has_cursor_at(number)
            {
                continue;
            }
            if may_keep && let Some(slot) = self.shared.fleet.spare_connection(&target) {
                timer.spare.push(slot);
                continue;
            }
            let closed = timeout(RELEASE_WITHIN, self.release(&target)).await;
            if closed != Ok(Some(false)) {
                self.forget(&target);
            }
        }
        timer.due = (!timer.spare.is_empty()).then(|| Instant::now() + SPARE_FOR);
    }

    /// Sends `COM_QUIT`. `Some(false)` if the connection has to stay, `None` if it is broken.
    async fn release(&mut self, target: &Target) -> Option<bool> {
        let (attributes, opened) = (self.client.has_attributes(), self.opened);
        let ran_last = self.last.as_ref() == Some(target);
        let backend = self.backends.iter_mut().find(|backend| backend.target == *target)?;
        if ran_last {
            let Some(found_rows) = found_rows(backend, attributes).await.ok()? else {
                return Some(false);
            };
            self.released = Some(Released { server: target.clone(), found_rows, opened });
        }
        backend.pipe.put(&Command::of(&[QUIT]).bytes);
        backend.pipe.flush().await.ok().map(|()| true)
    }

    /// Before a statement that asks about the last one: opens a connection in the state of the one that was closed.
    pub(super) async fn restore_last(&mut self) {
        let Some(released) = self.released.take() else { return };
        if released.opened == self.opened
            && self.last.as_ref() == Some(&released.server)
            && let Ok(number) = Box::pin(self.connect(&released.server, true)).await
            && self.mark_again(&released.server, "DO").await.is_ok()
        {
            Box::pin(self.run_quietly(number, &[select_rows(released.found_rows)])).await;
        }
    }
}

/// `FOUND_ROWS()`, or `None` if there are warnings. They stay as they are then.
async fn found_rows(
    backend: &mut Backend,
    attributes: bool,
) -> Result<Option<u64>, protocol::Error> {
    if !backend.select("SHOW WARNINGS LIMIT 1", attributes).await?.rows.is_empty() {
        return Ok(None);
    }
    let rows = backend.select("SELECT CAST(FOUND_ROWS() AS BINARY) LIMIT 1", attributes).await?;
    Ok(Some(rows.number().unwrap_or(0)))
}

/// A query that returns `count` rows and leaves no warnings. No server lets a session assign `FOUND_ROWS()`.
fn select_rows(count: u64) -> Vec<u8> {
    let ten = ["SELECT 0"; 10].join(" UNION ALL ");
    let digits = count.checked_ilog10().unwrap_or(0) + 1;
    let tables: Vec<String> = (0..digits).map(|digit| format!("({ten}) d{digit}")).collect();
    format!("SELECT 0 FROM {} LIMIT {count}", tables.join(", ")).into_bytes()
}
