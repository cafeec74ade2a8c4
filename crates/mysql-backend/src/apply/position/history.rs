//! Checks that a server has this log's transactions, and not others with the same LSNs.

use plimsoll_mysql::binlog::GtidSet;
use wal::{Gtid, LogReader, Lsn, Timestamp};

use crate::apply::{Error, read_log};

/// Checks that the checkpoint's record is in the log, which must be known to be committed up to there.
///
/// If an operator has forced the cluster on without this member, other records may have replaced those that only a
/// minority had. Nothing else would detect that, and the server would keep their rows. A log that begins after the
/// record cannot be checked. A mismatch is [`Error::GivenUp`].
pub(crate) async fn is_ours(
    reader: &LogReader,
    (lsn, timestamp): (Lsn, Timestamp),
) -> Result<(), Error> {
    if reader.first_lsn().is_some_and(|first| lsn < first) {
        return Ok(());
    }
    let found =
        read_log(reader, move |log| log.record_at(lsn)).await?.map(|record| record.timestamp);
    if found == Some(timestamp) {
        return Ok(());
    }
    let logged =
        found.map_or("nothing".to_owned(), |found| format!("a record with timestamp {found}"));
    Err(Error::GivenUp { has: format!("LSN {lsn} with timestamp {timestamp}"), logged })
}

/// As [`is_ours`], for a log that is only known to be committed up to `now`, which is before the server's position. It
/// relies on timestamps growing with LSNs.
pub(crate) async fn may_be_ours(
    reader: &LogReader,
    now: Lsn,
    (lsn, timestamp): (Lsn, Timestamp),
) -> Result<(), Error> {
    let found =
        read_log(reader, move |log| log.record_at(now)).await?.map(|record| record.timestamp);
    match found.filter(|found| *found >= timestamp) {
        None => Ok(()),
        Some(found) => Err(Error::GivenUp {
            has: format!("LSN {lsn} with timestamp {timestamp}"),
            logged: format!("LSN {now} with timestamp {found}"),
        }),
    }
}

/// MariaDB continues a domain's sequence on any server, and a set names only the last transaction. Fails with
/// [`Error::GivenUp`] if the log has another server's transaction under that sequence number.
pub(crate) fn is_same(set: &GtidSet, logged: &Gtid) -> Result<(), Error> {
    let (GtidSet::Mariadb(list), Gtid::Mariadb { domain, server, sequence }) = (set, logged) else {
        return Ok(());
    };
    match list.last(*domain) {
        Some(Gtid::Mariadb { server: other, sequence: last, .. })
            if last == *sequence && other != *server =>
        {
            let has = format!("{domain}-{other}-{last}");
            Err(Error::GivenUp { has, logged: logged.to_string() })
        }
        _ => Ok(()),
    }
}
