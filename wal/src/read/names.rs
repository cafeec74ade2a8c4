//! Which transactions the log holds, by their names.

use crate::format::encoding::Content;
use crate::format::frame::visit;
use crate::{Epoch, Error, Gtid, LogReader, SourceContext};

impl LogReader {
    /// The GTIDs of all transactions in the log, as spans that may overlap: first and last of a source
    /// (MariaDB: of a domain and server), everything between them included. A segment gives one span
    /// for each source, so a number that a server left out within it counts too: it belongs to no
    /// transaction.
    ///
    /// # Errors
    /// Those of [`crate::Cursor::next_frame`] and [`crate::Frame::records`].
    pub fn names(&self) -> Result<Vec<(Gtid, Gtid)>, Error> {
        let mut names = Vec::new();
        let bases = self.bases().1;
        for (index, base) in bases.iter().enumerate() {
            let Some(summary) = self.summary_of(*base)? else { continue };
            if let Some(spans) = summary.gtids() {
                names.extend(spans);
                continue;
            }
            // More sources than a summary keeps: read.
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

    /// Where the source stood in front of the first record of `epoch`, or of the next one that is in
    /// the log: the end of the epoch before. `None` where that is not in the log, or was its beginning.
    pub fn context_before(&self, epoch: Epoch) -> Option<SourceContext> {
        self.view(|view| {
            let first = view.segments.iter().find(|segment| segment.header.epoch >= epoch)?;
            first.header.context.clone()
        })
    }
}
