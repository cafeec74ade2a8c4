//! The table `plimsoll.skipped`: every transaction that an operator has skipped at this server.

use plimsoll_mysql::server::{Row, Session, quote, text};
use plimsoll_node::explain::Coded;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::Transaction;

use super::SkipRequest;
use crate::apply::Error;

/// Rows that one query returns (I14).
const LATEST: usize = 20;
/// No such database or table: no applier of this version has run here.
const NO_TABLE: [u16; 2] = [1049, 1146];

/// A transaction that an operator has skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SkippedTransaction {
    /// Its row in `plimsoll.skipped`. Later skips have higher IDs.
    pub id: u64,
    /// The record that failed.
    pub lsn: u64,
    /// Its GTID.
    pub gtid: Option<String>,
    /// Where it starts in the source's binlog, as `file:position`.
    pub position: Option<String>,
    /// The applier's error.
    pub error: String,
    /// When it was skipped, by the server's clock, in UTC.
    pub at: String,
    /// Who skipped it.
    pub by: String,
    /// Why.
    pub reason: String,
    /// `verify` or `accept`; `null` while it excludes the replica from promotion and reads.
    pub cleared_by: Option<String>,
}

/// The latest skips, newest first.
pub async fn latest(session: &mut Session) -> Result<Vec<SkippedTransaction>, Error> {
    select(session, "TRUE").await
}

/// The latest skips that have not been verified or accepted, newest first.
pub async fn uncleared(session: &mut Session) -> Result<Vec<SkippedTransaction>, Error> {
    select(session, "cleared_by IS NULL").await
}

/// Marks the skips up to `id` as cleared by that command. The session's binlog must be off.
pub async fn clear(session: &mut Session, id: u64, command: &str) -> Result<(), Error> {
    let sql = format!(
        "UPDATE plimsoll.skipped SET cleared_by = {}, cleared_at = UTC_TIMESTAMP() \
         WHERE cleared_by IS NULL AND id <= {id}",
        quote(command)
    );
    session.execute(sql).await?;
    Ok(())
}

/// The statement that records a skip.
pub(super) fn insert(
    request: &SkipRequest,
    error: &Coded,
    transaction: Option<&Transaction>,
) -> String {
    let nullable = |text: Option<String>| text.map_or("NULL".to_owned(), |text| quote(&text));
    format!(
        "INSERT INTO plimsoll.skipped (lsn, gtid, source_position, error, skipped_at, skipped_by, \
         reason) VALUES ({}, {}, {}, {}, UTC_TIMESTAMP(), {}, {})",
        request.lsn,
        nullable(transaction.and_then(|one| one.gtid.as_ref()).map(ToString::to_string)),
        nullable(transaction.map(|one| one.start.to_string())),
        quote(&format!("{} {:.4000}", error.code, error.text)),
        quote(&request.by),
        quote(&request.reason),
    )
}

async fn select(session: &mut Session, filter: &str) -> Result<Vec<SkippedTransaction>, Error> {
    let sql = format!(
        "SELECT id, lsn, gtid, source_position, error, DATE_FORMAT(skipped_at, '%Y-%m-%dT%TZ'), \
         skipped_by, reason, cleared_by FROM plimsoll.skipped WHERE {filter} \
         ORDER BY id DESC LIMIT {LATEST}"
    );
    match session.rows(sql).await {
        Err(error) if error.number().is_some_and(|number| NO_TABLE.contains(&number)) => {
            Ok(Vec::new())
        }
        rows => rows?.iter().map(parse).collect(),
    }
}

fn parse(row: &Row) -> Result<SkippedTransaction, Error> {
    let bad = |column| Error::BadRow { table: "skipped", found: text(row, column) };
    let number = |column| text(row, column).parse::<u64>().map_err(|_| bad(column));
    let nullable = |column: usize| row.get(column)?.as_ref().map(|_| text(row, column));
    Ok(SkippedTransaction {
        id: number(0)?,
        lsn: number(1)?,
        gtid: nullable(2),
        position: nullable(3),
        error: text(row, 4),
        at: text(row, 5),
        by: text(row, 6),
        reason: text(row, 7),
        cleared_by: nullable(8),
    })
}
