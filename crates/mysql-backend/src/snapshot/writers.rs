//! Finds out whether an open transaction has written to a non-transactional table.
//!
//! In statement format, such a write is visible at once, but logged only when the transaction ends. Until then the
//! transaction holds a metadata lock on the table, whatever else it has done.

use plimsoll_mysql::server::{self, Flavor, Session};

use super::Table;

const LOCK_WAIT_TIMEOUT: u16 = 1205;
const DEADLOCK: u16 = 1213;
/// The lock was granted, but the engine cannot export. Or the table is gone, which has waited for its writers too.
const NO_WRITER: [u16; 3] = [1031, 1049, 1146];

/// Takes a lock that waits for the table's writers only, and frees it at once. New writers wait behind the request
/// for a second at most. `session` is outside any transaction.
pub async fn has_writer(session: &mut Session, table: &Table) -> Result<bool, server::Error> {
    let lock = match session.flavor() {
        // MariaDB's read lock does not wait for transactions. Unlike other flushes, this one does not wait for reads.
        Flavor::Mariadb => format!("FLUSH TABLES {} FOR EXPORT", table.quoted()),
        Flavor::Mysql => format!("LOCK TABLES {} READ", table.quoted()),
    };
    let sql =
        format!("SET @plimsoll_wait=@@lock_wait_timeout, lock_wait_timeout=1;{lock};UNLOCK TABLES");
    let found = match session.execute(sql).await {
        Ok(_) => false,
        Err(error) => match error.number() {
            Some(LOCK_WAIT_TIMEOUT | DEADLOCK) => true,
            Some(number) if NO_WRITER.contains(&number) => false,
            _ => {
                return Err(
                    error.or_privilege("copy a non-transactional table", "RELOAD, LOCK TABLES")
                );
            }
        },
    };
    session.execute("UNLOCK TABLES;SET lock_wait_timeout=@plimsoll_wait").await?;
    Ok(found)
}
