//! Decodes one cell of a row into the value that a consumer sees.

use std::io::{self, Read, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::{DeflateDecoder, ZlibDecoder};
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::json::{self, Difference, Json};
use super::label::Label;
use super::{Column, Detail, EXPANDED_MAX, Text, temporal};
use crate::binlog::{Cell, number};
use crate::charset::Charset;

/// A column's value. `schemas/change.md` gives each column type's form, which never depends on the value's size.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    /// TINYINT to INT, YEAR, and an ENUM without labels: a number that every JSON parser can hold.
    Integer(i64),
    /// An integer with its highest bit set, where the binlog does not say whether the column is UNSIGNED.
    /// People are shown both readings. A feed refuses it.
    Ambiguous {
        /// The value if the column is signed.
        signed: i64,
        /// The value if it is UNSIGNED.
        unsigned: u64,
    },
    /// An ENUM or SET with a label that the table's definition does not show. It is never written as JSON.
    UnknownLabel,
    /// FLOAT: the shortest number that reads back as the same.
    Float(f32),
    /// DOUBLE, the same.
    Double(f64),
    /// Text; BIGINT, DECIMAL, BIT, dates, times and MySQL's JSON, in the form that all destinations take.
    Text(Text),
    /// MySQL's JSON with its types, in a table that is read [verbatim](super::Changes::verbatim).
    Document(Json),
    /// Bytes, or text in a character set that is not converted.
    Bytes {
        /// As in the table.
        bytes: Bytes,
        /// The character set of text. `None` for binary data.
        charset: Option<&'static str>,
    },
    Geometry {
        /// Its reference system.
        srid: u32,
        /// Well-known binary.
        wkb: Vec<u8>,
    },
    Vector(Vec<f32>),
    /// A partial update of a JSON document whose before image is missing.
    Differences(Vec<Difference>),
}

/// The character set's name if the table map has none.
const UNKNOWN: &str = "unknown";
/// Text up to this length seldom needs an escape, so it is checked for one first.
const SHORT_BYTES: usize = 256;
const PART_BYTES: usize = 16 << 10;

impl Value {
    /// Appends it as JSON.
    #[inline]
    pub fn write_json(&self, out: &mut impl Write) -> io::Result<()> {
        // Without an early exit, the compiler checks many bytes at once.
        let escapes =
            |found, byte: &u8| found | (*byte < b' ') | (*byte == b'"') | (*byte == b'\\');
        match self {
            Value::Integer(number) => out.write_all(itoa::Buffer::new().format(*number).as_bytes()),
            Value::Text(text) => {
                out.write_all(b"\"")?;
                match text.as_bytes() {
                    text if text.len() > SHORT_BYTES || text.iter().fold(false, escapes) => {
                        write_escaped(text, out)?;
                    }
                    text => out.write_all(text)?,
                }
                out.write_all(b"\"")
            }
            _ => Ok(serde_json::to_writer(out, self)?),
        }
    }

    pub fn text(text: impl Into<Text>) -> Value {
        Value::Text(text.into())
    }

