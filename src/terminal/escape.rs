//! Keeps names and values from users' data from controlling a terminal or starting a line.
//!
//! The escapes are JSON's, so escaping a line of compact JSON does not change its value.

use std::fmt::{Display, Write};

use plimsoll_mysql::lexer::{Lexer, Token};

/// Escapes control characters, including line breaks. A second pass changes nothing.
pub(crate) fn line(text: impl Display) -> String {
    all_but(&[], &text.to_string())
}

/// Keeps line breaks and tabs. Any user data in `text` must have passed through [`line()`].
pub(crate) fn lines(text: impl Display) -> String {
    all_but(&['\n', '\t'], &text.to_string())
}

/// Keeps the line breaks between a script's tokens, and escapes those in names, strings and comments.
pub(crate) fn sql(script: &str) -> String {
    let part = |from: usize, to: usize| String::from_utf8_lossy(&script.as_bytes()[from..to]);
    let (mut lexer, mut out, mut done) = (Lexer::logged(script.as_bytes()), String::new(), 0);
    while let Some(token) = lexer.next() {
        let span = match token {
            Token::Name(_) | Token::Text(_) | Token::Comment(_) => lexer.span(),
            Token::Unclear(_) => lexer.span().start..script.len(),
            _ => continue,
        };
        out += &lines(part(done, span.start));
        out += &line(part(span.start, span.end));
        done = span.end;
    }
    out + &lines(part(done, script.len()))
}

/// For tables: replaces everything but printable ASCII, so that no text breaks the columns.
pub(crate) fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii() && !c.is_ascii_control() { c } else { '?' }).collect()
}

fn all_but(kept: &[char], text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !changes_layout(character) || kept.contains(&character) => out.push(character),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => {
                // Writing to a String cannot fail.
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
        }
    }
    out
}

/// Control characters, and Unicode's line separators and overrides of the text direction.
fn changes_layout(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "größe\x1b[H\r\n\t\x7f\u{9b}\u{2028}\u{202e}表";

    #[test]
    fn control_characters_are_escaped_and_letters_are_not() {
        assert_eq!(line(TEXT), r"größe\u001b[H\r\n\t\u007f\u009b\u2028\u202e表");
        assert_eq!(line(line(TEXT)), line(TEXT));
        assert_eq!(lines("a\x07\n\tb"), "a\\u0007\n\tb");
    }

    #[test]
    fn json_keeps_its_value() {
        let escaped = line(serde_json::json!(TEXT));
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), TEXT);
    }

    #[test]
    fn a_script_keeps_only_its_own_line_breaks() {
        let plain = "-- it's\nDELIMITER $$\n/*!\\C latin1 */$$\nDROP TABLE\n\té\n$$\n";
        assert_eq!(sql(plain), plain);
        assert_eq!(sql("USE `a\nb`;\nDO '\x1b\n';\n"), "USE `a\\nb`;\nDO '\\u001b\\n';\n");
        assert_eq!(sql("BEGIN;\nDO 'cut\nshort"), "BEGIN;\nDO 'cut\\nshort");
    }
}
