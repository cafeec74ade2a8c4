//! The labels of ENUM and SET columns.

use super::decode_legacy;
use crate::charset::Charset;

/// A member of an ENUM or SET.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Label {
    Text(String),
    /// They are no text in the column's character set.
    Bytes(Vec<u8>),
    /// A value that has it is [`Value::UnknownLabel`](super::Value::UnknownLabel).
    Unknown,
}

impl Label {
    /// From the bytes that the server stores. Those of a binary label are text if they are UTF-8.
    pub fn of(charset: &str, bytes: &[u8]) -> Label {
        let Some(charset) = Charset::named(charset.as_bytes()) else { return Label::Unknown };
        let text = match charset.is_binary() {
            true => str::from_utf8(bytes).ok().map(str::to_owned),
            false => charset.text(bytes).or_else(|| decode_legacy(charset.name(), bytes)),
        };
        text.map_or_else(|| Label::Bytes(bytes.to_vec()), Label::Text)
    }

    pub fn text(&self) -> Option<&str> {
        match self {
            Label::Text(text) => Some(text),
            Label::Bytes(_) | Label::Unknown => None,
        }
    }
}
