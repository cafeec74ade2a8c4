//! A document as a tree, for what needs more than its text.

use super::DEPTH_MAX;
use super::layout::{Node, Reader};

/// A JSON value.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    /// `null`, `true`, `false`, or digits: text as it is.
    Plain(String),
    Double(f64),
    Text(Vec<u8>),
    /// A value for which JSON has no type: its column type code, and the server's text for it.
    Typed(u8, String),
    Array(Vec<Json>),
    /// In the order of the bytes: shorter keys first, then by bytes.
    Object(Vec<(Vec<u8>, Json)>),
}

impl Json {
    /// Whether its text is.
    pub fn is_utf8(&self) -> bool {
        match self {
            Json::Plain(_) | Json::Double(_) | Json::Typed(..) => true,
            Json::Text(text) => str::from_utf8(text).is_ok(),
            Json::Array(values) => values.iter().all(Json::is_utf8),
            Json::Object(members) => {
                members.iter().all(|(key, value)| str::from_utf8(key).is_ok() && value.is_utf8())
            }
        }
    }
}

/// Empty input is `null`. `None` if the document is malformed.
pub fn document(bytes: &[u8]) -> Option<Json> {
    within(bytes, DEPTH_MAX)
}

/// As [`document`], with at most `depth` levels.
pub(super) fn within(bytes: &[u8], depth: usize) -> Option<Json> {
    let (mut reader, root) = Reader::open(bytes, depth)?;
    build(&mut reader, root)
}

fn build(reader: &mut Reader, node: Node<'_>) -> Option<Json> {
    Some(match node {
        Node::Literal(name) => Json::Plain(name.to_owned()),
        Node::Signed(number) => Json::Plain(number.to_string()),
        Node::Unsigned(number) => Json::Plain(number.to_string()),
        Node::Double(number) => Json::Double(number),
        Node::Text(text) => Json::Text(text.to_vec()),
        Node::Typed(code, text) => Json::Typed(code, text),
        Node::Array(array) => {
            let mut values = Vec::new();
            for index in 0..array.count {
                let value = reader.value(&array, index)?;
                values.push(build(reader, value)?);
            }
            Json::Array(values)
        }
        Node::Object(object) => {
            let mut members = Vec::new();
            for index in 0..object.count {
                let (key, value) = (reader.key(&object, index)?, reader.value(&object, index)?);
                members.push((key.to_vec(), build(reader, value)?));
            }
            Json::Object(members)
        }
    })
}
