//! Puts the files that a MariaDB DDL statement has created, renamed or deleted on disk (I25).
//!
//! MariaDB does not sync the directory, and relies on the binlog's fsync to commit the file system's journal. Without that,
//! a power loss can leave a table's old `.frm` file beside its new InnoDB definition, or bring back a deleted file, which
//! no statement can find. So while the flushes are relaxed, the fsync of a view's new file commits the journal.

use plimsoll_mysql::server::flushes::Flushes;
use plimsoll_mysql::server::{Error, FILE_SYNC_VIEW, Family, Session};

/// Does nothing unless the server is a relaxed MariaDB. Writes no binlog.
pub async fn after_ddl(session: &mut Session) -> Result<(), Error> {
    if session.family() == Family::Mariadb && Flushes::read(session).await?.are_relaxed() {
        let (unlogged, view) = ("SET STATEMENT sql_log_bin=0 FOR", FILE_SYNC_VIEW);
        let sql = format!(
            "{unlogged} CREATE OR REPLACE VIEW plimsoll.{view} AS SELECT 1;{unlogged} DROP VIEW plimsoll.{view}"
        );
        session.execute_unbounded(sql).await?;
    }
    Ok(())
}
