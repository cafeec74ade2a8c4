//! One text for all spellings of a JSON document. Pure.

use serde_json::Value;

/// The digits and the exponent, without zeros at either end.
fn number(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{}{fraction}", whole.trim_start_matches('-'));
    let digits = all.trim_end_matches('0');
    let exponent = i128::from(exponent.parse::<i64>().ok()?) + (all.len() - digits.len()) as i128
        - fraction.len() as i128;
    Some(match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => format!("{}{digits}e{exponent}", if whole.starts_with('-') { "-" } else { "" }),
    })
}

/// `None` if it is not JSON.
pub fn canonical(document: &[u8]) -> Option<String> {
    // serde_json would round numbers. So they become strings, and real strings get another first letter.
    let (mut rest, mut tagged) = (document, Vec::with_capacity(document.len()));
    while let Some(&byte) = rest.first() {
        let mut length = 1;
        match byte {
            b'"' => {
                while *rest.get(length)? != b'"' {
                    length += 1 + usize::from(rest[length] == b'\\');
                }
                length += 1;
                tagged.extend_from_slice(b"\"s");
                tagged.extend_from_slice(&rest[1..length]);
            }
            b'-' | b'0'..=b'9' => {
                length = rest.iter().take_while(|byte| b"0123456789+-.eE".contains(byte)).count();
                let number = number(str::from_utf8(&rest[..length]).ok()?)?;
                tagged.extend_from_slice(format!("\"n{number}\"").as_bytes());
            }
            _ => tagged.push(byte),
        }
        rest = &rest[length..];
    }
    let mut value: Value = serde_json::from_slice(&tagged).ok()?;
    value.sort_all_objects();
    Some(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelling_is_ignored_and_no_digit_is() {
        let of = |text: &str| canonical(text.as_bytes()).unwrap();
        assert_eq!(
            of(r#"{"b":1e2,"a":["\u00e9\"",-0.0,false]}"#),
            of(r#"{"a": ["é\"", 0, false], "b": 100.0}"#)
        );
        for (one, other) in
            [("0.10000000000000000001", "0.1"), ("1", "\"1e0\""), ("-1", "1"), ("[1,2]", "[2,1]")]
        {
            assert_ne!(of(one), of(other));
        }
        assert_eq!(canonical(b"\"\\"), None);
    }
}
