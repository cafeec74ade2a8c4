//! The replica's own state, in the schema `plimsoll` of its database. It changes only together with the rows (I8).

mod catalog;
mod checkpoint;
pub mod detached;

pub use catalog::Catalog;
pub use checkpoint::{Checkpoint, Position};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use wal::ClusterId;

use crate::Error;
use crate::connect::Session;

/// The version of the schema `plimsoll`.
const FORMAT: i32 = 1;
/// The key of the advisory lock that one applier holds in a database: "plimsoll" in ASCII.
const LOCK: i64 = i64::from_be_bytes(*b"plimsoll");

/// Whom a database belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub member: String,
    pub cluster: Vec<u8>,
}

/// The member that applies to this database, if any.
pub async fn owner(session: &Session) -> Result<Option<Owner>, Error> {
    detached::refuse(session).await?;
    let exists = "SELECT to_regclass('plimsoll.checkpoint') IS NOT NULL";
    if !session.query_one(exists, &[]).await?.try_get(0)? {
        return Ok(None);
    }
    let row =
        session.query_one("SELECT format, member, cluster FROM plimsoll.checkpoint", &[]).await?;
    if row.try_get::<_, i32>(0)? != FORMAT {
        return Err(Error::Refused(
            "a newer release has set this database up: upgrade the agent".to_owned(),
        ));
    }
    Ok(Some(Owner { member: row.try_get(1)?, cluster: row.try_get(2)? }))
}

/// Takes the lock that lets a session change the replica. An earlier session of the applier is ended.
pub async fn lock(session: &Session) -> Result<(), Error> {
    let end_earlier = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype='advisory' AND granted \
        AND database=(SELECT oid FROM pg_database WHERE datname=current_database()) \
        AND (classid::bigint<<32 | objid::bigint)=$1 AND objsubid=1 AND pid<>pg_backend_pid()";
    session.execute(end_earlier, &[&LOCK]).await?;
    let locking =
        format!("BEGIN; SET LOCAL lock_timeout='10s'; SELECT pg_advisory_lock({LOCK}); COMMIT");
    session
        .batch_execute(&locking)
        .await
        .map_err(|error| Error::from(error).during("take the applier's lock"))
}

/// Connects, takes the lock, and creates the schema `plimsoll` if the database is new.
pub async fn open(
    config: &PostgresConfig,
    member: &MemberName,
    cluster: ClusterId,
) -> Result<Session, Error> {
    let session = Session::connect(config).await?;
    let own = Owner { member: member.to_string(), cluster: cluster.bytes().to_vec() };
    let check = |found: Option<Owner>| match found {
        Some(found) if found != own => Err(Error::Refused(format!(
            "database {} is the replica of member {} of {} cluster: choose another database, or drop its schemas",
            config.database,
            found.member,
            if found.cluster == own.cluster { "this" } else { "another" },
        ))),
        found => Ok(found.is_some()),
    };
    check(owner(&session).await?)?;
    lock(&session).await?;
    if !check(owner(&session).await?)? {
        let install = async {
            session.batch_execute(&format!("BEGIN; {}", include_str!("install.sql"))).await?;
            let insert =
                "INSERT INTO plimsoll.checkpoint (format, member, cluster) VALUES ($1,$2,$3)";
            session.execute(insert, &[&FORMAT, &own.member, &own.cluster]).await?;
            session.batch_execute("COMMIT").await
        };
        let action = "create the schema plimsoll (the role needs CREATE on the database)";
        install.await.map_err(|error| Error::from(error).during(action))?;
    }
    Ok(session)
}

/// Makes the next applier copy every table again. No applier may be running.
pub async fn request_rebuild(
    config: &PostgresConfig,
    member: &MemberName,
    cluster: ClusterId,
) -> Result<(), Error> {
    let session = open(config, member, cluster).await?;
    let forget = "UPDATE plimsoll.checkpoint SET lsn=NULL, \"timestamp\"=NULL, unfinished_lsn=NULL, complete=false";
    Ok(session.batch_execute(forget).await?)
}
