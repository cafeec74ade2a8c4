//! Prints JSON with the server's spacing.

use std::fmt::{self, Display, Formatter};
use std::io::Write;

use super::escape::{escape, escape_byte};
use super::layout::{Node, Reader};
use super::{DECIMAL, DEPTH_MAX, Json};

/// Appends the text of a binary document, which may not be UTF-8. `None`, with `out` unchanged, if the document is
/// malformed.
pub fn write_text(bytes: &[u8], is_5_7: bool, out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    let (mut reader, root) = Reader::open(bytes, DEPTH_MAX)?;
    let written = write_node(&mut reader, root, is_5_7, out);
    if written.is_none() {
        out.truncate(start);
    }
    written
}

fn write_node(reader: &mut Reader, node: Node<'_>, is_5_7: bool, out: &mut Vec<u8>) -> Option<()> {
    match node {
        Node::Literal(name) => out.extend_from_slice(name.as_bytes()),
        Node::Signed(number) => {
            out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes())
        }
        Node::Unsigned(number) => {
            out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        }
        Node::Double(number) => {
            write_double(number, out);
            // That version prints a whole DOUBLE like an integer.
            if is_5_7 && out.ends_with(b".0") {
                out.truncate(out.len() - 2);
            }
        }
        Node::Text(text) => write_quoted(text, out),
        Node::Typed(code, text) => write_typed(code, &text, out),
        Node::Array(array) => {
            out.push(b'[');
            for index in 0..array.count {
                begin_member(index, None, out);
                let value = reader.value(&array, index)?;
                write_node(reader, value, is_5_7, out)?;
            }
            out.push(b']');
        }
        Node::Object(object) => {
            out.push(b'{');
            for index in 0..object.count {
                begin_member(index, Some(reader.key(&object, index)?), out);
                let value = reader.value(&object, index)?;
                write_node(reader, value, is_5_7, out)?;
            }
            out.push(b'}');
        }
    }
    Some(())
}

impl Json {
    /// What [`write_text`] gives for the binary document.
    pub fn text(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }

    /// Appends [`Json::text`].
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Json::Plain(text) => out.extend_from_slice(text.as_bytes()),
            Json::Double(number) => write_double(*number, out),
            Json::Text(text) => write_quoted(text, out),
            Json::Typed(code, text) => write_typed(*code, text, out),
            Json::Array(values) => {
                out.push(b'[');
                for (index, value) in values.iter().enumerate() {
                    begin_member(index, None, out);
                    value.write(out);
                }
                out.push(b']');
            }
            Json::Object(members) => {
                out.push(b'{');
                for (index, (key, value)) in members.iter().enumerate() {
                    begin_member(index, Some(key.as_slice()), out);
                    value.write(out);
                }
                out.push(b'}');
            }
        }
    }
}

/// Exact only if [`Json::is_utf8`].
impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.text()))
    }
}

/// Makes JSON of a document's text from MySQL 5.7, which does not escape the line breaks in its base64.
pub fn escape_controls(text: Vec<u8>) -> Vec<u8> {
    let is_control = |byte: u8| byte < b' ';
    if !text.iter().copied().any(is_control) {
        return text;
    }
    let mut out = Vec::new();
    for byte in text {
        if is_control(byte) { escape_byte(byte, &mut out) } else { out.push(byte) }
    }
    out
}

fn begin_member(index: usize, key: Option<&[u8]>, out: &mut Vec<u8>) {
    if index > 0 {
        out.extend_from_slice(b", ");
    }
    if let Some(key) = key {
        write_quoted(key, out);
        out.extend_from_slice(b": ");
    }
}

fn write_typed(code: u8, text: &str, out: &mut Vec<u8>) {
    match code {
        DECIMAL => out.extend_from_slice(text.as_bytes()),
        _ => write_quoted(text.as_bytes(), out),
    }
}

/// As MySQL prints it: the fewest digits that identify the number. An exponent is used below 1e-15, and
/// for whole numbers from 1e15 on.
fn write_double(value: f64, out: &mut Vec<u8>) {
    let start = out.len();
    // Between two candidates that are equally near, this takes the even one, as the server does. `fmt` does not.
    let _ = serde_json::to_writer(&mut *out, &value);
    let printed = str::from_utf8(&out[start..]).unwrap_or_default();
    if !value.is_finite() || value.abs() < 1e15 && !printed.contains('e') {
        return;
    }
    let (mantissa, power) = printed.split_once('e').unwrap_or((printed, "0"));
    let whole = mantissa.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
    let exponent = power.parse::<isize>().unwrap_or(0) + whole.cast_signed() - 1;
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let digits = digits.fold(0_u128, |all, digit| all * 10 + u128::from(digit - b'0'));
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(digits).trim_end_matches('0');
    let places = exponent.unsigned_abs();
    out.truncate(start + usize::from(value.is_sign_negative()));
    let _ = match (exponent, digits.split_at_checked(places + 1), digits.split_at_checked(1)) {
        (-15..0, ..) => write!(out, "0.{digits:0>width$}", width = places - 1 + digits.len()),
        (0.., Some((whole, fraction)), _) if !fraction.is_empty() => {
            write!(out, "{whole}.{fraction}")
        }
        (0..15, ..) => write!(out, "{digits:0<width$}.0", width = places + 1),
        (.., Some((first, rest))) if !rest.is_empty() => write!(out, "{first}.{rest}e{exponent}"),
        _ => write!(out, "{digits}e{exponent}"),
    };
}

