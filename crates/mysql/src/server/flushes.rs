//! Whether a COMMIT flushes the binlog and the redo log (I25).
//!
//! Relaxed, a server still writes both before COMMIT returns, so only a failure of its host loses anything. The
//! setting is recognized by its `sync_binlog`, which acts like 0 and which nobody else chooses.

use super::{Error, Flavor, Session, Variables, text};

/// `sync_binlog` while the flushes are relaxed.
pub const RELAXED: &str = "4294967295";

const FLUSH_REDO: &str = "FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS";
const WHAT: &str = "change sync_binlog and innodb_flush_log_at_trx_commit";
const PRIVILEGES: &str =
    "RELOAD and SUPER (MySQL: SYSTEM_VARIABLES_ADMIN; MariaDB: also BINLOG ADMIN)";

/// A server's two settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flushes {
    pub sync_binlog: String,
    pub flush_log_at_trx_commit: String,
}

impl Flushes {
    pub async fn read(session: &mut Session) -> Result<Flushes, Error> {
        let sql = "SELECT @@GLOBAL.sync_binlog, @@GLOBAL.innodb_flush_log_at_trx_commit";
        let row = session.row(sql).await?;
        Ok(Flushes { sync_binlog: text(&row, 0), flush_log_at_trx_commit: text(&row, 1) })
    }

    pub fn are_full(&self) -> bool {
        self.sync_binlog == "1" && self.flush_log_at_trx_commit == "1"
    }

    /// Also if [`relax`] or [`restore`] was interrupted.
    pub fn are_relaxed(&self) -> bool {
        self.sync_binlog == RELAXED
    }

    /// [`restore`], for a server at which these settings have just been read.
    pub async fn make_full(&self, session: &mut Session) -> Result<(), Error> {
        if !self.are_relaxed() {
            return Ok(());
        }
        if self.flush_log_at_trx_commit == "2" {
            restore_redo(session).await?;
        }
        // Last, so that a server with another `sync_binlog` has flushed all earlier commits.
        change(session, "SET GLOBAL sync_binlog=1").await
    }
}

/// Replaces an operator's own values with those that protection needs, until a restart.
pub async fn switch_on(session: &mut Session) -> Result<(), Error> {
    let found = Flushes::read(session).await?;
    if found.are_full() || found.are_relaxed() {
        return Ok(());
    }
    tracing::info!(
        "setting sync_binlog=1 and innodb_flush_log_at_trx_commit=1, which protection needs"
    );
    restore_redo(session).await?;
    change(session, "SET GLOBAL sync_binlog=1").await
}

/// Whether [`relax`] has given the variable `name` its value.
pub fn is_relaxed(variables: &Variables, name: &str) -> bool {
    variables.get("sync_binlog") == Some(RELAXED)
        && (name == "sync_binlog"
            || name == "innodb_flush_log_at_trx_commit" && variables.get(name) == Some("2"))
}

/// Lasts until [`restore`] or a restart. Fails without the privileges that [`restore`] needs.
pub async fn relax(session: &mut Session) -> Result<(), Error> {
    // On its own: if it times out, the server must not go on with the rest.
    change(session, FLUSH_REDO).await?;
    buffer_redo(session).await?;
    let sql =
        format!("SET GLOBAL sync_binlog={RELAXED};SET GLOBAL innodb_flush_log_at_trx_commit=2");
    change(session, &sql).await
}

/// From 10.8 on, MariaDB writes its redo log with `O_DIRECT`, so a COMMIT waits for the disk even without a flush. It
/// uses the page cache instead if it starts with `innodb_flush_log_at_trx_commit=2`, but not after `SET GLOBAL`.
///
/// The server ignores a change back until it restarts. Flushes are as durable either way.
async fn buffer_redo(session: &mut Session) -> Result<(), Error> {
    // An operator's value stays. With `innodb_log_archive`, the change can corrupt the redo log (MDEV-39862).
    let is_due = "SELECT SUM(VARIABLE_NAME='INNODB_LOG_FILE_BUFFERING' AND GLOBAL_VALUE='OFF' \
                  AND GLOBAL_VALUE_ORIGIN IN ('COMPILE-TIME','AUTO')) > SUM(VARIABLE_NAME='INNODB_LOG_ARCHIVE' \
                  AND GLOBAL_VALUE='ON') FROM information_schema.SYSTEM_VARIABLES";
    if session.flavor() == Flavor::Mariadb && session.value(is_due).await?.as_deref() == Some("1") {
        change(session, "SET GLOBAL innodb_log_file_buffering=ON").await?;
    }
    Ok(())
}

/// Undoes [`relax`], and flushes the redo log. Leaves an operator's own values alone.
pub async fn restore(session: &mut Session) -> Result<(), Error> {
    Flushes::read(session).await?.make_full(session).await
}

/// The first half of [`restore`].
pub async fn restore_redo(session: &mut Session) -> Result<(), Error> {
    change(session, &format!("SET GLOBAL innodb_flush_log_at_trx_commit=1;{FLUSH_REDO}")).await
}

/// Makes InnoDB's commits so far as durable as they would be without [`relax`], and those until its next call.
pub async fn flush_redo(session: &mut Session) -> Result<(), Error> {
    let mut is_due = Flushes::read(session).await?.are_relaxed();
    while is_due {
        // MariaDB's FLUSH syncs only while the setting is 1, which another session may have changed again.
        restore_redo(session).await?;
        is_due = Flushes::read(session).await?.flush_log_at_trx_commit == "2";
    }
    Ok(())
}

async fn change(session: &mut Session, sql: &str) -> Result<(), Error> {
    session.execute(sql).await.map(drop).map_err(|error| error.or_privilege(WHAT, PRIVILEGES))
}
