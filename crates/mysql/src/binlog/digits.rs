//! Prints numbers and times into a buffer on the stack. `std::fmt` would take most of a row's time.

/// More than the longest DECIMAL.
const CAPACITY: usize = 96;

/// ASCII text of a bounded length.
pub struct Digits {
    bytes: [u8; CAPACITY],
    /// Beyond `CAPACITY` if the text did not fit.
    len: usize,
}

impl Default for Digits {
    #[inline]
    fn default() -> Digits {
        Digits { bytes: [0; CAPACITY], len: 0 }
    }
}

impl Digits {
    #[inline]
    pub fn push(&mut self, byte: u8) -> &mut Digits {
        if let Some(place) = self.bytes.get_mut(self.len) {
            *place = byte;
        }
        self.len += 1;
        self
    }

    /// With leading zeros up to `width` digits.
    #[inline]
    pub fn number(&mut self, mut value: u64, width: usize) -> &mut Digits {
        if width == 2 && value < 100 {
            return self.push(b'0' + (value / 10) as u8).push(b'0' + (value % 10) as u8);
        }
        let start = self.len;
        self.len += width.max(value.checked_ilog10().map_or(1, |log| log as usize + 1));
        for place in self.bytes.get_mut(start..self.len).unwrap_or_default().iter_mut().rev() {
            (*place, value) = (b'0' + (value % 10) as u8, value / 10);
        }
        self
    }

    /// `None` if the text was too long.
    #[inline]
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(self.bytes.get(..self.len)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_are_printed_as_by_the_standard_library(
            numbers in prop::collection::vec((prop_oneof![0..200_u64, any::<u64>()], 0..12_usize), 0..8),
        ) {
            let (mut digits, mut expected) = (Digits::default(), String::new());
            for (value, width) in numbers {
                digits.number(value, width).push(b':');
                expected += &format!("{value:0width$}:");
            }
            prop_assert_eq!(digits.text(), Some(&*expected).filter(|text| text.len() <= CAPACITY));
        }
    }
}
