//! The executed GTID set before any available record.

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql_backend::gtids::lookup;
use plimsoll_mysql_backend::gtids::record::ExecutedSet;
use wal::{Body, Gtid, Lsn};

use super::{History, Records};
use crate::error::Error;

/// In place of the `server_id` of a MariaDB GTID that is known only by its sequence number. No server has it.
pub const UNKNOWN_SERVER: u32 = 0;
/// How far a set record is searched for. Only a log from an older release has none within 8 MiB.
const SEARCH_BYTES: u64 = 256 << 20;

/// `None` if the log does not have the set: GTIDs were off, or an older release wrote the log.
pub fn before(history: &mut History, lsn: Lsn, visible: Lsn) -> Result<Option<GtidState>, Error> {
    let log = history.log_with(lsn)?;
    if let Some(previous) = lsn.previous()
        && let Some(set) = lookup::executed_at(&log, previous)?
    {
        return Ok(Some(set.gtids));
    }
    // At the start of the log or of an archive object, the set is derived from the next one, or from that at the end.
    let (mut records, mut between) = (Records::from(lsn), Vec::new());
    while records.bytes_read < SEARCH_BYTES {
        let Some(record) = records.next(history, visible)? else {
            let at_end = lookup::executed_at(history.local(), visible)?;
            return Ok(at_end.map(|set| undo(&set.gtids, &between)));
        };
        if let Some(set) = ExecutedSet::of(&record.body) {
            return Ok(Some(undo(&set.gtids, &between)));
        }
        if let Body::Transaction(one) | Body::ChunkEnd(one) = record.body {
            let Some(gtid) = one.gtid else { break };
            between.push(gtid);
        }
    }
    Ok(None)
}

/// The set before these transactions, from the set after them. [pure]
fn undo(after: &GtidState, transactions: &[Gtid]) -> GtidState {
    let added: GtidState = transactions.iter().cloned().collect();
    let mut before = GtidState::from(after.mysql().subtract(added.mysql()));
    for last in after.mariadb() {
        let Gtid::Mariadb { domain, sequence, .. } = last else { continue };
        let first = transactions.iter().find_map(|gtid| match gtid {
            Gtid::Mariadb { domain: other, sequence, .. } if *other == domain => Some(*sequence),
            _ => None,
        });
        match first {
            Some(0 | 1) => {}
            Some(first) if first <= sequence => {
                before.add(&Gtid::Mariadb { domain, server: UNKNOWN_SERVER, sequence: first - 1 });
            }
            _ => before.add(&last),
        }
    }
    before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_set_gives_the_earlier_one() {
        let id = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        for (after, transactions, before) in [
            (format!("{id}:1-9"), vec![format!("{id}:8"), format!("{id}:9")], format!("{id}:1-7")),
            (
                "0-1-5,0-2-9,3-1-4".to_owned(),
                vec!["0-2-8".to_owned(), "0-2-9".to_owned()],
                "0-1-5,0-0-7,3-1-4".to_owned(),
            ),
            ("0-1-2".to_owned(), vec!["0-1-1".to_owned(), "0-1-2".to_owned()], String::new()),
        ] {
            let transactions: Vec<Gtid> =
                transactions.iter().map(|gtid| gtid.parse().unwrap()).collect();
            assert_eq!(undo(&after.parse().unwrap(), &transactions).to_string(), before);
        }
    }
}
