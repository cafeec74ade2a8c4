//! Prints MySQL's binary JSON, decodes it into a tree, and applies partial updates.
//!
//! The input is a JSON column, or the differences in a PARTIAL_UPDATE_ROWS event. The text has the server's spacing,
//! and numbers keep all their digits. Strings and keys keep their bytes, so the text is not always UTF-8: servers store
//! half a surrogate pair.
//!
//! The output is bounded by the input's size, because values that point at each other could double it at each level.
//! It has at most [`DEPTH_MAX`] levels.

mod escape;
mod layout;
mod patch;
mod path;
mod text;
mod tree;

pub(super) use escape::escape;
pub use patch::{Difference, differences, patch};
pub use text::{escape_controls, write_text};
pub use tree::{Json, document};

/// The server's own limit.
const DEPTH_MAX: usize = 100;

/// Type code.
pub const DECIMAL: u8 = 246;

/// The character set of every document.
pub const CHARSET: &str = "utf8mb4";
