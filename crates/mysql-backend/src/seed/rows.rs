//! A batch of rows in the default format of LOAD DATA, and its message. Pure.

use std::time::Duration;

use bytes::{Buf, BufMut};
use plimsoll_replication::report::Seeding;

use crate::snapshot::{Batch, Error};

/// Table, number of rows, length and CRC32 of the text, and whether it is the table's last batch.
const HEAD: usize = 4 + 4 + 4 + 4 + 1;
/// LZ4 cannot compress by more.
const RATIO_MAX: usize = 255;

/// Rows of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    /// Its index in the catalog.
    pub table: usize,
    pub count: usize,
    /// The table has no more.
    pub last: bool,
    /// One line each, with tabs between the values, and `\N` for NULL.
    pub text: Vec<u8>,
}

fn escape(value: &[u8], text: &mut Vec<u8>) {
    // Without an early exit, the compiler checks many bytes at once.
    let special = |byte: u8| (byte == b'\\') | (byte == b'\t') | (byte == b'\n');
    if !value.iter().fold(false, |found, byte| found | special(*byte)) {
        return text.extend_from_slice(value);
    }
    for &byte in value {
        match byte {
            b'\\' => text.extend_from_slice(b"\\\\"),
            b'\t' => text.extend_from_slice(b"\\t"),
            b'\n' => text.extend_from_slice(b"\\n"),
            _ => text.push(byte),
        }
    }
}

/// The value of a field that is not NULL.
pub(super) fn unescape(field: &[u8]) -> Vec<u8> {
    if memchr::memchr(b'\\', field).is_none() {
        return field.to_vec();
    }
    let (mut bytes, mut value) = (field.iter().copied(), Vec::with_capacity(field.len()));
    while let Some(byte) = bytes.next() {
        value.push(match (byte == b'\\').then(|| bytes.next()).flatten() {
            Some(b't') => b'\t',
            Some(b'n') => b'\n',
            escaped => escaped.unwrap_or(byte),
        });
    }
    value
}

/// As [`slice::split`], but many bytes at a time.
fn split(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    let ends = memchr::memchr_iter(separator, text).chain([text.len()]);
    ends.map(move |end| &text[std::mem::replace(&mut start, end + 1)..end])
}

impl Rows {
    /// Formats a batch.
    pub fn of(batch: Batch) -> Rows {
        let (count, bytes) = (batch.rows.len(), batch.rows.bytes());
        let mut text = Vec::with_capacity(bytes + bytes / 4);
        for row in batch.rows.iter() {
            let width = row.len();
            for (at, value) in row.enumerate() {
                match value {
                    Some(value) => escape(value, &mut text),
                    None => text.extend_from_slice(b"\\N"),
                }
                text.push(if at + 1 == width { b'\n' } else { b'\t' });
            }
        }
        Rows { table: batch.table, count, last: batch.last, text }
    }

    /// Adds this batch to a copy's `progress`. `left` is the part of its table's estimated size that had not arrived.
    pub fn count_in(&self, progress: &mut Seeding, left: &mut u64, elapsed: Duration) {
        let bytes = self.text.len() as u64;
        let expected = if self.last { *left } else { bytes.min(*left) };
        *left -= expected;
        progress.bytes += bytes;
        progress.bytes_total = progress.bytes_total + bytes - expected;
        progress.tables += u64::from(self.last);
        let share = (progress.bytes_total - progress.bytes) as f64 / progress.bytes as f64;
        let eta = Duration::try_from_secs_f64(elapsed.as_secs_f64() * share);
        progress.eta_seconds = eta.ok().map(|eta| eta.as_secs());
    }

    /// The values of each row.
    pub fn values(&self) -> impl Iterator<Item = Vec<Option<Vec<u8>>>> {
        let value = |field: &[u8]| (field != b"\\N").then(|| unescape(field));
        split(&self.text, b'\n')
            .take(self.count)
            .map(move |line| split(line, b'\t').map(value).collect())
    }

    /// The body of a message.
    ///
    /// # Errors
    /// One row is larger than 4 GiB.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut body = Vec::with_capacity(HEAD);
        for number in [self.table, self.count, self.text.len()] {
            let too_large = |_| Error::Refused("a row is larger than 4 GiB".to_owned());
            body.put_u32_le(u32::try_from(number).map_err(too_large)?);
        }
        body.put_u32_le(crc32fast::hash(&self.text));
        body.put_u8(self.last.into());
        body.extend_from_slice(&lz4_flex::block::compress(&self.text));
        Ok(body)
    }

    /// Reads the body of a message.
    ///
    /// # Errors
    /// It is truncated or corrupt.
    pub fn decode(body: &[u8]) -> Result<Rows, Error> {
        let corrupt =
            || Error::Failed("a batch of rows was corrupted on its way from the donor".to_owned());
        let (mut head, packed) = body.split_at_checked(HEAD).ok_or_else(corrupt)?;
        let [table, count, len] = std::array::from_fn(|_| head.get_u32_le() as usize);
        let (crc, last) = (head.get_u32_le(), head.get_u8() != 0);
        if len > packed.len().saturating_mul(RATIO_MAX) {
            return Err(corrupt());
        }
        let text = lz4_flex::block::decompress(packed, len).map_err(|_| corrupt())?;
        if crc32fast::hash(&text) != crc {
            return Err(corrupt());
        }
        Ok(Rows { table, count, last, text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_survive_the_message_and_damage_is_found() {
        let row = vec![Some(b"a\t\\N\n\0".to_vec()), None, Some(Vec::new())];
        let rows =
            Rows::of(Batch { table: 7, rows: [row.clone()].into_iter().collect(), last: true });
        assert_eq!(rows.values().collect::<Vec<_>>(), [row]);
        assert_eq!(rows.text, b"a\\t\\\\N\\n\0\t\\N\t\n");
        let mut body = rows.encode().unwrap();
        assert_eq!(Rows::decode(&body).unwrap(), rows);
        assert!((0..body.len()).all(|len| Rows::decode(&body[..len]).is_err()));
        *body.last_mut().unwrap() ^= 1;
        assert!(Rows::decode(&body).is_err());
    }

    #[test]
    fn empty_and_highly_compressible_batches_decode() {
        for rows in [Vec::new(), vec![vec![Some(vec![0; 4 << 20])]]] {
            let rows = Rows::of(Batch { table: 0, rows: rows.into_iter().collect(), last: false });
            assert_eq!(Rows::decode(&rows.encode().unwrap()).unwrap(), rows);
        }
    }
}
