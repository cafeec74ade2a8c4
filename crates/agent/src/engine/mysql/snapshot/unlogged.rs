//! Follows the transactions that were open when the non-transactional tables had been read.
//!
//! In statement format, such a transaction logs its write to one of these tables only when it ends. The copy has that
//! write already, and the target would apply it again.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::snapshot::{Error, Snapshot, Table, Writer};
use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_millis(200);
/// After the last row.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Unlogged<'a> {
    /// One of the non-transactional tables, for messages. `None` if there is nothing to follow.
    table: Option<&'a Table>,
    /// `None` before the first look.
    open: Option<BTreeSet<Writer>>,
}

impl<'a> Unlogged<'a> {
    pub fn new(table: Option<&'a Table>) -> Unlogged<'a> {
        Unlogged { table, open: None }
    }

    /// If this returns the table, the log must be checked for statements that may have written to it.
    pub async fn look(&mut self, snapshot: &mut Snapshot) -> Result<Option<&'a Table>, Error> {
        let Some(table) = self.table else { return Ok(None) };
        let mut open = snapshot.writers().await?;
        open.retain(|writer| self.open.as_ref().is_none_or(|before| before.contains(writer)));
        if open.is_empty() {
            // A ROLLBACK is logged just after InnoDB has ended the transaction.
            sleep(PAUSE).await;
            self.table = None;
        }
        self.open = Some(open);
        Ok(Some(table))
    }

    /// Pauses if another look is needed. A long transaction does not hold up the copy of a server that logs rows.
    pub async fn wait(&self, session: &mut Session, since: Instant) -> Result<bool, Error> {
        let (Some(table), Some((id, _))) = (self.table, self.open.iter().flatten().next()) else {
            return Ok(false);
        };
        if session.value("SELECT @@GLOBAL.binlog_format").await?.as_deref() != Some("STATEMENT") {
            return Ok(false);
        }
        if since.elapsed() > WAIT_MAX {
            return Err(Error::Written(format!(
                "the open transaction of session {id} may have written to a non-transactional table such as {}: end it",
                table.quoted()
            )));
        }
        sleep(PAUSE).await;
        Ok(true)
    }
}
