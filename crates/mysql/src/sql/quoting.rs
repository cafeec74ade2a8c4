//! Writes strings and identifiers.

/// A string literal that means the same under every `sql_mode` (also NO_BACKSLASH_ESCAPES) and
/// character set: hexadecimal, as binary.
pub fn quote_bytes(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "''".to_owned();
    }
    format!("X'{}'", hex::encode_upper(bytes))
}

/// A string literal of our own ASCII words; anything else goes through [`quote_bytes`] as utf8mb4.
pub fn quote(text: &str) -> String {
    if text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'\'' && byte != b'\\') {
        format!("'{text}'")
    } else {
        format!("_utf8mb4 {}", quote_bytes(text.as_bytes()))
    }
}

/// An identifier in backquotes.
pub fn quote_name(name: &[u8]) -> Vec<u8> {
    let mut quoted = Vec::with_capacity(name.len() + 2);
    quoted.push(b'`');
    for &byte in name {
        if byte == b'`' {
            quoted.push(b'`');
        }
        quoted.push(byte);
    }
    quoted.push(b'`');
    quoted
}

/// [`quote_name`] for UTF-8 text.
pub fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_survive_every_sql_mode() {
        assert_eq!(quote("bin.000001"), "'bin.000001'");
        assert_eq!(quote("it's"), "_utf8mb4 X'69742773'");
        assert_eq!(quote("a\\b"), "_utf8mb4 X'615C62'");
        assert_eq!(quote_bytes(&[0, 255]), "X'00FF'");
        assert_eq!(quote_bytes(&[]), "''");
        assert_eq!(quote_name(b"a`b"), b"`a``b`");
        assert_eq!(quoted("a`b"), "`a``b`");
    }
}
