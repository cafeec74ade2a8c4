//! The table `plimsoll.xa_parked`: where in the log each prepared XA transaction is, until its XA COMMIT.

use std::time::Duration;

use plimsoll_mysql::server::{Row, Session, quote_bytes};
use plimsoll_node::config::ServerConfig;
use wal::{Gtid, LogReader, Lsn};

use super::checkpoint::{self, Role};
use crate::apply::{Error, read_log};
use crate::gtids::lookup;

const DEADLINE: Duration = Duration::from_secs(30);

/// The first record of a parked transaction.
pub(crate) async fn find(session: &mut Session, xid: &str) -> Result<Option<Lsn>, Error> {
    let xid = quote_bytes(xid.as_bytes());
    let lsn =
        session.value(format!("SELECT lsn FROM plimsoll.xa_parked WHERE xid = {xid}")).await?;
    Ok(lsn.and_then(|text| Lsn::new(text.parse().ok()?)))
}

/// The statement that parks a transaction whose first record is `lsn`.
pub(crate) fn insert(xid: &str, lsn: Lsn) -> String {
    let xid = quote_bytes(xid.as_bytes());
    format!("REPLACE INTO plimsoll.xa_parked (xid, lsn) VALUES ({xid}, {lsn})")
}

/// The statement that ends a transaction's parking.
pub(crate) fn delete(xid: &str) -> String {
    format!("DELETE FROM plimsoll.xa_parked WHERE xid = {}", quote_bytes(xid.as_bytes()))
}

/// The GTID of the first transaction from `lsn` on.
pub(crate) async fn gtid_at(reader: &LogReader, lsn: Lsn) -> Result<Option<Gtid>, Error> {
    let found = read_log(reader, move |log| lookup::next_transaction(log, lsn)).await?;
    Ok(found.and_then(|transaction| transaction.gtid))
}

/// The records that a server still needs from the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Needs {
    /// The first record of a parked XA transaction. `None` if none is parked.
    pub prepared: Option<Lsn>,
    /// The record after the checkpoint, where the applier resumes after a restart. It may be before the applied
    /// position, because records without changes move no checkpoint. `None` at a source.
    pub next: Option<Lsn>,
}

pub async fn needs(config: &ServerConfig) -> Result<Needs, Error> {
    let mut session = Session::open(config, DEADLINE).await?;
    let tables = "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'plimsoll' AND \
                  TABLE_NAME IN ('xa_parked', 'checkpoint')";
    // A server that was never a replica has no such tables.
    let mut needs = Needs::default();
    if session.value(tables).await?.is_some_and(|count| count != "0") {
        needs.prepared = parked(&mut session).await?.first().map(|(_, lsn)| *lsn);
        let checkpoint = checkpoint::read(&mut session).await?;
        let replica = checkpoint.filter(|found| found.role == Role::Replica);
        needs.next = replica.map(|found| Lsn::after(found.applied.map(|(lsn, _)| lsn)));
    }
    if needs.next.is_some() {
        // Otherwise a power loss could take the checkpoint back to records that are deleted by then.
        plimsoll_mysql::server::flushes::flush_redo(&mut session).await?;
    }
    session.close().await;
    Ok(needs)
}

pub(crate) async fn parked(session: &mut Session) -> Result<Vec<(String, Lsn)>, Error> {
    let rows = session.rows("SELECT xid, lsn FROM plimsoll.xa_parked ORDER BY lsn").await?;
    rows.iter().map(parse_parked).collect()
}

fn parse_parked(row: &Row) -> Result<(String, Lsn), Error> {
    let text = |column: usize| {
        let bytes = row.get(column).cloned().flatten().unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let lsn = text(1).parse().ok().and_then(Lsn::new);
    let lsn = lsn.ok_or_else(|| Error::BadRow { table: "xa_parked", found: format!("{row:?}") })?;
    Ok((text(0), lsn))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_without_a_record_is_an_error() {
        let parse =
            |lsn: &str| parse_parked(&vec![Some(b"x'61',x'',1".to_vec()), Some(lsn.into())]);
        assert_eq!(parse("7").unwrap().1, Lsn::new(7).unwrap());
        assert!(parse("0").is_err());
    }
}
