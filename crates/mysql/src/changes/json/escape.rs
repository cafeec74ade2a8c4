//! Escapes the text of a JSON string, as MySQL and `serde_json` both do.
//!
//! `serde_json` takes four times as long for a document, which has a quote every few bytes.

/// What each byte is written as, and the length of that.
static WRITTEN: [([u8; 6], u8); 256] = {
    let (mut all, mut byte) = ([([0; 6], 0); 256], 0);
    while byte < all.len() {
        all[byte] = written(byte as u8);
        byte += 1;
    }
    all
};

const fn written(byte: u8) -> ([u8; 6], u8) {
    let letter = match byte {
        0x08 => b'b',
        0x0c => b'f',
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        b'"' | b'\\' => byte,
        ..b' ' => {
            let low = b"0123456789abcdef"[byte as usize & 15];
            return ([b'\\', b'u', b'0', b'0', b'0' + (byte >> 4), low], 6);
        }
        _ => return ([byte, 0, 0, 0, 0, 0], 1),
    };
    ([b'\\', letter, 0, 0, 0, 0], 2)
}

/// Appends `text` without quotes around it. It need not be UTF-8.
pub fn escape(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(word) = text.first_chunk() {
        let plain = plain_bytes(*word);
        append(word, plain, out);
        if plain == word.len() {
            text = &text[word.len()..];
        } else {
            escape_byte(word[plain], out);
            text = &text[plain + 1..];
        }
    }
    text.iter().for_each(|byte| escape_byte(*byte, out));
}

#[inline]
pub(super) fn escape_byte(byte: u8, out: &mut Vec<u8>) {
    let (bytes, length) = &WRITTEN[usize::from(byte)];
    append(bytes, usize::from(*length), out);
}

/// A copy of a fixed size needs no call.
#[inline]
fn append<const N: usize>(bytes: &[u8; N], length: usize, out: &mut Vec<u8>) {
    let end = out.len() + length;
    out.extend_from_slice(bytes);
    out.truncate(end);
}

/// The number of bytes before the first that needs an escape.
#[inline]
fn plain_bytes(word: [u8; 8]) -> usize {
    let (word, each) = (u64::from_le_bytes(word), |byte| u64::from_le_bytes([byte; 8]));
    // Sets the high bit of the first byte below `limit`, and perhaps of later ones.
    let below = |word: u64, limit| word.wrapping_sub(each(limit)) & !word;
    let found = below(word, b' ') | below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1);
    (found & each(0x80)).trailing_zeros() as usize / 8
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn text_is_escaped_as_by_serde_json(text in r#"([\x00-\x7f]|["\\]|\PC|[ -~]{0,20}){0,30}"#) {
            let mut out = b"\"".to_vec();
            escape(text.as_bytes(), &mut out);
            out.push(b'"');
            prop_assert_eq!(out, serde_json::to_vec(&text).unwrap());
        }
    }
}
