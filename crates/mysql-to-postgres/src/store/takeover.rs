//! Hands the copy of a mirror whose state directory is lost to a new one, whose log begins where the copy ends.

use plimsoll_node::config::{LastTransaction, PostgresConfig};
use wal::{LogReader, Lsn};

use super::{Catalog, lock, owner};
use crate::Error;
use crate::connect::Session;

/// A release that does not know the column leaves it behind its checkpoint.
const LAST: &str = "SELECT to_jsonb(c)->'source'->>'last' FROM plimsoll.checkpoint c \
                    WHERE to_jsonb(c)->'source'->>'lsn'=lsn::text AND unfinished_lsn IS NULL";

/// The last transaction of the source that the copy has, if it has none in part.
pub async fn last_transaction(session: &Session) -> Result<Option<LastTransaction>, Error> {
    let Some(row) = session.query_opt(&session.own(LAST), &[]).await? else { return Ok(None) };
    Ok(row.try_get::<_, Option<&str>>(0)?.and_then(|json| serde_json::from_str(json).ok()))
}

/// Moves the checkpoint to the first record of `log`, which is visible. Does nothing unless the lost cluster still
/// owns the database.
pub(crate) async fn run(config: &PostgresConfig, log: &LogReader) -> Result<(), Error> {
    let Some(takeover) = &config.takeover else { return Ok(()) };
    let session = Box::pin(Session::connect(config)).await?;
    if owner(&session).await?.is_none_or(|found| found.cluster != takeover.cluster) {
        return Ok(());
    }
    let check = async || {
        match last_transaction(&session).await?.as_ref() == Some(&takeover.last) {
        true => Ok(()),
        false => Err(Error::Refused(
            "another mirror has changed the copy since --from was checked: stop that one, delete this state \
             directory, and repeat the command without --from"
                .to_owned(),
        )),
    }
    };
    // Also before the lock, which ends the session of a mirror that runs.
    check().await?;
    lock(&session).await?;
    check().await?;
    let first = log.record_at(Lsn::FIRST)?.ok_or(Error::OtherHistory)?;
    let update = "UPDATE plimsoll.checkpoint SET cluster=$1, lsn=1, \"timestamp\"=$2, source=source||'{\"lsn\":1}'";
    let (cluster, timestamp) =
        (log.cluster().bytes().to_vec(), first.timestamp.bits().to_be_bytes().to_vec());
    session.batch_execute("BEGIN").await?;
    session.execute(&session.own(update), &[&cluster, &timestamp]).await?;
    // The new URL may have more databases.
    let mut catalog = Catalog::read(&session).await?;
    catalog.incomplete.get_or_insert_with(|| "the state directory is new".to_owned());
    catalog.write(&session).await?;
    Ok(session.batch_execute("COMMIT").await?)
}
