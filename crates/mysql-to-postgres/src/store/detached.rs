//! The table `plimsoll.detached`, which keeps every applier away from a database that has become standalone.

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};

use crate::connect::Session;
use crate::{Error, advice};

/// The key of the advisory lock that a session holds while it detaches the database.
const LOCK: [u8; 8] = *b"plimsoff";

/// Makes other sessions wait in [`report`] until this one ends.
pub async fn announce(client: &Session) -> Result<(), Error> {
    Ok(client.batch_execute(&format!("SELECT pg_advisory_lock({})", client.lock_key(LOCK))).await?)
}

/// Creates the marker in the open transaction.
pub async fn mark(client: &Session, member: &MemberName, report: &str) -> Result<(), Error> {
    let create = "CREATE TABLE plimsoll.detached (member text NOT NULL, at timestamptz NOT NULL, report text NOT NULL)";
    client.batch_execute(&client.own(create)).await?;
    // The report has the source's stored programs, which default privileges would show to readers.
    let granted = "SELECT DISTINCT format('REVOKE ALL ON plimsoll.detached FROM %s CASCADE', \
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) FROM pg_class, aclexplode(relacl) \
        WHERE oid='plimsoll.detached'::regclass AND grantee<>relowner";
    for row in client.query(&client.own(granted), &[]).await? {
        client.batch_execute(row.try_get(0)?).await?;
    }
    client
        .execute(
            &client.own("INSERT INTO plimsoll.detached VALUES ($1, now(), $2)"),
            &[&member.as_str(), &report],
        )
        .await?;
    Ok(())
}

async fn exists(client: &Session) -> Result<bool, Error> {
    client
        .batch_execute(&format!("SELECT pg_advisory_xact_lock_shared({})", client.lock_key(LOCK)))
        .await?;
    Ok(client
        .query_one(&client.own("SELECT to_regclass('plimsoll.detached') IS NOT NULL"), &[])
        .await?
        .try_get(0)?)
}

/// The JSON report, if the database is detached.
pub async fn report(client: &Session) -> Result<Option<String>, Error> {
    if !exists(client).await? {
        return Ok(None);
    }
    Ok(Some(
        client
            .query_one(&client.own("SELECT report FROM plimsoll.detached"), &[])
            .await?
            .try_get(0)?,
    ))
}

/// Fails if the database is detached.
pub(super) async fn refuse(client: &Session) -> Result<(), Error> {
    let text = match advice::is_for_mirror() {
        true => {
            "the move is finished, and nothing is applied to the database any more: stop this mirror, or give it an empty database"
        }
        false => {
            "the database is detached, and nothing is applied to it any more: run \
                `plimsoll member remove`, and stop this member's agent"
        }
    };
    if exists(client).await? {
        Err(Coded::new(Code::POSTGRES_DETACHED, text).into())
    } else {
        Ok(())
    }
}
