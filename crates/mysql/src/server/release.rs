//! The mark that `plimsoll release` leaves on a source: the row in `plimsoll.released`.

use super::{Error, Session, Variables};

/// No such database; no such table.
pub(super) const MISSING: [u16; 2] = [1049, 1146];

/// The semi-sync timeout of a released server, 1 ms above the default. Unlike the mark, the routers' accounts can read
/// it.
const RELEASED_TIMEOUT: &str = "10001";

/// Lets routers see the release while no agent can tell them. After semi-sync was switched off.
pub async fn signal_release(session: &mut Session) -> Result<(), Error> {
    if let Some(now) = super::semi_sync(session).await? {
        session.execute(format!("SET GLOBAL {}={RELEASED_TIMEOUT}", timeout_name(&now))).await?;
    }
    Ok(())
}

/// Reads what [`release_signal`] needs, and whether the server takes writes.
pub const RELEASE_VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'rpl_semi_sync_%' \
     OR Variable_name IN ('read_only', 'super_read_only', 'offline_mode')";

/// Returns a row if the server has the mark.
pub const RELEASE_MARK_QUERY: &str =
    "SELECT released_at FROM plimsoll.released WHERE server_id = @@GLOBAL.server_id";

/// Whether semi-sync is off because of a release. `None` if only the mark can tell.
pub fn release_signal(variables: &Variables) -> Option<bool> {
    let now = super::SemiSync::of(variables, &Variables::default())?;
    let is_signaled = variables.get(&timeout_name(&now)) == Some(RELEASED_TIMEOUT);
    (now.enabled || is_signaled).then_some(!now.enabled)
}

fn timeout_name(now: &super::SemiSync) -> String {
    now.switch.replace("_enabled", "_timeout")
}

/// When this server was released, if the cluster has not taken note of that yet. A row that came
/// with a backup of another server does not count.
pub async fn release_mark(session: &mut Session) -> Result<Option<String>, Error> {
    match session.value(RELEASE_MARK_QUERY).await {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => Ok(None),
        found => found.map_err(|error| error.or_privilege("read its schema plimsoll", "SELECT")),
    }
}

/// Writes the mark, outside the binlog.
pub async fn write_release_mark(session: &mut Session) -> Result<(), Error> {
    super::create_schema(session).await?;
    let sql = "REPLACE INTO plimsoll.released VALUES (@@GLOBAL.server_id, UTC_TIMESTAMP(6))";
    session.execute(sql).await.map(drop)
}

/// Deletes the mark if there is one, outside the binlog.
pub async fn clear_release_mark(session: &mut Session) -> Result<(), Error> {
    if release_mark(session).await?.is_some() {
        session.without_binlog().await?;
        session.execute("DELETE FROM plimsoll.released").await?;
    }
    Ok(())
}
