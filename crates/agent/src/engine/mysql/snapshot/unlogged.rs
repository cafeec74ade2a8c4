//! Follows the non-transactional tables that have been read, until no open transaction has written to them.
//!
//! In statement format, which any session may choose, such a transaction logs its write only when it ends. The copy has
//! that write already, and the target would apply it again.

use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::snapshot::{Error, Table, has_writer};
use tokio::time::{Instant, sleep_until};

/// After a table was found with a writer. Each check holds up its other writers.
const PAUSE: Duration = Duration::from_secs(3);
/// After the last row.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Unlogged<'a> {
    /// Those that may have a writer. The last is checked first.
    tables: Vec<&'a Table>,
    next_check: Instant,
}

impl<'a> Unlogged<'a> {
    pub fn new(tables: impl Iterator<Item = &'a Table>) -> Unlogged<'a> {
        Unlogged { tables: tables.collect(), next_check: Instant::now() }
    }

    /// The copy has given up this table.
    pub fn forget(&mut self, table: &Table) {
        self.tables.retain(|one| !std::ptr::eq(*one, table));
    }

    /// If this returns a table, the log must be checked for statements that may have written to it.
    /// An external source is never locked, so its log is checked until the copy ends.
    pub async fn look(&mut self, session: &mut Session) -> Result<Option<&'a Table>, Error> {
        let watched = self.tables.last().copied();
        while !session.is_external()
            && self.next_check <= Instant::now()
            && let Some(table) = self.tables.last()
        {
            if has_writer(session, table).await? {
                self.next_check = Instant::now() + PAUSE;
            } else {
                self.tables.pop();
            }
        }
        Ok(watched)
    }

    /// Pauses if another check is needed.
    pub async fn wait(&self, is_external: bool, since: Instant) -> Result<bool, Error> {
        let Some(table) = self.tables.last().filter(|_| !is_external) else { return Ok(false) };
        if since.elapsed() > WAIT_MAX {
            return Err(Error::Written(format!(
                "an open transaction has written to the non-transactional table {}, or locked it: end the transaction",
                table.quoted()
            )));
        }
        sleep_until(self.next_check).await;
        Ok(true)
    }
}
