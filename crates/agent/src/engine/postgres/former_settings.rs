//! The values that a server's settings had before the agent changed them.

use plimsoll_postgres::checks::MANAGED;
use plimsoll_postgres::session::{RELEASE_MARK, Session};
use plimsoll_postgres::{Error, NAME, SOCKET_PORT, literal};

use super::server::Server;

pub(crate) const NAMES: &str = "synchronous_standby_names";

/// What ALTER SYSTEM must set each managed setting to. `None` removes it.
pub(crate) async fn former(
    server: &Server,
    session: &Session,
) -> Result<Vec<(&'static str, Option<String>)>, Error> {
    let (altered, replaced) = (session.altered().await?, server.stored.borrow().replaced.clone());
    let own = server.standby_settings();
    // A copy has the values of the donor's agent, and a server that was down got them without a record.
    let is_agents = |name: &str, value: &str| match name {
        NAMES => value == NAME,
        "primary_conninfo" => value.ends_with(&format!(" port={SOCKET_PORT} user={NAME}")),
        _ => own.iter().any(|(ours, set)| (*ours, set.as_str()) == (name, value)),
    };
    let former = |name: &'static str| {
        let value = replaced.get(name).cloned().unwrap_or_else(|| altered.get(name).cloned());
        (name, value.filter(|value| !is_agents(name, value)))
    };
    Ok(MANAGED.map(former).into())
}

/// The value that `name` will have with these `settings`.
pub(crate) async fn effective(
    session: &Session,
    settings: &[(&str, Option<String>)],
    name: &str,
) -> Result<String, Error> {
    if let Some((_, Some(value))) = settings.iter().find(|(one, _)| *one == name) {
        return Ok(value.clone());
    }
    let sql = format!(
        "SELECT setting FROM pg_file_settings WHERE name={} AND sourcefile NOT LIKE '%postgresql.auto.conf' ORDER BY seqno",
        literal(name)
    );
    session.value(&sql).await
}

/// The user's `restore_command`, which the agent has taken from the server. Empty if there is none.
pub(crate) async fn restore_command(server: &Server, session: &Session) -> Result<String, Error> {
    effective(session, &former(server, session).await?, "restore_command").await
}

/// Sets `name` among `settings`, and makes it the last to be written.
pub(crate) fn set(
    settings: &mut Vec<(&'static str, Option<String>)>,
    name: &'static str,
    value: String,
) {
    settings.retain(|(one, _)| *one != name);
    settings.push((name, Some(value)));
}

/// Writes them, and forgets the record of the former values.
pub(crate) async fn restore(
    server: &Server,
    session: &Session,
    settings: &[(&str, Option<String>)],
) -> Result<(), Error> {
    let changes = settings.iter().map(|(name, value)| (*name, value.as_deref()));
    session
        .alter_system(&[(RELEASE_MARK, None)].into_iter().chain(changes).collect::<Vec<_>>())
        .await?;
    server.store(|stored| stored.replaced.clear())
}

/// Whether enough of the standbys in `names` stream from this primary that its COMMITs would return.
pub(crate) async fn are_streaming(session: &Session, names: &str) -> Result<bool, Error> {
    let sql = format!(
        r#"SELECT coalesce(substring(names FROM '(?i)^\s*(?:first|any)?\s*(\d{{1,9}})\s*\(')::int, 1) <= (
             SELECT count(*) FROM pg_stat_replication
             WHERE state='streaming' AND flush_lsn IS NOT NULL AND application_name<>'{NAME}' AND EXISTS(
               SELECT FROM regexp_split_to_table(coalesce(substring(names FROM '\((.*)\)\s*$'), names), ',') name
               WHERE lower(btrim(name, E' \t"')) IN ('*', lower(application_name))))
           FROM (VALUES ({}::text)) given(names)"#,
        literal(names)
    );
    session.holds(&sql).await
}
