//! Reads and writes SQL text. Pure.

mod cursor;
pub mod lexer;
pub(crate) mod quoting;
mod words;

pub use cursor::{Cursor, Filter, Spanned};
pub use quoting::quoted;
pub use words::{has_words, words};