    /// Decodes a cell of `event`. `before` is the column's before image, for partial JSON updates. `None` if the bytes are
    /// invalid for the type.
    pub(super) fn read(
        column: &Column,
        detail: Detail,
        (cell, event): (&Cell<'_>, &Bytes),
        before: Option<&[u8]>,
    ) -> Option<Value> {
        let Some(bytes) = cell.value else { return Some(Value::Null) };
        let kind = column.kind;
        Some(match kind.code {
            1 | 2 | 3 | 8 | 9 if detail == Detail::Absent && number::signed(bytes)? < 0 => {
                Value::Ambiguous {
                    signed: number::signed(bytes)?,
                    unsigned: number::unsigned(bytes)?,
                }
            }
            1 | 2 | 3 | 9 if column.unsigned => {
                Value::Integer(i64::try_from(number::unsigned(bytes)?).ok()?)
            }
            1 | 2 | 3 | 9 => Value::Integer(number::signed(bytes)?),
            8 if column.unsigned => digits(number::unsigned(bytes)?),
            8 => digits(number::signed(bytes)?),
            4 => Value::Float(f32::from_le_bytes(bytes.try_into().ok()?)),
            5 => Value::Double(f64::from_le_bytes(bytes.try_into().ok()?)),
            13 => Value::Integer(match *bytes.first()? {
                0 => 0,
                years => 1900 + i64::from(years),
            }),
            7 | 10..=12 | 14 | 17..=19 => Value::Text(temporal::text(kind, bytes)?),
            16 => Value::text(bits(kind.meta, bytes)?),
            242 => vector(bytes)?,
            245 if cell.partial => match before {
                Some(before) => document(column, json::patch(json::document(before)?, bytes)?),
                None => Value::Differences(
                    json::differences(bytes)
                        .filter(|all| all.iter().all(|one| str::from_utf8(&one.path).is_ok()))?,
                ),
            },
            245 if column.verbatim => document(column, json::document(bytes)?),
            245 => {
                let mut text = Vec::with_capacity(2 * bytes.len());
                json::write_text(bytes, column.is_5_7, &mut text)?;
                document_text(text)
            }
            246 => Value::Text(number::decimal(kind, bytes)?),
            247 => enumerated(column, number::unsigned(bytes)?)?,
            248 => set(column, number::unsigned(bytes)?),
            255 => geometry(bytes)?,
            140 | 141 => text(column, expand_compressed(bytes)?),
            254 if column.charset.is_some_and(Charset::is_binary) => {
                text(column, padded(kind.meta, bytes))
            }
            15 | 249..=254 if column.is_utf8(bytes) => match Text::within(event, bytes) {
                Some(text) => Value::Text(text),
                None => converted(column, event.slice_ref(bytes)),
            },
            15 | 249..=254 => converted(column, event.slice_ref(bytes)),
            _ => return None,
        })
    }
}

/// In parts, so that a large value is not in memory twice.
fn write_escaped(text: &[u8], out: &mut impl Write) -> io::Result<()> {
    let mut escaped = Vec::with_capacity(2 * text.len().min(PART_BYTES));
    text.chunks(PART_BYTES).try_for_each(|part| {
        escaped.clear();
        json::escape(part, &mut escaped);
        out.write_all(&escaped)
    })
}

pub(super) fn digits(number: impl itoa::Integer) -> Value {
    Value::text(itoa::Buffer::new().format(number))
}

/// The value of a string column.
pub(super) fn text(column: &Column, bytes: Vec<u8>) -> Value {
    match column.is_utf8(&bytes) {
        true => String::from_utf8(bytes)
            .map_or_else(|wrong| converted(column, wrong.into_bytes().into()), Value::text),
        false => converted(column, bytes.into()),
    }
}

/// Without a known character set, a value is text if it is all printable ASCII, which nearly all sets share. Otherwise
/// it is bytes.
fn converted(column: &Column, bytes: Bytes) -> Value {
    let charset = column.charset;
    let is_binary = charset.is_some_and(Charset::is_binary);
    let text: Option<String> = match charset {
        Some(charset) if column.verbatim && !charset.is_utf8() => None,
        Some(_) => column.text(&bytes),
        None => {
            let printed = bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
            printed.then(|| bytes.iter().map(|&byte| char::from(byte)).collect())
        }
    };
    match text {
        Some(text) => Value::text(text),
        None if is_binary => Value::Bytes { bytes, charset: None },
        None => Value::Bytes { bytes, charset: Some(charset.map_or(UNKNOWN, Charset::name)) },
    }
}

fn document(column: &Column, json: Json) -> Value {
    if column.verbatim && json.is_utf8() {
        Value::Document(json)
    } else {
        document_text(json.text())
    }
}

/// A document whose text is not UTF-8 is bytes, like such a value of a text column.
pub(super) fn document_text(text: Vec<u8>) -> Value {
    match String::from_utf8(text) {
        Ok(text) => Value::text(text),
        Err(text) => Value::Bytes { bytes: text.into_bytes().into(), charset: Some(json::CHARSET) },
    }
}

/// The servers omit the trailing zero bytes of a BINARY.
fn padded(meta: u16, bytes: &[u8]) -> Vec<u8> {
    let mut all = bytes.to_vec();
    all.resize(bytes.len().max(usize::from(meta)), 0);
    all
}

/// As many digits as the column has.
fn bits(meta: u16, bytes: &[u8]) -> Option<String> {
    let width = usize::from(meta >> 8) * 8 + usize::from(meta & 0xff);
    let value = number::big_endian(bytes)?;
    (width <= 64).then(|| format!("{value:0width$b}"))
}

pub(super) fn geometry(bytes: &[u8]) -> Option<Value> {
    // What MariaDB puts into existing rows for a new NOT NULL column.
    if bytes.is_empty() {
        return Some(Value::Bytes { bytes: Bytes::new(), charset: None });
    }
    let (srid, wkb) = bytes.split_first_chunk()?;
    Some(Value::Geometry { srid: u32::from_le_bytes(*srid), wkb: wkb.to_vec() })
}

pub(super) fn vector(bytes: &[u8]) -> Option<Value> {
    let (numbers, rest) = bytes.as_chunks::<4>();
    let numbers = numbers.iter().map(|&number| f32::from_le_bytes(number));
    rest.is_empty().then(|| Value::Vector(numbers.collect()))
}

/// Labels count from 1. The server stores 0 for an invalid label.
fn enumerated(column: &Column, number: u64) -> Option<Value> {
    let Some(before) = number.checked_sub(1).filter(|_| !column.words.is_empty()) else {
        return match column.words.is_empty() {
            true => i64::try_from(number).ok().map(Value::Integer),
            false => Some(Value::text("")),
        };
    };
    let word = usize::try_from(before).ok().and_then(|before| column.words.get(before));
    match word? {
        Label::Text(text) => Some(Value::text(text.as_str())),
        Label::Bytes(_) => i64::try_from(number).ok().map(Value::Integer),
        Label::Unknown => Some(Value::UnknownLabel),
    }
}

/// The lowest bit is the first label. Without labels, the value is the number as text, because it may have 64 bits.
/// Bits without a label are ignored, as by SELECT.
fn set(column: &Column, bits: u64) -> Value {
    if column.words.is_empty() {
        return digits(bits);
    }
    let is_set = |index: u32| bits.checked_shr(index).is_some_and(|bits| bits & 1 == 1);
    let chosen = (0..).zip(&column.words).filter(|(index, _)| is_set(*index));
    let chosen: Vec<&Label> = chosen.map(|(_, word)| word).collect();
    if chosen.contains(&&Label::Unknown) {
        return Value::UnknownLabel;
    }
    let texts: Option<Vec<&str>> = chosen.into_iter().map(Label::text).collect();
    Value::text(texts.map_or_else(|| bits.to_string(), |texts| texts.join(",")))
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => to.serialize_none(),
            Value::UnknownLabel => Err(serde::ser::Error::custom("a label is not known")),
            Value::Integer(number) => to.serialize_i64(*number),
            Value::Ambiguous { signed, unsigned } => {
                let mut map = to.serialize_map(Some(2))?;
                map.serialize_entry("signed", signed)?;
                map.serialize_entry("unsigned", unsigned)?;
                map.end()
            }
            // No server stores such a number, but corrupt bytes may hold one.
            Value::Float(number) if !number.is_finite() => to.collect_str(number),
            Value::Double(number) if !number.is_finite() => to.collect_str(number),
            Value::Float(number) => to.serialize_f32(*number),
            Value::Double(number) => to.serialize_f64(*number),
            Value::Text(text) => to.serialize_str(text),
            Value::Document(json) => to.collect_str(json),
            Value::Bytes { bytes, charset } => {
                let mut map = to.serialize_map(None)?;
                map.serialize_entry("base64", &Base64(bytes))?;
                if let Some(charset) = charset {
                    map.serialize_entry("charset", charset)?;
                }
                map.end()
            }
            Value::Geometry { srid, wkb } => {
                let mut map = to.serialize_map(Some(2))?;
                map.serialize_entry("srid", srid)?;
                map.serialize_entry("wkb", &Base64(wkb))?;
                map.end()
            }
            Value::Vector(numbers) => to.collect_seq(numbers),
            Value::Differences(all) => {
                let mut map = to.serialize_map(Some(1))?;
                map.serialize_entry("differences", all)?;
                map.end()
            }
        }
    }
}

