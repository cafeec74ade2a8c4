//! Finds the ends of records in a stream of WAL. Pure.
//!
//! A primary flushes and sends WAL up to page boundaries, so the log often ends inside a record, where a standby's
//! replay never arrives. Tokens and promotion therefore need the end of the last whole record. Standbys check the
//! records themselves.

use wal::postgres::lsn_text;

use super::error::Error;
use super::timeline::System;

const ALIGNMENT: u64 = 8;
/// The page header, and its longer form at the start of a segment.
const SHORT_HEADER: usize = 24;
const LONG_HEADER: usize = 40;
const RECORD_HEADER: u64 = 24;
/// The offset of `xl_info` in a record. `xl_rmid` follows it.
const INFO: u64 = 16;
/// `XLP_FIRST_IS_CONTRECORD`.
const CONTINUES: u64 = 1;

/// Follows WAL from the start of a page.
#[derive(Debug, Clone)]
pub struct Scanner {
    segment_bytes: u64,
    page_bytes: u64,
    at: u64,
    /// The bytes left in the current record, with its padding.
    remaining: u64,
    /// The bytes of that record that were scanned. `None` if it began before the first page.
    seen: Option<u64>,
    /// The rest of the segment is unused, as after `pg_switch_wal`.
    unused: bool,
    complete: u64,
    commits: u64,
    transactions: u64,
    /// The last record is a shutdown checkpoint.
    shut_down: bool,
    page_crc: crc32fast::Hasher,
}

