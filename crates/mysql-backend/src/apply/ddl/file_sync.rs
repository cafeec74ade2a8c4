//! Puts the files that a MariaDB DDL statement has created, renamed or deleted on disk (I25).
//!
//! MariaDB does not sync the directory after it renames a file, so a power loss can leave a table's old `.frm` file beside its new InnoDB definition.
//! At a source, the binlog's fsync commits the file system's journal. Here the fsync of a view's new file does.

use plimsoll_mysql::server::flushes::Flushes;
use plimsoll_mysql::server::{Error, Family, Session};

/// Only with quorum durability, where this replica may be all that a power loss leaves. The session writes no binlog.
pub async fn after_ddl(session: &mut Session) -> Result<(), Error> {
    if session.family() == Family::Mariadb && Flushes::read(session).await?.are_relaxed() {
        let sql =
            "CREATE OR REPLACE VIEW plimsoll.file_sync AS SELECT 1;DROP VIEW plimsoll.file_sync";
        session.execute_unbounded(sql).await?;
    }
    Ok(())
}
