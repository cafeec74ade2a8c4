//! Reads a source's small non-transactional tables under a lock that lasts until the snapshot is open.
//!
//! Their rows are then the snapshot's, however often they are written. The lock is a metadata lock that waits for
//! every transaction that has written to them, so none of their writes is still to be logged.

use plimsoll_mysql::server::{Flavor, Session};

use super::reader::SETTINGS;
use super::{Batch, Error, Scan, Storage, Table};

/// By the server's statistics. Their rows are kept in memory (I14), and writers wait while they are read.
const BYTES_MAX: u64 = 8 << 20;
/// Rows can take much more memory than that.
const MEMORY_MAX: usize = 64 << 20;
const BATCH_BYTES: usize = 1 << 20;
/// Sessions wait a second behind the request for the lock at most. The server frees a lock that is idle for as long.
const LIMITS: &str = "SET lock_wait_timeout=1, wait_timeout=1";

/// All rows of one table.
#[derive(Debug)]
pub struct Held {
    table: Table,
    pub batches: Vec<Batch>,
}

impl Held {
    /// Whether these are the rows that a scan of `table` would give.
    pub fn is_of(&self, table: &Table) -> bool {
        let own = &self.table;
        (&own.database, &own.name, &own.storage) == (&table.database, &table.name, &table.storage)
            && (&own.columns, &own.checks, own.versioned)
                == (&table.columns, &table.checks, table.versioned)
    }
}

/// The non-transactional tables that are small enough together.
pub fn candidates(tables: &[Table]) -> Vec<Table> {
    let mut all: Vec<&Table> =
        tables.iter().filter(|one| one.storage == Storage::NonTransactional).collect();
    all.sort_by_key(|table| table.bytes);
    let mut total = 0_u64;
    let fits = |table: &&Table| {
        total = total.saturating_add(table.bytes);
        total <= BYTES_MAX
    };
    all.into_iter().take_while(fits).cloned().collect()
}

/// A session that has locked tables, and their rows.
#[derive(Debug)]
pub struct Lock {
    session: Session,
    held: Vec<Held>,
}

impl Lock {
    /// `session` is [settled](crate::verify::settle).
    ///
    /// # Errors
    /// The lock was not granted in time, or the tables are too large after all.
    pub async fn take(mut session: Session, tables: &[Table]) -> Result<Lock, Error> {
        // MariaDB's read lock does not wait for transactions.
        let mode = if session.flavor() == Flavor::Mariadb { "WRITE" } else { "READ" };
        let locks: Vec<String> =
            tables.iter().map(|table| format!("{} {mode}", table.quoted())).collect();
        session.execute(format!("{SETTINGS};{LIMITS};LOCK TABLES {}", locks.join(","))).await?;
        let (mut held, mut memory, mut in_default_zone) = (Vec::new(), 0, false);
        for table in tables {
            table.zone.enter(&mut session, &mut in_default_zone).await?;
            let (mut scan, mut batches) = (Scan::new(table, 0, BATCH_BYTES), Vec::<Batch>::new());
            while !batches.last().is_some_and(|batch| batch.last) {
                let (batch, bytes) = Box::pin(scan.read_locked(&mut session)).await?;
                memory += bytes;
                if memory > MEMORY_MAX || batch.rows.is_empty() && !batch.last {
                    return Err(Error::Failed(format!(
                        "table {} cannot be read at once",
                        table.quoted()
                    )));
                }
                batches.push(batch);
            }
            held.push(Held { table: table.clone(), batches });
        }
        Ok(Lock { session, held })
    }

    /// The rows are those of any snapshot that was opened since [`Lock::take`].
    ///
    /// # Errors
    /// The server has freed the lock earlier.
    pub async fn release(mut self) -> Result<Vec<Held>, Error> {
        self.session.execute("UNLOCK TABLES").await?;
        self.session.close().await;
        Ok(self.held)
    }
}
