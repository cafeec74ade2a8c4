//! Finds the first and last record of the transaction that a skip passes over.

use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::changes::xid;
use plimsoll_node::explain::Coded;
use wal::{Body, LogReader, Lsn, Transaction, TransactionClass};

use super::{coded, refused};
use crate::apply::Format;
use crate::apply::plan::schedule::Mark;

/// The records of one transaction.
pub(super) struct Extent {
    pub first: Lsn,
    /// Where the checkpoint goes.
    pub last: Mark,
    /// The format description in force at `last`.
    pub format: Format,
    /// Its last record. `None` for chunks without an end, which the source has sent again or lost.
    pub transaction: Option<Transaction>,
    /// The XA transaction that it commits or rolls back.
    pub ends_xa: Option<String>,
}

/// What a record means for transaction boundaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Boundary {
    Whole,
    FirstChunk,
    LastChunk,
    EpochStart,
    None,
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    ReadOn,
    EndsHere,
    /// The chunks before this record have no end.
    EndedBefore,
    /// A whole transaction lies between the checkpoint and the failed record.
    Unapplied,
}

/// Decides about the record `lsn`, on the way from the checkpoint past the record `failed`. [pure]
fn decide(boundary: Boundary, lsn: Lsn, failed: Lsn) -> Decision {
    match boundary {
        Boundary::Whole | Boundary::FirstChunk | Boundary::EpochStart if lsn > failed => {
            Decision::EndedBefore
        }
        Boundary::Whole | Boundary::LastChunk if lsn < failed => Decision::Unapplied,
        Boundary::Whole | Boundary::LastChunk => Decision::EndsHere,
        Boundary::FirstChunk | Boundary::EpochStart | Boundary::None => Decision::ReadOn,
    }
}

/// Reads the committed log from `next`, the record after the checkpoint.
///
/// # Errors
/// `failed` is not in the next transaction, that one has no end yet, or the log cannot be read.
pub(super) fn find(
    reader: &LogReader,
    next: Lsn,
    failed: Lsn,
    visible: Option<Lsn>,
) -> Result<Extent, Coded> {
    const RETRY: &str = "run `plimsoll replica retry`";
    if failed < next {
        return Err(refused(format!("the checkpoint is already past LSN {failed}: {RETRY}")));
    }
    let incomplete = || refused("the end of the transaction is not committed here yet: try again");
    let visible = visible.ok_or_else(incomplete)?;
    let mut cursor = reader.cursor(next).map_err(coded)?;
    let (mut first, mut previous) = (failed, None);
    while let Some(frame) = cursor.next_frame(visible).map_err(coded)? {
        let epoch = frame.header().epoch;
        let records = frame.records().map_err(coded)?.into_iter();
        for record in records.filter(|record| (next..=visible).contains(&record.lsn)) {
            let mark = Mark { lsn: record.lsn, timestamp: record.timestamp, epoch };
            let (boundary, transaction) = match record.body {
                Body::Transaction(transaction) => (Boundary::Whole, Some(transaction)),
                Body::ChunkEnd(transaction) => (Boundary::LastChunk, Some(transaction)),
                Body::Chunk(events) if begins_transaction(&events).map_err(coded)? => {
                    (Boundary::FirstChunk, None)
                }
                Body::EpochStart(_) => (Boundary::EpochStart, None),
                _ => (Boundary::None, None),
            };
            match decide(boundary, mark.lsn, failed) {
                Decision::ReadOn if boundary == Boundary::FirstChunk => first = mark.lsn,
                Decision::ReadOn => {}
                Decision::EndsHere => {
                    let first = if boundary == Boundary::Whole { mark.lsn } else { first };
                    return Extent::new(reader, first, mark, transaction);
                }
                Decision::EndedBefore => {
                    return Extent::new(reader, first, previous.ok_or_else(incomplete)?, None);
                }
                Decision::Unapplied => {
                    let why = format!("the earlier LSN {} is not applied: {RETRY}", mark.lsn);
                    return Err(refused(why));
                }
            }
            previous = Some(mark);
        }
    }
    Err(incomplete())
}

impl Extent {
    fn new(
        reader: &LogReader,
        first: Lsn,
        last: Mark,
        transaction: Option<Transaction>,
    ) -> Result<Extent, Coded> {
        let (lsn, event) = reader.format_at(last.lsn).map_err(coded)?;
        let format = Format::new(lsn, event).map_err(coded)?;
        let ends_xa = transaction
            .as_ref()
            .filter(|one| {
                matches!(one.class, TransactionClass::XaCommit | TransactionClass::XaRollback)
            })
            .and_then(|one| xid(one, format.checksum).ok()?);
        Ok(Extent { first, last, format, transaction, ends_xa })
    }
}

#[cfg(test)]
mod tests {
    use super::Boundary::{EpochStart, FirstChunk, LastChunk, Whole};
    use super::*;

    /// The first decision that ends the search, in a log that starts at LSN 1.
    fn search(log: &[Boundary], failed: u64) -> Option<(u64, Decision)> {
        let lsn = |number| Lsn::new(number).unwrap();
        let all = (1..).zip(log).map(|(at, one)| (at, decide(*one, lsn(at), lsn(failed))));
        all.into_iter().find(|(_, decision)| *decision != Decision::ReadOn)
    }

    #[test]
    fn a_skip_covers_one_transaction_and_no_other() {
        let other = Boundary::None;
        for (log, failed, expected) in [
            (&[other, Whole, Whole][..], 2, Some((2, Decision::EndsHere))),
            (&[Whole, Whole], 2, Some((1, Decision::Unapplied))),
            (&[FirstChunk, LastChunk, Whole], 3, Some((2, Decision::Unapplied))),
            (&[FirstChunk, other, other, LastChunk, Whole], 2, Some((4, Decision::EndsHere))),
            (&[FirstChunk, EpochStart, FirstChunk, LastChunk], 3, Some((4, Decision::EndsHere))),
            (&[FirstChunk, other, FirstChunk, LastChunk], 1, Some((3, Decision::EndedBefore))),
            (&[FirstChunk, EpochStart], 1, Some((2, Decision::EndedBefore))),
            (&[FirstChunk, Whole], 1, Some((2, Decision::EndedBefore))),
            (&[FirstChunk, other], 1, None),
        ] {
            assert_eq!(search(log, failed), expected, "{log:?}, failed at {failed}");
        }
    }
}
