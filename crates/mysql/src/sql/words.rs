//! Finds names in SQL without parsing it. It may find too many, because strings and comments count too.

use std::collections::BTreeSet;

/// ASCII words in lower case, which are the same in every client character set.
pub fn words(text: &[u8]) -> impl Iterator<Item = String> {
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    words.filter(|word| !word.is_empty()).map(|word| String::from_utf8_lossy(word).to_lowercase())
}

/// Whether SQL with the [`words`] in `all` may contain this name.
pub fn has_words(all: &BTreeSet<String>, name: &str) -> bool {
    words(name.as_bytes()).all(|word| all.contains(&word))
}
