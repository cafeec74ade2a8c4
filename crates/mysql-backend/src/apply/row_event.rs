//! The fixed fields of raw table maps and row events. Pure.

use bytes::Bytes;

/// A statement of the source: its table maps, then its row events, raw.
pub type Group = Vec<Bytes>;

/// Type codes: table map.
const TABLE_MAP: u8 = 19;
/// Offset of the type code in an event's header; of the flags in a row event.
const TYPE_AT: usize = 4;
const ROW_FLAGS_AT: usize = 19 + 6;
/// The last row event of its statement.
const STMT_END: u8 = 1;
const CRC_LEN: usize = 4;

/// Whether this row event ends its statement.
pub fn ends_statement(event: &[u8]) -> bool {
    event.get(ROW_FLAGS_AT).is_some_and(|flags| flags & STMT_END != 0)
}

/// Whether this is a table map.
pub fn is_map(event: &[u8]) -> bool {
    event.get(TYPE_AT) == Some(&TABLE_MAP)
}

/// The flags of a row event.
pub fn row_flags(event: &[u8]) -> Option<u16> {
    let flags = event.get(ROW_FLAGS_AT..ROW_FLAGS_AT + 2)?;
    Some(u16::from_le_bytes([flags[0], flags[1]]))
}

/// The row event with STMT_END_F set or not.
pub fn with_end(event: &[u8], end: bool, checksum: bool) -> Bytes {
    let mut event = event.to_vec();
    if let Some(flags) = event.get_mut(ROW_FLAGS_AT) {
        *flags = *flags & !STMT_END | if end { STMT_END } else { 0 };
    }
    if checksum && let Some(at) = event.len().checked_sub(CRC_LEN) {
        let (content, tail) = event.split_at_mut(at);
        tail.copy_from_slice(&crc32fast::hash(content).to_le_bytes());
    }
    Bytes::from(event)
}

#[cfg(test)]
pub(crate) mod samples {
    //! Test events with only the fields that packet encoding reads.

    use super::*;

    pub fn event(kind: u8, table: u64, flags: u8, rest: &[u8]) -> Bytes {
        let mut raw = vec![0; 19];
        raw[TYPE_AT] = kind;
        raw.extend_from_slice(&table.to_le_bytes()[..6]);
        raw.extend_from_slice(&[flags, 0]);
        raw.extend_from_slice(rest);
        let length = u32::try_from(raw.len() + CRC_LEN).unwrap();
        raw[9..13].copy_from_slice(&length.to_le_bytes());
        raw.extend_from_slice(&crc32fast::hash(&raw).to_le_bytes());
        Bytes::from(raw)
    }

    /// The map of table `d.name`; `version` is its definition.
    pub fn map(table: u64, name: &str, version: u8) -> Bytes {
        let length = u8::try_from(name.len()).unwrap();
        let names = [&[1, b'd', 0, length], name.as_bytes(), &[0, version]].concat();
        event(TABLE_MAP, table, 0, &names)
    }

    pub fn row(table: u64, flags: u8, data: &[u8]) -> Bytes {
        event(30, table, flags, data)
    }
}