fn number(bytes: &[u8], offset: usize, length: usize) -> u64 {
    bytes
        .iter()
        .skip(offset)
        .take(length)
        .rev()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl Scanner {
    /// Starts at `page`. A record is known to end at `complete`.
    pub fn new(system: &System, page: u64, complete: u64) -> Scanner {
        Scanner {
            segment_bytes: system.segment_bytes,
            page_bytes: system.page_bytes,
            at: page,
            remaining: 0,
            seen: None,
            unused: false,
            complete,
            commits: 0,
            transactions: 0,
            shut_down: false,
            page_crc: crc32fast::Hasher::new(),
        }
    }

    /// The location of the next byte.
    pub fn position(&self) -> u64 {
        self.at
    }

    /// The end of the last whole record.
    pub fn complete(&self) -> u64 {
        self.complete
    }

    /// The CRC32 of the page that has the last byte, up to that byte.
    pub fn page_crc(&self) -> u32 {
        self.page_crc.clone().finalize()
    }

    /// The commit records since the last call.
    pub fn take_commits(&mut self) -> u64 {
        std::mem::take(&mut self.commits)
    }

    /// All commit and prepare records so far.
    pub fn transactions(&self) -> u64 {
        self.transactions
    }

    /// Whether the last record is a shutdown checkpoint.
    pub(crate) fn is_shut_down(&self) -> bool {
        self.shut_down
    }

    /// Takes the next bytes. They must end where a record or a page does, as a server's messages do.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        let end =
            self.at.checked_add(bytes.len() as u64).filter(|end| end.is_multiple_of(ALIGNMENT));
        let end = end.ok_or_else(|| self.invalid())?;
        let last_page = end.saturating_sub(1) / self.page_bytes * self.page_bytes;
        if last_page >= self.at && !bytes.is_empty() {
            self.page_crc.reset();
        }
        self.page_crc
            .update(bytes.get(last_page.saturating_sub(self.at) as usize..).unwrap_or_default());
        while !bytes.is_empty() {
            let taken = self.step(bytes)?;
            self.at += taken as u64;
            bytes = bytes.get(taken..).unwrap_or_default();
        }
        Ok(())
    }

    fn invalid(&self) -> Error {
        Error::protocol(format!("invalid WAL at {}", lsn_text(self.at)))
    }

    /// Returns how many of `bytes` were consumed.
    fn step(&mut self, bytes: &[u8]) -> Result<usize, Error> {
        let (in_segment, in_page) = (self.at % self.segment_bytes, self.at % self.page_bytes);
        self.unused &= in_segment != 0;
        if self.unused {
            return Ok(bytes.len().min((self.segment_bytes - in_segment) as usize));
        }
        if in_page == 0 {
            return self.page_header(bytes, in_segment == 0);
        }
        if self.remaining == 0 {
            match number(bytes, 0, 4) {
                0 => {
                    self.unused = true;
                    return Ok(0);
                }
                1..RECORD_HEADER => return Err(self.invalid()),
                length => {
                    (self.remaining, self.seen) = (length.next_multiple_of(ALIGNMENT), Some(0))
                }
            }
        }
        let taken = self.remaining.min(self.page_bytes - in_page).min(bytes.len() as u64);
        if let Some(offset) =
            self.seen.and_then(|seen| INFO.checked_sub(seen)).filter(|offset| *offset < taken)
        {
            let kind = number(bytes, offset as usize, 2);
            // The transaction manager's COMMIT and COMMIT PREPARED.
            self.commits += u64::from(matches!(kind & 0xff70, 0x0100 | 0x0130));
            // And PREPARE TRANSACTION.
            self.transactions += u64::from(matches!(kind & 0xff70, 0x0100 | 0x0110 | 0x0130));
            // XLOG_CHECKPOINT_SHUTDOWN.
            self.shut_down = kind & 0xfff0 == 0;
        }
        self.seen = self.seen.map(|seen| seen + taken);
        self.remaining -= taken;
        if self.remaining == 0 {
            self.complete = self.complete.max(self.at + taken);
        }
        Ok(taken as usize)
    }

    fn page_header(&mut self, bytes: &[u8], first: bool) -> Result<usize, Error> {
        if number(bytes, 8, 8) != self.at {
            if first || self.remaining > 0 {
                return Err(self.invalid());
            }
            self.unused = true;
            return Ok(0);
        }
        let length = if first { LONG_HEADER } else { SHORT_HEADER };
        if bytes.len() < length {
            return Err(self.invalid());
        }
        // Without the flag, a crash has cut the record short, and the server has abandoned it.
        let continues = number(bytes, 2, 2) & CONTINUES != 0;
        self.remaining =
            if continues { number(bytes, 16, 4).next_multiple_of(ALIGNMENT) } else { 0 };
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::super::timeline::tests::system;
    use super::*;

    const START: u64 = 1 << 20;
    const PAGE: usize = 8192;

    /// WAL from a segment's start, and the end of each record. Records of odd length are commits.
    fn wal(lengths: &[usize]) -> (Vec<u8>, Vec<u64>) {
        let (mut wal, mut ends) = (Vec::new(), Vec::new());
        for &length in lengths {
            let mut record = vec![0xaa; length.next_multiple_of(8)];
            record[..4].copy_from_slice(&(length as u32).to_le_bytes());
            record[16..18].copy_from_slice(&if length % 2 == 1 { [0x80, 1] } else { [0, 10] });
            for (index, word) in record.chunks(8).enumerate() {
                if wal.len() % PAGE == 0 {
                    let mut header = vec![0; if wal.is_empty() { 40 } else { 24 }];
                    header[2] = u8::from(index > 0);
                    header[8..16].copy_from_slice(&(START + wal.len() as u64).to_le_bytes());
                    header[16..20].copy_from_slice(&((length - index * 8) as u32).to_le_bytes());
                    wal.extend(header);
                }
                wal.extend(word);
            }
            ends.push(START + wal.len() as u64);
        }
        (wal, ends)
    }

    #[test]
    fn record_ends_are_found_from_any_page() {
        // The second record's header straddles a page boundary, and the fourth ends on one.
        let (wal, ends) = wal(&[8143, 25, 20_000, 4480, 51, 9000]);
        assert_eq!(ends[3] % PAGE as u64, 0);
        for first in (0..wal.len()).step_by(PAGE) {
            let mut scanner = Scanner::new(&system(), START + first as u64, 0);
            for page in wal[first..].chunks(PAGE) {
                scanner.feed(page).unwrap();
                let passed =
                    |end: &&u64| (START + first as u64 + 1..=scanner.position()).contains(*end);
                assert_eq!(scanner.complete(), ends.iter().rfind(passed).copied().unwrap_or(0));
                assert_eq!(scanner.page_crc(), crc32fast::hash(page));
            }
            assert!(first > 0 || scanner.take_commits() == 3);
        }
    }

    #[test]
    fn the_unused_rest_of_a_segment_is_skipped() {
        let (mut wal, ends) = wal(&[100, 24]);
        wal.resize(1 << 20, 0);
        for first in [0, 3 * PAGE] {
            let mut scanner = Scanner::new(&system(), START + first as u64, ends[1]);
            scanner.feed(&wal[first..]).unwrap();
            assert_eq!((scanner.complete(), scanner.position()), (ends[1], 2 * START));
            assert!(scanner.feed(&[0; 64]).is_err(), "a segment begins with its header");
        }
    }

    #[test]
    fn a_record_that_a_crash_cut_short_is_abandoned() {
        let (mut cut, ends) = wal(&[100, 20_000]);
        cut.truncate(PAGE);
        let (after, later_ends) = wal(&[8152, 42]);
        let mut scanner = Scanner::new(&system(), START, 0);
        scanner.feed(&cut).unwrap();
        assert_eq!(scanner.complete(), ends[0]);
        scanner.feed(&after[PAGE..]).unwrap();
        assert_eq!(scanner.complete(), later_ends[1]);
    }
}
