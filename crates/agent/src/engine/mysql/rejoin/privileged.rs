//! Disconnects the clients of a former source that `read_only` does not stop, so that none of them commits there.
//!
//! A router's connections stay: it sends them no more writes, and still reads its sessions' state from them. So do
//! those of the binlog port, which refuses writes itself.

use std::sync::Weak;

use plimsoll_mysql::server::{Error, Session, router_lock, text};
use plimsoll_mysql_backend::doctor;

use super::RejoinParts;
use super::fence::{UNKNOWN_THREAD, clients};

/// Closes those that have connected before the session with the id `before`, or have uncommitted changes. `own` is the
/// agent's user name. No COMMIT may be waiting for an ACK (I3).
pub(crate) async fn disconnect(
    parts: &RejoinParts,
    session: &mut Session,
    own: &str,
    before: u32,
) -> Result<(), Error> {
    let mut clients = clients(session).await?;
    let port = parts.binlog_server.get().and_then(Weak::upgrade);
    let of_port = port.map(|port| port.server_connections()).unwrap_or_default();
    // The protocol has only the low half of an id.
    clients.retain(|client| client.user != own && !of_port.contains(&(client.id as u32)));
    if clients.is_empty() {
        return Ok(());
    }
    let accounts = doctor::writers(session, "").await?;
    let sql =
        "SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX WHERE trx_rows_modified > 0";
    let writing: Vec<String> = session.rows(sql).await?.iter().map(|row| text(row, 0)).collect();
    for client in clients {
        let (id, account) = (client.id, format!("'{}'@", client.user));
        if !accounts.iter().any(|name| name.starts_with(&account))
            || id >= before.into() && !writing.contains(&id.to_string())
        {
            continue;
        }
        let marker = format!("SELECT {}", router_lock::read_id_byte(id as u32, 0));
        if session.value(marker).await?.is_some_and(|byte| byte != "0") {
            continue;
        }
        match session.execute(format!("KILL CONNECTION {id}")).await {
            Err(error) if error.number() != Some(UNKNOWN_THREAD) => return Err(error),
            _ => tracing::info!(
                id,
                user = client.user,
                "closed a privileged connection at the former source"
            ),
        }
    }
    Ok(())
}
