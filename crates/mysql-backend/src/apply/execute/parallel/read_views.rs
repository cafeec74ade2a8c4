//! Keeps a reader of a MariaDB replica from seeing a run without the one before it (I12).
//!
//! MariaDB lists the open transactions for a read view without a lock. If two commit meanwhile, the view can have the
//! second and lack the first. So a run commits only once the statements that ran at the commit before it have ended.

use std::time::Duration;

use plimsoll_mysql::server::{Error, Session, text};
use tokio::time::{Instant, sleep};

use crate::apply::position::lock;

/// Below the time that a later run waits for a row lock.
const WAIT_MAX: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(1);

/// Returns whether every statement that may be opening a read view now has ended in time.
pub(super) async fn wait(session: &mut Session) -> Result<bool, Error> {
    let sql = format!(
        "SELECT QUERY_ID FROM information_schema.PROCESSLIST WHERE COMMAND NOT IN ('Sleep','Daemon') \
         AND IFNULL(STATE,'') NOT RLIKE '^(Waiting|User |Master has sent)' AND NOT FIND_IN_SET(ID,{})",
        lock::holders()
    );
    let (mut running, began) = (statements(session, &sql).await?, Instant::now());
    while !running.is_empty() && began.elapsed() < WAIT_MAX {
        sleep(POLL.max(began.elapsed() / 4)).await;
        let still = statements(session, &sql).await?;
        running.retain(|id| still.contains(id));
    }
    Ok(running.is_empty())
}

async fn statements(session: &mut Session, sql: &str) -> Result<Vec<String>, Error> {
    Ok(session.rows(sql).await?.iter().map(|row| text(row, 0)).collect())
}
