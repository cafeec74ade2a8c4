//! A text that must not be printed.

use std::fmt;
use std::io;
use std::path::Path;

use crate::text_file::{self, BOM};

/// A password or shared secret. Never printed, never serialised; comes from a file or the environment.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    text: String,
}

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret { text: text.into() }
    }

    /// The text itself, for the one place that needs it.
    pub fn reveal(&self) -> &str {
        &self.text
    }

    /// Reads the file of a `--password-file` flag, without its trailing line ends.
    pub fn from_password_file(path: &Path) -> io::Result<Secret> {
        Ok(Secret::new(text_file::read(path)?.trim_end_matches(['\r', '\n'])))
    }

    /// Names an invisible character that was probably saved by accident: "ends with a space or tab".
    pub fn stray_character(&self) -> Option<&'static str> {
        let (first, last) = (self.text.chars().next()?, self.text.chars().next_back()?);
        match (first, last) {
            (BOM, _) => Some("starts with a byte order mark (BOM)"),
            _ if self.text.contains('\0') => Some("contains NUL bytes, as UTF-16 text does"),
            (_, '\n' | '\r') => Some("ends with a line break (a blank last line)"),
            (_, ' ' | '\t') => Some("ends with a space or tab"),
            _ if is_invisible(last) => Some("ends with an invisible character"),
            _ if is_invisible(first) => Some("starts with white space or a blank line"),
            _ => None,
        }
    }

    /// The secret without the characters that [`Secret::stray_character`] names.
    pub(crate) fn cleaned(&self) -> Secret {
        Secret::new(self.text.trim_matches(is_invisible).replace('\0', ""))
    }
}

fn is_invisible(character: char) -> bool {
    character.is_whitespace() || matches!(character, BOM | '\0' | '\u{200b}')
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}
