//! Identifies a server.

use super::{Error, Flavor, Session, quote};
use crate::server::connection::session::text;

/// Distinguishes a server from all others, including its own copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerIdentity {
    /// `@@server_uuid` on MySQL. MariaDB has none: an id that we keep in `plimsoll.identity`.
    pub uuid: String,
    /// `@@version`.
    pub version: String,
    pub flavor: Flavor,
    /// `@@server_id`.
    pub server_id: u32,
}

/// Reads the server's identity. On MariaDB the id is generated on first use, with the binlog off. It is regenerated if
/// it was copied from a server with another `server_id`: a restored backup includes the row, and two servers with one
/// id would share a resume position (I17). The `plimsoll` schema must exist ([`super::create_schema`]).
pub async fn identity(session: &mut Session) -> Result<ServerIdentity, Error> {
    let flavor = session.flavor();
    let server_id = session.value("SELECT @@server_id").await?.unwrap_or_default();
    let server_id = server_id
        .parse()
        .map_err(|_| Error::Answer { what: "@@server_id", found: server_id.clone() })?;
    let uuid = match flavor {
        Flavor::Mysql => session.value("SELECT @@server_uuid").await?.unwrap_or_default(),
        Flavor::Mariadb if session.is_external() => mariadb_uuid(server_id),
        Flavor::Mariadb => kept_uuid(session, server_id).await?,
    };
    let version = session.version().to_owned();
    Ok(ServerIdentity { uuid, version, flavor, server_id })
}

/// MariaDB has no `server_uuid`, and we cannot store one at an external source.
fn mariadb_uuid(server_id: u32) -> String {
    uuid::Uuid::from_u128(server_id.into()).to_string()
}

async fn kept_uuid(session: &mut Session, server_id: u32) -> Result<String, Error> {
    let row = session.row("SELECT uuid, server_id FROM plimsoll.identity WHERE id = 1").await?;
    if !row.is_empty() && text(&row, 1) == server_id.to_string() {
        return Ok(text(&row, 0));
    }
    session.without_binlog().await?;
    let uuid = random_uuid();
    let sql = format!(
        "REPLACE INTO plimsoll.identity (id, uuid, server_id) VALUES (1, {}, {server_id})",
        quote(&uuid)
    );
    session.execute(sql).await?;
    Ok(uuid)
}

/// A random UUID (version 4).
fn random_uuid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_uuid_is_well_formed() {
        let uuid = random_uuid();
        assert_eq!(uuid.len(), 36);
        assert_eq!(uuid.as_bytes()[14], b'4');
        assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
    }
}