fn write_quoted(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    escape(text, out);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::changes::json::document;

    fn text_of(bytes: &[u8]) -> Option<Vec<u8>> {
        let mut out = b"kept".to_vec();
        let written = write_text(bytes, false, &mut out);
        assert!(out.starts_with(b"kept") && (written.is_some() || out.len() == 4));
        written.map(|()| out.split_off(4))
    }

    /// A binary string or other value of under 128 bytes.
    fn sized(head: &[u8], bytes: &[u8]) -> Vec<u8> {
        [head, &[u8::try_from(bytes.len()).unwrap()], bytes].concat()
    }

    /// A binary array or object of binary values.
    fn container(kind: u8, members: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
        let width = if matches!(kind, 0 | 2) { 2 } else { 4 };
        let field = |number: usize, len: usize| number.to_le_bytes()[..len].to_vec();
        let key_entry = if kind < 2 { width + 2 } else { 0 };
        let data_start = 2 * width + members.len() * (key_entry + width + 1);
        let (mut keys, mut values, mut data) = (Vec::new(), Vec::new(), Vec::<u8>::new());
        for (key, value) in members {
            if kind < 2 {
                keys.extend([field(data_start + data.len(), width), field(key.len(), 2)].concat());
                data.extend(key);
            }
            values.push(value[0]);
            if matches!((value[0], width), (4..=6, _) | (7 | 8, 4)) {
                values.extend(value[1..].iter().copied().chain([0; 4]).take(width));
            } else {
                values.extend(field(data_start + data.len(), width));
                data.extend(&value[1..]);
            }
        }
        let size = field(data_start + data.len(), width);
        [vec![kind], field(members.len(), width), size, keys, values, data].concat()
    }

    fn binary() -> impl Strategy<Value = Vec<u8>> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..100);
        let key = "\\PC{0,3}[\\x00-\\x7f]{0,3}".prop_map(String::into_bytes);
        let scalar =
            prop_oneof![
                (0u8..3).prop_map(|literal| vec![4, literal]),
                (5u8..11, any::<[u8; 8]>()).prop_map(|(kind, bits)| [&[kind], &bits[..]].concat()),
                any::<f64>()
                    .prop_filter("finite", |number| number.is_finite())
                    .prop_map(|number| [&[11_u8], &number.to_le_bytes()[..]].concat()),
                key.clone().prop_map(|text| sized(&[12], &text)),
                bytes().prop_map(|text| sized(&[12], &text)),
                bytes().prop_map(|blob| sized(&[15, 252], &blob)),
                any::<[u8; 8]>().prop_map(|time| sized(&[15, 12], &time)),
                Just(sized(&[15, DECIMAL], &[1, 1, 0x89])),
            ];
        scalar.prop_recursive(3, 24, 4, move |value| {
            (0u8..4, prop::collection::vec((key.clone(), value), 0..4))
                .prop_map(|(kind, members)| container(kind, &members))
        })
    }

    proptest! {
        #[test]
        fn the_text_is_that_of_the_tree(mut bytes in binary(), at in any::<Index>(), byte in any::<u8>()) {
            let tree = document(&bytes).unwrap();
            prop_assert_eq!(text_of(&bytes), Some(tree.text()));
            prop_assert_eq!(tree.to_string().into_bytes() == tree.text(), tree.is_utf8());
            prop_assert!(serde_json::from_str::<serde::de::IgnoredAny>(&tree.to_string()).is_ok());
            let at = at.index(bytes.len());
            bytes[at] = byte;
            prop_assert_eq!(text_of(&bytes), document(&bytes).map(|tree| tree.text()));
        }

        #[test]
        fn doubles_read_back(mantissa in -10.0..10.0_f64, power in -25..25_i32) {
            let number = mantissa * 10_f64.powi(power);
            prop_assert_eq!(Json::Double(number).to_string().parse::<f64>().unwrap(), number);
        }
    }

    #[test]
    fn doubles_are_printed_as_by_mysql() {
        let printed = "-0.0 1.0 -12.5 100000000000000.0 1e15 1.234567890123456e15 1234567890123456.2 \
                       1.5e300 -1e16 0.0000001 -0.0000000000000015 0.000000029802322387695312 1e-16 5e-324";
        for text in printed.split(' ') {
            assert_eq!(Json::Double(text.parse().unwrap()).to_string(), text);
        }
    }

    #[test]
    fn strings_keep_their_bytes() {
        let text = text_of(&sized(&[12], b"\"\\\x08\x0c\n\r\t\x1f\x7f/\xed\xb8\x80")).unwrap();
        assert_eq!(text, b"\"\\\"\\\\\\b\\f\\n\\r\\t\\u001f\x7f/\xed\xb8\x80\"");
    }

    #[test]
    fn base64_has_lines_of_76_characters() {
        let line = format!("\"base64:type15:{}", "A".repeat(76));
        let zeros = |len: usize| text_of(&sized(&[15, 15], &vec![0; len])).unwrap();
        assert_eq!(zeros(57), format!("{line}\"").into_bytes());
        assert_eq!(zeros(58), format!("{line}\\nAA==\"").into_bytes());
        assert_eq!(escape_controls(format!("{line}\nAA==\"").into_bytes()), zeros(58));
    }
}
