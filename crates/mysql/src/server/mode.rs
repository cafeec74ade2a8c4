//! Whether a server takes writes.

use super::{Error, Flavor, Session, Variables, scheduled_events};

const ADMIN: &str = "SUPER (MySQL: SYSTEM_VARIABLES_ADMIN and CONNECTION_ADMIN; \
                     MariaDB: READ_ONLY ADMIN)";

/// The lock timeout in seconds. Writers wait up to two or three times this long behind a statement that does not end.
const LOCK_TIMEOUT_SECONDS: u32 = 2;
/// Lock wait timeout exceeded.
const LOCK_WAIT: u16 = 1205;

/// Makes a server writable, or read-only for all but privileged accounts.
///
/// Never make it read-only while a COMMIT may wait for an ACK: that would hang until all have returned (I3). Making it
/// writable also clears MySQL's `super_read_only` and `offline_mode`. Making it read-only never sets them, because
/// `super_read_only` refuses the applier's BINLOG statements (error 1290).
///
/// # Errors
/// [`Error::Privilege`]; [`Error::Deadline`] if other sessions block it.
pub async fn set_read_only(session: &mut Session, read_only: bool) -> Result<(), Error> {
    let sql = match (session.flavor(), read_only) {
        (Flavor::Mariadb, true) => "SET GLOBAL read_only=1",
        (Flavor::Mariadb, false) => "SET GLOBAL read_only=0",
        (Flavor::Mysql, true) => "SET GLOBAL super_read_only=0; SET GLOBAL read_only=1",
        (Flavor::Mysql, false) => {
            "SET GLOBAL super_read_only=0; SET GLOBAL read_only=0; SET GLOBAL offline_mode=0"
        }
    };
    let done = session.execute(sql).await;
    done.map(drop).map_err(|error| error.or_privilege("change read_only", ADMIN))
}

/// Lets running COMMITs finish, and blocks all other writes until [`unblock_writes`] or the session's end. It is meant to
/// last milliseconds, and no client gets an error.
///
/// # Errors
/// [`Error::WritesNotBlocked`] if a statement or a COMMIT does not finish; [`Error::Privilege`].
pub async fn hold_writes(session: &mut Session) -> Result<(), Error> {
    session.execute(format!("SET SESSION lock_wait_timeout={LOCK_TIMEOUT_SECONDS}")).await?;
    let held = session.execute("FLUSH TABLES WITH READ LOCK").await;
    held.map(drop).map_err(|error| match error.number() {
        Some(LOCK_WAIT) => Error::WritesNotBlocked { seconds: LOCK_TIMEOUT_SECONDS },
        _ => error.or_privilege("block writes briefly", "RELOAD"),
    })
}

/// Ends [`hold_writes`]. The end of the session also releases the lock.
pub async fn unblock_writes(session: &mut Session) -> Result<(), Error> {
    session.execute("UNLOCK TABLES").await.map(drop)
}

/// Whether the server refuses writes of ordinary accounts, for whichever reason. Never waits.
pub async fn is_read_only(session: &mut Session) -> Result<bool, Error> {
    // MariaDB has the first only.
    let sets: [&[&str]; 2] = [&["read_only", "super_read_only", "offline_mode"], &["read_only"]];
    let found = Variables::first_known(session, &sets).await?.unwrap_or_default();
    Ok(sets[0].iter().any(|name| found.is_on(name)))
}

/// Makes a server what a replica must be: `read_only`, its event scheduler off and its events disabled, so
/// that nothing but the applier writes. Idempotent; sets only what differs.
pub async fn make_replica(session: &mut Session) -> Result<(), Error> {
    let sets: [&[&str]; 2] = [&["read_only", "super_read_only"], &["read_only"]];
    let variables = Variables::first_known(session, &sets).await?.unwrap_or_default();
    if !variables.is_on("read_only") || variables.is_on("super_read_only") {
        set_read_only(session, true).await?;
    }
    scheduled_events::set_scheduler(session, false).await?;
    scheduled_events::suspend(session).await
}
