//! The XA transactions that are prepared at a snapshot. It lacks their rows, which are applied from the log.

use std::collections::BTreeMap;

use wal::{LogReader, Lsn};

use super::Error;
use crate::apply::position::open_xa;

/// The first record of each XA transaction that is prepared and not ended at `at`. `listed` are those that the server
/// named after the snapshot was opened; the log has everything up to that moment.
///
/// # Errors
/// [`Error::Changed`] if one was not prepared in this log; [`Error::Log`].
pub fn prepared_at(
    log: &LogReader,
    at: Lsn,
    listed: &[String],
) -> Result<BTreeMap<String, Lsn>, Error> {
    open_xa::prepared_at(log, at, listed).map_err(|error| match error {
        open_xa::Error::NotInLog(why) => Error::Changed(why),
        open_xa::Error::Undecodable(why) => Error::Failed(why),
        open_xa::Error::Log(error) => Error::Log(error),
    })
}
