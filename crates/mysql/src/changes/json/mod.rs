//! Decodes MySQL's binary JSON into a tree, applies partial updates, and prints it.
//!
//! The input is a JSON column, or the differences in a PARTIAL_UPDATE_ROWS event. The text has the server's spacing,
//! and numbers keep all their digits.
//!
//! A tree's nodes and text are bounded by the input's size, because values that point at each other could double it at
//! each level. It has at most [`DEPTH_MAX`] levels.

mod patch;
mod read;
mod text;

pub use patch::{Difference, differences, patch};
pub use read::document;

/// The server's own limit.
const DEPTH_MAX: usize = 100;

/// Type code.
pub const DECIMAL: u8 = 246;

/// A JSON value.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    /// `null`, `true`, `false`, or digits: text as it is.
    Plain(String),
    Double(f64),
    Text(String),
    /// A value for which JSON has no type: its column type code, and the server's text for it.
    Typed(u8, String),
    Array(Vec<Json>),
    /// In the order of the bytes: shorter keys first, then by bytes.
    Object(Vec<(String, Json)>),
}
