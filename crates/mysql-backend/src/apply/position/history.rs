//! Whether a server has this log's transactions, or others in their places.

use plimsoll_mysql::binlog::GtidSet;
use wal::{Gtid, LogReader, Lsn, Timestamp};

use crate::apply::{Error, read_log};

/// The record that the checkpoint names must stand in the log, which must be known to be committed up to there. Where a
/// person had the cluster go on without this member, others took the places of records that only a few had: nothing else
/// would show that here, and the server would keep their rows. A log that begins behind it does not say.
///
/// # Errors
/// [`Error::GivenUp`]; the log cannot be read.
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

/// As [`is_ours`], for a log that is only known to be committed up to `now`, before what the server has: timestamps grow
/// with numbers.
///
/// # Errors
/// As there.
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

/// MariaDB counts on in a domain whoever writes, and a set names only the last transaction: under the number of that one
/// the log may have another server's.
///
/// # Errors
/// [`Error::GivenUp`].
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
