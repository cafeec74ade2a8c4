//! The replica's own state, in the schema `plimsoll` of its database. It changes only together with the rows (I8).

mod catalog;
mod checkpoint;
pub mod deselected;
pub mod detached;
pub mod findings;
pub(crate) mod latest;
pub mod takeover;

pub use catalog::{Catalog, Settings};
pub use checkpoint::{Checkpoint, Position};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::Code;
use wal::ClusterId;

use crate::Error;
use crate::connect::Session;
use crate::schema::Lost;

/// The version of the schema `plimsoll`.
const FORMAT: i32 = 2;
/// The advisory lock that one applier holds in a database.
const LOCK: [u8; 8] = *b"plimsoll";
/// The advisory lock of the session that copies tables.
const COPY_LOCK: [u8; 8] = *b"plimcopy";
/// How the name of a table begins while it is loaded, after the `schema_prefix`.
pub const STAGING: &str = "plimsoll$copy$";
/// A collation that sorts by bytes and knows the case of all letters, the fastest first.
const COLLATION: &str = "SELECT coalesce((SELECT collname::text FROM pg_collation WHERE collname='pg_c_utf8'), \
    (SELECT 'default' FROM pg_database WHERE datname=current_database() AND datlocprovider='c' \
    AND datcollate IN ('C','POSIX') AND lower(chr(201))=chr(233)), \
    (SELECT min(collname::text) FROM pg_collation WHERE collname IN ('C.utf8','C.UTF-8') AND collnamespace='pg_catalog'::regnamespace))";

/// The cluster and member that a database belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub member: String,
    pub cluster: Vec<u8>,
}

/// The member that applies to this database, if any.
pub async fn owner(session: &Session) -> Result<Option<Owner>, Error> {
    detached::refuse(session).await?;
    let exists = "SELECT to_regclass('plimsoll.checkpoint') IS NOT NULL";
    if !session.query_one(&session.own(exists), &[]).await?.try_get(0)? {
        return Ok(None);
    }
    let row = session
        .query_one(&session.own("SELECT format, member, cluster FROM plimsoll.checkpoint"), &[])
        .await?;
    if row.try_get::<_, i32>(0)? > FORMAT {
        return Err(Error::Refused(
            "a newer release has set this database up: upgrade the agent".to_owned(),
        ));
    }
    Ok(Some(Owner { member: row.try_get(1)?, cluster: row.try_get(2)? }))
}

/// Takes the lock that lets a session change the replica. An earlier session of the applier is ended.
pub async fn lock(session: &Session) -> Result<(), Error> {
    take(session, LOCK).await
}

/// Drops what a copy has left, and ends its session. Then no other copy runs until this session ends, or `release`s.
pub(crate) async fn drop_staging(session: &Session, release: bool) -> Result<(), Error> {
    take(session, COPY_LOCK).await?;
    let left = "SELECT oid::regclass::text FROM pg_class WHERE relkind='r' AND starts_with(relname::text,$1) \
                AND relowner=(SELECT oid FROM pg_roles WHERE rolname=current_user)";
    for row in session.query(left, &[&format!("{}{STAGING}", session.prefix)]).await? {
        let dropped = session
            .batch_execute(&format!("DROP TABLE {}", row.try_get::<_, &str>(0)?))
            .await
            .map_err(Error::from);
        // pg_dump may be reading it. A later round tries again.
        dropped.or_else(|error| {
            if error.code() == Code::POSTGRES_BLOCKED { Ok(()) } else { Err(error) }
        })?;
    }
    if release {
        session.execute("SELECT pg_advisory_unlock($1)", &[&session.lock_key(COPY_LOCK)]).await?;
    }
    Ok(())
}

async fn take(session: &Session, lock: [u8; 8]) -> Result<(), Error> {
    let lock = session.lock_key(lock);
    let end_earlier = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype='advisory' AND granted \
        AND database=(SELECT oid FROM pg_database WHERE datname=current_database()) \
        AND (classid::bigint<<32 | objid::bigint)=$1 AND objsubid=1 AND pid<>pg_backend_pid()";
    session.execute(end_earlier, &[&lock]).await?;
    let locking =
        format!("BEGIN; SET LOCAL lock_timeout='10s'; SELECT pg_advisory_lock({lock}); COMMIT");
    session
        .batch_execute(&locking)
        .await
        .map_err(|error| Error::from(error).during("take the applier's lock"))
}

