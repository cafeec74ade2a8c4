//! Whole numbers and DECIMAL, as digits.

use super::{ColumnType, Digits, decimal_len};

/// Little-endian, of up to 8 bytes, with its sign.
pub fn signed(bytes: &[u8]) -> Option<i64> {
    let unused = 64_u32.checked_sub(8 * u32::try_from(bytes.len()).ok()?)?;
    // Shifting left and back extends the sign bit.
    Some(((unsigned(bytes)? << (unused % 64)) as i64) >> (unused % 64))
}

/// Little-endian, of up to 8 bytes.
#[inline]
pub fn unsigned(bytes: &[u8]) -> Option<u64> {
    (bytes.len() <= 8).then(|| bytes.iter().rfold(0, |sum, &byte| sum << 8 | u64::from(byte)))
}

/// Big-endian, of up to 8 bytes.
#[inline]
pub fn big_endian(bytes: &[u8]) -> Option<u64> {
    (bytes.len() <= 8).then(|| bytes.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte)))
}

/// Nine digits in four bytes, what is left over at either end in fewer.
const GROUP: usize = 9;
const BYTES: [usize; GROUP + 1] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

/// The digits of a DECIMAL as the server prints them. `None` if the bytes are malformed. The low byte of the type's
/// meta is the precision, and the high byte the scale.
pub fn decimal<T: for<'a> From<&'a str>>(kind: ColumnType, bytes: &[u8]) -> Option<T> {
    let (precision, scale) = (usize::from(kind.meta & 0xff), usize::from(kind.meta >> 8));
    if decimal_len(kind.meta)? != bytes.len() {
        return None;
    }
    let positive = bytes.first()? & 0x80 != 0;
    // The sign bit is inverted, and so are all bits of a negative number.
    let mask = if positive { 0 } else { 0xff };
    let mut plain =
        bytes.iter().zip(0..).map(|(byte, at)| byte ^ mask ^ if at == 0 { 0x80 } else { 0 });
    let mut group = |count: usize| {
        let value =
            plain.by_ref().take(BYTES[count]).fold(0, |sum, byte| sum << 8 | u64::from(byte));
        Some(value).filter(|value| *value < 10_u64.pow(count as u32))
    };
    let (whole, mut digits, mut has_digit) = (precision - scale, Digits::default(), false);
    if !positive {
        digits.push(b'-');
    }
    for count in std::iter::once(whole % GROUP).chain(std::iter::repeat_n(GROUP, whole / GROUP)) {
        let value = group(count)?;
        if has_digit || value > 0 {
            digits.number(value, if has_digit { count } else { 0 });
            has_digit = true;
        }
    }
    if !has_digit {
        digits.push(b'0');
    }
    if scale > 0 {
        digits.push(b'.');
    }
    for count in std::iter::repeat_n(GROUP, scale / GROUP).chain([scale % GROUP]) {
        if count > 0 {
            digits.number(group(count)?, count);
        }
    }
    digits.text().map(T::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_as_the_manual_has_them() {
        let decimal = decimal::<String>;
        let kind = ColumnType { code: 246, meta: 14 | 4 << 8 };
        let bytes = [0x81, 0x0d, 0xfb, 0x38, 0xd2, 0x04, 0xd2];
        assert_eq!(decimal(kind, &bytes).as_deref(), Some("1234567890.1234"));
        let negative = bytes.map(|byte| !byte);
        assert_eq!(decimal(kind, &negative).as_deref(), Some("-1234567890.1234"));
        let tenth = ColumnType { code: 246, meta: 1 | 1 << 8 };
        assert_eq!(decimal(tenth, &[0x89]).as_deref(), Some("0.9"));
        assert_eq!(decimal(tenth, &[0x76]).as_deref(), Some("-0.9"));
        assert_eq!(decimal(tenth, &[0xff]), None, "no digit");
        assert_eq!(decimal(kind, &bytes[..6]), None);
    }

    #[test]
    fn signs_of_all_widths() {
        assert_eq!(signed(&[0xfe, 0xff, 0xff]), Some(-2), "a negative MEDIUMINT");
        assert_eq!(signed(&[0x80]), Some(-128));
        assert_eq!(signed(&[0xff; 8]), Some(-1));
        assert_eq!(signed(&[]), Some(0));
        assert_eq!(signed(&[0; 9]), None);
        assert_eq!(big_endian(&[1, 0]), Some(256));
    }
}
