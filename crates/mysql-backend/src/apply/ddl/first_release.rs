//! The names that the first release took from a statement for an intent's fingerprint. Pure.
//!
//! Its reading of SQL was not exact, but an intent that it left can be compared only over the same names.

use std::collections::BTreeSet;

const NAMES_MAX: usize = 300;
const NAME_LEN_MAX: usize = 256;

/// Words, and whatever stands in backquotes or double quotes.
pub fn names(mut sql: &[u8]) -> BTreeSet<String> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte) || *byte >= 0x80;
    let mut found = Vec::new();
    while let Some(first) = sql.first() {
        let until = |end: &[u8]| {
            sql.windows(end.len())
                .position(|part| part == end)
                .map_or(sql.len(), |at| at + end.len())
        };
        let len = match sql {
            [b'\'', ..] => quoted_len(sql, *first),
            [b'`' | b'"', ..] => {
                let len = quoted_len(sql, *first);
                found.push(sql.get(1..len - 1).unwrap_or_default());
                len
            }
            [b'#', ..] | [b'-', b'-', b' ', ..] => until(b"\n"),
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => 3,
            [b'/', b'*', ..] => until(b"*/"),
            _ if is_word(first) => {
                let len = sql.iter().take_while(|byte| is_word(byte)).count();
                found.push(&sql[..len]);
                len
            }
            _ => 1,
        };
        sql = sql.get(len..).unwrap_or_default();
    }
    let found = found.into_iter().filter_map(|name| std::str::from_utf8(name).ok());
    let found = found.map(|name| name.replace("``", "`"));
    found.filter(|name| !name.is_empty() && name.len() <= NAME_LEN_MAX).take(NAMES_MAX).collect()
}

fn quoted_len(text: &[u8], quote: u8) -> usize {
    let mut at = 1;
    while let Some(&byte) = text.get(at) {
        at += 1;
        if byte == quote && text.get(at) != Some(&quote) {
            return at;
        }
        at += usize::from(byte == quote || byte == b'\\' && quote != b'`');
    }
    text.len()
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_those_of_the_first_release() {
        let found = super::names(b"/*!50001DROP*/ `a``b` \"q\" 'x' -- y\n--\tz /* w */");
        assert_eq!(found, ["50001DROP", "a`b", "q", "z"].map(String::from).into());
    }
}
