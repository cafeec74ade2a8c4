//! The checkpoint row: how far the log is applied, and whether tokens may be honored.

use plimsoll_node::config::LastTransaction;
use plimsoll_node::token::GivenUp;
use tokio_postgres::Statement;
use wal::{Lsn, Timestamp};

use crate::Error;
use crate::connect::Session;

/// The last record that is applied to all tables that are not stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    /// The first record of an XA or chunked transaction that had not ended there.
    pub unfinished: Option<Lsn>,
}

#[derive(Debug)]
pub struct Checkpoint {
    /// `None`: every table must be copied.
    pub position: Option<Position>,
    /// No table waits for a copy.
    pub complete: bool,
    /// Where the row is. A reader's old snapshot can keep thousands of its versions, which a scan would visit.
    ctid: String,
    update: Option<Statement>,
}

fn to_sql(lsn: Lsn) -> i64 {
    lsn.get().cast_signed()
}

impl Checkpoint {
    pub async fn read(client: &Session) -> Result<Checkpoint, Error> {
        let select = "SELECT lsn, \"timestamp\", unfinished_lsn, complete, ctid::text FROM plimsoll.checkpoint";
        let row = client.query_one(&client.own(select), &[]).await?;
        let lsn = |number: Option<i64>| Lsn::new(number?.cast_unsigned());
        let timestamp = |bytes: Option<&[u8]>| {
            Timestamp::from_bits(u64::from_be_bytes(bytes?.try_into().ok()?))
        };
        let unfinished = lsn(row.try_get(2)?);
        let position = lsn(row.try_get(0)?).zip(timestamp(row.try_get(1)?));
        let position = position.map(|(lsn, timestamp)| Position { lsn, timestamp, unfinished });
        Ok(Checkpoint { position, complete: row.try_get(3)?, ctid: row.try_get(4)?, update: None })
    }

    /// Changes the row in the open transaction. After a rollback this value is of no more use. `last` is the
    /// source's last transaction up to `position`.
    pub async fn write(
        &mut self,
        client: &Session,
        (position, complete): (Option<Position>, bool),
        last: Option<&LastTransaction>,
        given_up: Option<&[GivenUp]>,
    ) -> Result<(), Error> {
        let sql = "UPDATE plimsoll.checkpoint SET lsn=$1, \"timestamp\"=$2, unfinished_lsn=$3, complete=$4, lost=coalesce($5,lost), \
                   source=$8::text::jsonb \
                   WHERE ctid=$6::text::tid AND lsn IS NOT DISTINCT FROM $7 RETURNING ctid::text";
        let update = match &self.update {
            Some(update) => update,
            None => self.update.insert(client.prepare(&client.own(sql)).await?),
        };
        let range = |gone: &GivenUp| {
            [
                &gone.epoch.get().to_be_bytes()[..],
                &gone.after.map_or(0, Timestamp::bits).to_be_bytes(),
            ]
            .concat()
        };
        let lost: Option<Vec<Vec<u8>>> = given_up.map(|all| all.iter().map(range).collect());
        let lsn = |position: Option<Position>| position.map(|at| to_sql(at.lsn));
        let timestamp = position.map(|at| at.timestamp.bits().to_be_bytes().to_vec());
        let unfinished = position.and_then(|at| at.unfinished).map(to_sql);
        let (new, old) = (lsn(position), lsn(self.position));
        let source = last.map(|last| serde_json::json!({ "lsn": new, "last": last }).to_string());
        let row = client
            .query_opt(
                update,
                &[&new, &timestamp, &unfinished, &complete, &lost, &self.ctid, &old, &source],
            )
            .await?;
        // VACUUM FULL moves the row too.
        let moved = || Error::Server {
            text: "another session has changed the checkpoint".to_owned(),
            state: String::new(),
        };
        self.ctid = row.ok_or_else(moved)?.try_get(0)?;
        (self.position, self.complete) = (position, complete);
        Ok(())
    }
}
