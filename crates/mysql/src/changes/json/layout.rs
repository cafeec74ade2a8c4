//! Reads binary JSON, one node at a time. The layout is in MySQL's `sql-common/json_binary.h`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::DECIMAL;
use crate::binlog::ColumnType;
use crate::binlog::number;
use crate::changes::temporal;

/// The server breaks base64 into lines of 76 characters, which hold this many bytes.
const BASE64_LINE: usize = 57;

/// A value whose members have not been read.
pub(super) enum Node<'a> {
    /// `null`, `true` or `false`.
    Literal(&'static str),
    Signed(i64),
    Unsigned(u64),
    Double(f64),
    Text(&'a [u8]),
    /// A value for which JSON has no type: its column type code, and the server's text for it.
    Typed(u8, String),
    Array(Members<'a>),
    Object(Members<'a>),
}

/// An array or object: count, total size, key entries, value entries, and then the data that they point to.
pub(super) struct Members<'a> {
    pub count: usize,
    bytes: &'a [u8],
    /// Bytes of a count or an offset.
    width: usize,
    /// Where the value entries begin.
    values: usize,
    /// The levels that a member may have.
    depth: usize,
}

/// Reads one document. Each method returns `None` if that is malformed.
pub(super) struct Reader {
    budget: usize,
}

impl Reader {
    /// The document's root, with at most `depth` levels. Empty input is `null`.
    pub fn open(bytes: &[u8], depth: usize) -> Option<(Reader, Node<'_>)> {
        // In a valid document, each node and each byte of text takes at least one byte of input.
        let mut reader = Reader { budget: bytes.len() };
        let root = match bytes.split_first() {
            Some((&kind, rest)) => reader.node(kind, rest, depth)?,
            None => Node::Literal("null"),
        };
        Some((reader, root))
    }

    /// The key of an object's member. `index` is below the count.
    pub fn key<'a>(&mut self, object: &Members<'a>, index: usize) -> Option<&'a [u8]> {
        let Members { bytes, width, .. } = *object;
        let entry = 2 * width + index * (width + 2);
        let (start, len) = (field(bytes, entry, width)?, field(bytes, entry + width, 2)?);
        self.paid(bytes.get(start..start.checked_add(len)?)?)
    }

    /// The value of a member. `index` is below the count.
    pub fn value<'a>(&mut self, of: &Members<'a>, index: usize) -> Option<Node<'a>> {
        let Members { bytes, width, values, depth, .. } = *of;
        let entry = values + index * (width + 1);
        let kind = *bytes.get(entry)?;
        let value = match inlined(kind, width) {
            true => bytes.get(entry + 1..entry + 1 + width)?,
            false => bytes.get(field(bytes, entry + 1, width)?..)?,
        };
        self.node(kind, value, depth)
    }

    fn node<'a>(&mut self, kind: u8, bytes: &'a [u8], depth: usize) -> Option<Node<'a>> {
        self.budget = self.budget.checked_sub(1)?;
        Some(match kind {
            0 | 1 => Node::Object(members(kind, bytes, depth)?),
            2 | 3 => Node::Array(members(kind, bytes, depth)?),
            4 => {
                let name = *["null", "true", "false"].get(usize::from(*bytes.first()?))?;
                Node::Literal(name)
            }
            5 | 7 | 9 => Node::Signed(number::signed(bytes.get(..integer_len(kind)?)?)?),
            6 | 8 | 10 => Node::Unsigned(number::unsigned(bytes.get(..integer_len(kind)?)?)?),
            11 => {
                let value = f64::from_le_bytes(*bytes.first_chunk()?);
                value.is_finite().then_some(Node::Double(value))?
            }
            12 => Node::Text(self.paid(sized(bytes)?)?),
            15 => {
                let (&code, rest) = bytes.split_first()?;
                Node::Typed(code, typed(code, self.paid(sized(rest)?)?)?)
            }
            _ => return None,
        })
    }

    fn paid<'a>(&mut self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.budget = self.budget.checked_sub(bytes.len())?;
        Some(bytes)
    }
}

/// `kind` is a small or large object, or a small or large array.
fn members(kind: u8, bytes: &[u8], depth: usize) -> Option<Members<'_>> {
    let width = if matches!(kind, 0 | 2) { 2 } else { 4 };
    let count = field(bytes, 0, width)?;
    let bytes = bytes.get(..field(bytes, width, width)?)?;
    let keys = if kind < 2 { count.checked_mul(width + 2)? } else { 0 };
    let values = keys.checked_add(2 * width)?;
    // All entries are present, so no entry's offset overflows.
    bytes.get(values..values.checked_add(count.checked_mul(width + 1)?)?)?;
    Some(Members { count, bytes, width, values, depth: depth.checked_sub(1)? })
}

/// A count, an offset or a length.
fn field(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    let bytes = bytes.get(at..at.checked_add(len)?)?;
    Some(bytes.iter().rev().fold(0, |value, &byte| value << 8 | usize::from(byte)))
}

/// The text of a value of another column type.
fn typed(code: u8, bytes: &[u8]) -> Option<String> {
    match code {
        DECIMAL => {
            let (meta, digits) = bytes.split_first_chunk::<2>()?;
            number::decimal(ColumnType { code, meta: u16::from_le_bytes(*meta) }, digits)
        }
        7 | 10..=12 => temporal::in_json(code, bytes),
        _ => {
            let mut text = format!("base64:type{code}:");
            for (index, line) in bytes.chunks(BASE64_LINE).enumerate() {
                if index > 0 {
                    text.push('\n');
                }
                STANDARD.encode_string(line, &mut text);
            }
            Some(text)
        }
    }
}

fn integer_len(kind: u8) -> Option<usize> {
    Some(match kind {
        5 | 6 => 2,
        7 | 8 => 4,
        9 | 10 => 8,
        _ => return None,
    })
}

/// Whether the value is stored in place of its offset.
fn inlined(kind: u8, width: usize) -> bool {
    matches!(kind, 4..=6) || (width == 4 && matches!(kind, 7 | 8))
}

/// Length-prefixed bytes. The length has seven bits in each byte, low bits first.
fn sized(bytes: &[u8]) -> Option<&[u8]> {
    let mut len = 0_u64;
    for (index, &byte) in bytes.iter().enumerate().take(5) {
        len |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            let start = index + 1;
            return bytes.get(start..start.checked_add(usize::try_from(len).ok()?)?);
        }
    }
    None
}
