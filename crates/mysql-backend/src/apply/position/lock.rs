//! The named locks that keep a second applier away from a server (I8).
//!
//! The main session holds `plimsoll.applier`, and each further session a numbered lock. A session that was lost holds its
//! lock until its last statement has ended at the server. Only then can the checkpoint and the catalog be believed.

use plimsoll_mysql::server::{Error, Session};

/// "0" while a session holds it.
pub const APPLIER_IS_FREE: &str = "SELECT IS_FREE_LOCK('plimsoll.applier')";
/// The most sessions that apply beside the main one.
pub const SESSIONS_MAX: usize = 16;
/// The lock timeout for a caller that has just stopped the applier.
pub const SOON_SECONDS: u32 = 20;

/// Takes the main lock, and ends the further sessions of its last holder. `false` if one of them is still busy.
pub async fn take(session: &mut Session, seconds: u32) -> Result<bool, Error> {
    let taken = session.value(format!("SELECT GET_LOCK('plimsoll.applier', {seconds})")).await?;
    if taken.as_deref() != Some("1") {
        return Ok(false);
    }
    let has_ended = end_further_sessions(session).await?;
    if !has_ended {
        session.execute("DO RELEASE_LOCK('plimsoll.applier')").await?;
    }
    Ok(has_ended)
}

/// Takes the lock of a further session.
pub async fn take_further(session: &mut Session, number: usize) -> Result<bool, Error> {
    let taken = session.value(format!("SELECT GET_LOCK('plimsoll.applier.{number}', 1)")).await?;
    Ok(taken.as_deref() == Some("1"))
}

/// A further session may move the checkpoint only under this condition, so none does after its main session is gone.
pub fn is_held_by(main_session: u32) -> String {
    format!("IS_USED_LOCK('plimsoll.applier')={main_session}")
}

/// SQL for the ids of the applier's sessions, with commas between.
pub fn holders() -> String {
    let further =
        (0..SESSIONS_MAX).map(|number| format!(",IS_USED_LOCK('plimsoll.applier.{number}')"));
    format!("CONCAT_WS(',',IS_USED_LOCK('plimsoll.applier'){})", further.collect::<String>())
}

/// Kills the sessions that hold the locks `PREFIX.0` and so on. Returns those locks' quoted names.
pub(crate) async fn kill_holders(
    session: &mut Session,
    prefix: &str,
    count: usize,
) -> Result<Vec<String>, Error> {
    let names = (0..count).map(|number| format!("'{prefix}.{number}'"));
    let holders: Vec<String> = names.clone().map(|name| format!("IS_USED_LOCK({name})")).collect();
    let ids = session.row(format!("SELECT {}", holders.join(","))).await?;
    let mut held = Vec::new();
    for (name, id) in names.zip(ids).filter_map(|(name, id)| Some((name, id?))) {
        match session.execute([b"KILL ", &id[..]].concat()).await {
            // It has ended by itself.
            Err(error) if error.number().is_some() => {}
            killed => drop(killed?),
        }
        held.push(name);
    }
    Ok(held)
}

/// Kills them, and waits until their transactions have ended one way or the other.
pub async fn end_further_sessions(session: &mut Session) -> Result<bool, Error> {
    for name in kill_holders(session, "plimsoll.applier", SESSIONS_MAX).await? {
        let sql = format!("SELECT GET_LOCK({name}, {SOON_SECONDS}) AND RELEASE_LOCK({name})");
        if session.value(sql).await?.as_deref() != Some("1") {
            return Ok(false);
        }
    }
    Ok(true)
}
