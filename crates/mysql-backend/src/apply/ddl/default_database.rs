//! Gives the session a statement's default database, even if that is none or one that was dropped.
//!
//! USE can select neither. An empty placeholder stands in for a dropped database, and dropping the placeholder
//! is the only way for a session to have none again without losing its locks.

use plimsoll_mysql::server::{Error, Session, quote_name};

const PLACEHOLDER: &str = "plimsoll_placeholder";
const UNKNOWN_DATABASE: u16 = 1049;

/// Selects `name`, or no database if it is empty. Returns `false` if it does not exist: then call
/// [`drop_placeholder`] after the statement.
pub async fn select(session: &mut Session, name: &[u8]) -> Result<bool, Error> {
    if name.is_empty() {
        if session.value("SELECT DATABASE()").await?.is_some() {
            use_placeholder(session).await?;
            drop_placeholder(session).await?;
        }
        return Ok(true);
    }
    match session.execute([b"USE ", &quote_name(name)[..]].concat()).await {
        Err(error) if error.number() == Some(UNKNOWN_DATABASE) => {
            use_placeholder(session).await.map(|()| false)
        }
        done => done.map(|_| true),
    }
}

/// Without a deadline, like all DDL: a backup may hold it up.
async fn use_placeholder(session: &mut Session) -> Result<(), Error> {
    let sql = format!("CREATE DATABASE IF NOT EXISTS {PLACEHOLDER};USE {PLACEHOLDER}");
    session.execute_unbounded(sql).await.map(drop)
}

/// Drops the placeholder if it exists, as it may after a crash.
pub async fn drop_placeholder(session: &mut Session) -> Result<(), Error> {
    let find =
        format!("SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME='{PLACEHOLDER}'");
    if session.value(find).await?.is_some() {
        session.execute_unbounded(format!("DROP DATABASE {PLACEHOLDER}")).await?;
    }
    Ok(())
}
