//! What the questions of all readers about definitions share: the sessions at this member's server.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::feed::Question;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::log::LogHandle;
use tokio::time::{Instant, sleep};
use wal::Epoch;

use super::locks::yielding_session;
use super::session::check_server;

/// A session that nobody needed for so long is closed.
const IDLE: Duration = Duration::from_secs(20);
const IDLE_CHECK: Duration = Duration::from_secs(5);

/// Clones share everything.
#[derive(Clone, Default)]
pub(crate) struct Questions {
    /// The sessions that are not in use, with the most recent one last.
    idle: Arc<Mutex<Vec<Kept>>>,
    /// A reader has found that a table is not as the log says.
    pub wants_record: Arc<AtomicBool>,
}

struct Kept {
    session: Session,
    /// The log's at the login. In another one, an external source's address may lead to another server.
    epoch: Option<Epoch>,
    used: Instant,
    /// Keeps the task alive that closes it.
    _alive: Arc<()>,
}

impl Questions {
    fn idle(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rows of the server's answer.
    pub async fn ask(
        &self,
        server: &ServerConfig,
        log: &LogHandle,
        question: &Question,
    ) -> Result<Vec<Vec<String>>, server::Error> {
        let mut kept = Box::pin(self.session(server, log)).await?;
        let rows = question.ask(&mut kept.session).await?;
        kept.used = Instant::now();
        self.idle().push(kept);
        Ok(rows)
    }

    /// An idle one that still works, or else a new one.
    async fn session(&self, server: &ServerConfig, log: &LogHandle) -> Result<Kept, server::Error> {
        let epoch = log.reader().written().map(|last| last.epoch);
        let idle = self.idle().pop();
        if let Some(mut kept) = idle.filter(|kept| kept.epoch == epoch)
            && kept.session.execute("DO 1").await.is_ok()
        {
            return Ok(kept);
        }
        let mut session = yielding_session(server).await?;
        check_server(&mut session, log).await?;
        let (alive, questions) = (Arc::new(()), self.clone());
        let watched = Arc::downgrade(&alive);
        tokio::spawn(async move {
            while watched.strong_count() > 0 {
                sleep(IDLE_CHECK).await;
                questions.idle().retain(|kept| kept.used.elapsed() < IDLE);
            }
        });
        Ok(Kept { session, epoch, used: Instant::now(), _alive: alive })
    }
}