/// Encodes as it is written, so that a large value is not in memory twice.
struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// Low bits of the first byte: bytes of the length. Then: raw deflate instead of zlib. High half: method.
const LENGTH: u8 = 0x07;
const RAW: u8 = 0x08;
const ZLIB: u8 = 0x80;

/// Decompresses the value of MariaDB's COMPRESSED column. `None` if it is malformed. Memory grows with the actual data,
/// not with the declared length.
fn expand_compressed(packed: &[u8]) -> Option<Vec<u8>> {
    let Some((&head, rest)) = packed.split_first() else {
        return Some(Vec::new());
    };
    if head & 0xf0 == 0 {
        return Some(rest.to_vec());
    }
    let width = usize::from(head & LENGTH);
    if head & 0xf0 != ZLIB || width > 4 {
        return None;
    }
    let (declared, deflated) = rest.split_at_checked(width)?;
    let declared = declared.iter().fold(0, |len, &byte| len << 8 | u64::from(byte));
    // A row of the source, and so each of its values, is at most 1 GiB.
    let limit = declared.min(EXPANDED_MAX) + 1;
    let mut value = Vec::new();
    let read = match head & RAW {
        0 => ZlibDecoder::new(deflated).take(limit).read_to_end(&mut value),
        _ => DeflateDecoder::new(deflated).take(limit).read_to_end(&mut value),
    };
    read.ok().filter(|&len| len as u64 == declared).map(|_| value)
}
