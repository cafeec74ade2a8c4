//! Sends one server transaction in slices of a few source transactions.
//!
//! The next slice is encoded while the server executes the present one, and the prefetch window moves with each
//! slice instead of waiting for the batch's COMMIT.

use std::collections::VecDeque;

use wal::{Lsn, TransactionClass};

use super::worker::Worker;
use crate::apply::Error;
use crate::apply::plan::compact::Tables;
use crate::apply::plan::packet::{self, PacketLimit, Part};
use crate::apply::plan::single_byte;
use crate::apply::plan::work::Apply;
use crate::apply::position::parked;

/// The server is idle while the first slice of a batch is encoded.
const SLICE_BYTES: usize = 256 << 10;
/// Each slice is four times as large as the one before, up to this size, because rows are compacted within a slice.
const SLICE_BYTES_MAX: usize = 4 << 20;

/// Our own statements around the rows of a server transaction.
pub struct Envelope {
    /// Up to the checkpoint update, with a final semicolon.
    pub begin: String,
    /// Which statement of `begin` that update is.
    pub checkpoint_at: usize,
    pub end: &'static str,
}

/// Our own statement about an XA transaction.
pub(crate) fn own_statement(apply: &Apply) -> Option<String> {
    let xid = apply.changes.xid.as_deref().unwrap_or_default();
    let sql = match apply.class {
        TransactionClass::XaPrepare => {
            parked::insert(xid, apply.changes.first_chunk.unwrap_or(apply.place.lsn))
        }
        TransactionClass::XaCommit | TransactionClass::XaRollback => parked::delete(xid),
        _ => return None,
    };
    Some(sql)
}

/// The packets of a server transaction, encoded when they are asked for.
struct Slices<'a> {
    /// The transactions that are not encoded yet.
    rest: &'a [&'a Apply],
    /// Empty once it is in a packet.
    begin: String,
    end: &'a str,
    /// Where the next slice ends.
    bytes: usize,
    compacted: &'a Tables,
    checksum: bool,
    limit: PacketLimit,
    /// Encoded packets, each with the first record of its slice.
    ready: VecDeque<(Lsn, Vec<u8>)>,
}

impl Slices<'_> {
    /// The next packet. A new slice takes up to `most` transactions.
    fn next(&mut self, most: usize) -> Option<(Lsn, Vec<u8>)> {
        while self.ready.is_empty() {
            let first = self.rest.first()?.place.lsn;
            let sizes = self.rest.iter().map(|apply| apply.changes.len());
            let count = slice_len(sizes, most, self.bytes);
            if !self.compacted.is_empty() {
                self.bytes = (4 * self.bytes).min(SLICE_BYTES_MAX);
            }
            let (slice, rest) = self.rest.split_at(count);
            self.rest = rest;
            let begin = std::mem::take(&mut self.begin);
            let end = if rest.is_empty() { self.end } else { "" };
            let packets = encode(&begin, slice, end, self.compacted, self.checksum, self.limit);
            self.ready
                .extend(packets.into_iter().filter(|it| !it.is_empty()).map(|it| (first, it)));
        }
        self.ready.pop_front()
    }
}

/// How many of the transactions with these sizes form the next slice: at least one, if there is one.
fn slice_len(sizes: impl Iterator<Item = usize>, most: usize, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let has_room = |size: &usize| {
        let before = bytes;
        bytes += size;
        before < bytes_max
    };
    sizes.take(most.max(1)).take_while(has_room).count()
}

/// The packets that carry `begin`, what `applies` do, and `end`.
pub fn encode(
    begin: &str,
    applies: &[&Apply],
    end: &str,
    compacted: &Tables,
    checksum: bool,
    limit: PacketLimit,
) -> Vec<Vec<u8>> {
    let part = |sql: String| Part::Statement(sql.into_bytes());
    let own: Vec<_> = applies.iter().map(|apply| own_statement(apply).map(part)).collect();
    let parts = applies.iter().zip(&own);
    let parts = parts.flat_map(|(apply, own)| apply.changes.parts.iter().chain(own));
    packet::compacted_packets(begin, parts, end, compacted, checksum, limit)
}

impl Worker<'_> {
    /// An error would leave the character set changed. After a failed batch of several transactions the session is
    /// closed at once, unless it has temporary tables or overrides to revert.
    pub fn may_parse_as_latin1<'a>(
        &self,
        applies: impl ExactSizeIterator<Item = &'a Apply>,
    ) -> bool {
        let closes_on_error =
            applies.len() > 1 && !self.temporary.any_open() && self.overriding.is_none();
        closes_on_error && single_byte::applies_to(applies.flat_map(|it| &it.changes.parts))
    }

    /// Executes and commits `applies`, which is not empty, as one server transaction (I8, I12).
    pub async fn send_in_slices(
        &mut self,
        Envelope { mut begin, checkpoint_at, end }: Envelope,
        applies: &[&Apply],
    ) -> Result<(), Error> {
        let mut end = end.to_owned();
        if self.may_parse_as_latin1(applies.iter().copied()) {
            begin.push_str(single_byte::ENTER);
            end.insert_str(0, single_byte::LEAVE);
        }
        let (checksum, limit, ready) = (self.checksum(), self.limit, VecDeque::new());
        let compacted = match applies {
            // As after a refused batch: the error must be about the transaction as it was logged.
            [_] => &Tables::new(),
            _ => {
                let changed: Vec<_> = applies.iter().flat_map(|it| &it.changes.tables).collect();
                Box::pin(self.keys.for_batch(&mut self.session, &changed)).await?
            }
        };
        let (rest, end, bytes) = (applies, &*end, SLICE_BYTES);
        let mut slices = Slices { rest, begin, end, bytes, compacted, checksum, limit, ready };
        let mut checkpoint_at = Some(checkpoint_at);
        let mut next = slices.next(self.prefetch.slice());
        while let Some((first, packet)) = next {
            self.prefetch.advance(first);
            let most = self.prefetch.slice();
            let executing = self.session.execute_unbounded(packet);
            let (affected, encoded) = tokio::join!(biased; executing, async { slices.next(most) });
            let affected = affected?;
            if checkpoint_at.take().is_some_and(|at| affected.get(at) != Some(&1)) {
                return Err(Error::CheckpointLost);
            }
            next = encoded;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_ends_at_its_size_or_count_and_is_never_empty() {
        let half = SLICE_BYTES / 2;
        for (sizes, most, expected) in [
            (vec![1, 1, 1], usize::MAX, 3),
            (vec![1, 1, 1], 2, 2),
            (vec![1, 1, 1], 0, 1),
            (vec![half, half, 1], usize::MAX, 2),
            (vec![4 * half, 1], usize::MAX, 1),
        ] {
            assert_eq!(
                slice_len(sizes.iter().copied(), most, SLICE_BYTES),
                expected,
                "{sizes:?}, {most}"
            );
        }
    }
}