/// Connects, takes the lock, and creates the schema `plimsoll` if the database is new, or upgrades it.
pub async fn open(
    config: &PostgresConfig,
    member: &MemberName,
    cluster: ClusterId,
) -> Result<Session, Error> {
    let session = Session::connect(config).await?;
    let own = Owner { member: member.to_string(), cluster: cluster.bytes().to_vec() };
    let check = |found: Option<Owner>| match found {
        Some(found) if found != own => Err(Error::Refused(format!(
            "database {} is the replica of member {} of {} cluster: choose another database or agent.postgres.schema_prefix, or drop its schemas",
            config.database,
            found.member,
            if found.cluster == own.cluster { "this" } else { "another" },
        ))),
        found => Ok(found.is_some()),
    };
    check(owner(&session).await?)?;
    lock(&session).await?;
    let is_new = !check(owner(&session).await?)?;
    let action = "create the schema plimsoll (the role needs CREATE on the database)";
    install(&session, is_new.then_some(&own)).await.map_err(|error| error.during(action))?;
    Ok(session)
}

/// `new_owner`: the database has no schema `plimsoll` yet.
async fn install(session: &Session, new_owner: Option<&Owner>) -> Result<(), Error> {
    session.batch_execute("BEGIN").await?;
    if let Some(Owner { member, cluster }) = new_owner {
        session.batch_execute(&session.own(include_str!("install.sql"))).await?;
        let insert = "INSERT INTO plimsoll.checkpoint (format, member, cluster) VALUES (1,$1,$2)";
        session.execute(&session.own(insert), &[member, cluster]).await?;
    }
    if session
        .query_one(&session.own("SELECT format=1 FROM plimsoll.checkpoint"), &[])
        .await?
        .try_get(0)?
    {
        session.batch_execute(&session.own(include_str!("format_2.sql"))).await?;
        let mut catalog = Catalog::read(session).await?;
        // Format 1 has no partitions or expressions.
        catalog.imprecise = new_owner.is_none();
        // Columns with different collations cannot be compared, so a database keeps its first one.
        if catalog.layouts.is_empty() {
            catalog.collation = session.query_one(COLLATION, &[]).await?.try_get(0)?;
        }
        catalog.write(session).await?;
    }
    let lacks_source = "SELECT NOT to_jsonb(c) ? 'source' FROM plimsoll.checkpoint c";
    if session.query_one(&session.own(lacks_source), &[]).await?.try_get(0)? {
        let add =
            "SET LOCAL lock_timeout='2s'; ALTER TABLE plimsoll.checkpoint ADD COLUMN source jsonb";
        session.batch_execute(&session.own(add)).await?;
    }
    // Neither is a new format, so that an older release still opens the database.
    let is_old = "SELECT prosrc NOT LIKE '%latest_timestamp%' AND pg_has_role(proowner, 'USAGE') FROM pg_proc \
                  WHERE oid=to_regproc('plimsoll.wait_for_tables')";
    let found = session.query_opt(&session.own(is_old), &[]).await?;
    if found.as_ref().map_or(Ok(true), |row| row.try_get(0))? {
        session.batch_execute(&session.own(include_str!("wait_for.sql"))).await?;
    }
    if found.is_none() {
        let grant =
            "GRANT EXECUTE ON PROCEDURE plimsoll.wait_for, plimsoll.wait_for_tables TO PUBLIC";
        session.batch_execute(&session.own(grant)).await?;
    }
    Ok(session.batch_execute("COMMIT").await?)
}

/// Makes the next applier copy these tables again, or without any all. No applier may be running.
pub async fn request_rebuild(
    config: &PostgresConfig,
    (member, cluster): (&MemberName, ClusterId),
    tables: &[String],
) -> Result<(), Error> {
    let session = open(config, member, cluster).await?;
    if tables.is_empty() {
        let forget = "UPDATE plimsoll.checkpoint SET lsn=NULL, \"timestamp\"=NULL, unfinished_lsn=NULL, complete=false";
        return Ok(session.batch_execute(&session.own(forget)).await?);
    }
    let mut catalog = Catalog::read(&session).await?;
    let named = catalog.schema.tables.keys().filter(|name| tables.contains(&name.to_string()));
    for name in named.cloned().collect::<Vec<_>>() {
        catalog.set_lost(&name, Some(Lost::unknown("an operator has asked for a new copy")));
    }
    session
        .batch_execute(&session.own("BEGIN; UPDATE plimsoll.checkpoint SET complete=false"))
        .await?;
    catalog.write(&session).await?;
    Ok(session.batch_execute("COMMIT").await?)
}
