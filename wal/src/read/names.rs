//! The GTIDs of the transactions in the log.

use crate::format::encoding::Content;
use crate::format::frame::visit;
use crate::{Epoch, Error, Gtid, LogReader, SourceContext};

impl LogReader {
    /// The GTIDs of all transactions in the log, as inclusive ranges that may overlap. A segment gives one
    /// range per GTID source (for MariaDB, per domain and server). So a range includes numbers that the
    /// server skipped, which belong to no transaction.
    pub fn names(&self) -> Result<Vec<(Gtid, Gtid)>, Error> {
        let mut names = Vec::new();
        let bases = self.bases().1;
        for (index, base) in bases.iter().enumerate() {
            let Some(summary) = self.summary_of(*base)? else { continue };
            if let Some(spans) = summary.gtids() {
                names.extend(spans);
                continue;
            }
            // The segment has more GTID sources than a summary keeps, so read its records.
            let next = bases.get(index + 1).map(|next| next.previous());
            let Some(last) = next.unwrap_or(self.written().map(|written| written.lsn)) else {
                continue;
            };
            let mut cursor = self.cursor(*base)?;
            while let Some(frame) = cursor.next_frame(last)? {
                let header = frame.header();
                let raw = header.codec.expand(&frame.stored_body(), header.raw_len);
                let raw = raw.map_err(Error::BadFrame)?;
                let visited = visit(header, &raw, |_, _, content| {
                    let (Content::Transaction(head) | Content::ChunkEnd(head)) = content else {
                        return;
                    };
                    if let Some(gtid) = head.gtid.as_deref() {
                        names.push((gtid.clone(), gtid.clone()));
                    }
                });
                visited.map_err(Error::BadFrame)?;
            }
        }
        Ok(names)
    }

    /// The source's state before the first record of `epoch`, or of the next epoch that is in the log. `None`
    /// if the log has no such epoch, or no earlier state.
    pub fn context_before(&self, epoch: Epoch) -> Option<SourceContext> {
        self.view(|view| {
            let first = view.segments.iter().find(|segment| segment.header.epoch >= epoch)?;
            first.header.context.clone()
        })
    }
}
