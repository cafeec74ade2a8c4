//! Reads and writes SQL text. Pure.

mod cursor;
pub mod lexer;

pub use cursor::{Cursor, Filter, Spanned};
