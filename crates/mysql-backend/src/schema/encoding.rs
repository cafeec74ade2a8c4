//! Converts text to a character set as the servers do.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use plimsoll_mysql::changes::Label;

use super::charset;

pub struct Encoding<'a> {
    charset: &'a str,
    /// For a legacy character set, and only if some text is not ASCII.
    table: OnceCell<BTreeMap<char, Vec<Vec<u8>>>>,
}

impl<'a> Encoding<'a> {
    pub fn new(charset: &'a str) -> Encoding<'a> {
        Encoding { charset, table: OnceCell::new() }
    }

    /// `None` if a character has no code, or several.
    pub fn bytes(&self, text: &str) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        for letter in text.chars() {
            let [code] = <[Vec<u8>; 1]>::try_from(self.codes(letter)).ok()?;
            bytes.extend(code);
        }
        Some(bytes)
    }

    /// What is left of `text` in it. `None` if that is not certain.
    pub fn keep(&self, text: &str, mariadb: bool) -> Option<String> {
        // MariaDB's `utf8` can mean utf8mb4.
        let replaces = !(self.charset.is_empty() || self.charset == "utf8mb3" && mariadb);
        let kept = |letter| match self.charset == "gb18030" || !self.codes(letter).is_empty() {
            true => Some(letter),
            // The only character that is stored as another one.
            false if self.charset == "cp932" && letter == '\u{6661}' => None,
            false => replaces.then_some('?'),
        };
        text.chars().map(kept).collect()
    }

    fn codes(&self, letter: char) -> Vec<Vec<u8>> {
        let mut buffer = [0; 2];
        let units = letter.encode_utf16(&mut buffer).iter();
        vec![match self.charset {
            "utf8mb3" | "ucs2" if letter.len_utf16() > 1 => return Vec::new(),
            "utf8mb4" | "utf8mb3" | "binary" => letter.to_string().into_bytes(),
            "utf16" | "ucs2" => units.flat_map(|unit| unit.to_be_bytes()).collect(),
            "utf16le" => units.flat_map(|unit| unit.to_le_bytes()).collect(),
            "utf32" => u32::from(letter).to_be_bytes().to_vec(),
            // Beyond the basic plane, its codes count up from 90 30 81 30.
            "gb18030" if let Some(at) = u32::from(letter).checked_sub(0x1_0000) => {
                let places = [
                    0x90 + at / 12_600,
                    0x30 + at / 1260 % 10,
                    0x81 + at / 10 % 126,
                    0x30 + at % 10,
                ];
                places.map(|place| place.to_le_bytes()[0]).to_vec()
            }
            name if letter.is_ascii() && name != "swe7" => letter.to_string().into_bytes(),
            name => {
                let table = self.table.get_or_init(|| table(name));
                return table.get(&letter).cloned().unwrap_or_default();
            }
        }]
    }
}

/// The codes of each character, without those of four bytes.
fn table(name: &str) -> BTreeMap<char, Vec<Vec<u8>>> {
    let mut codes: Vec<Vec<u8>> = (0..=u8::MAX).map(|byte| vec![byte]).collect();
    for first in (0x81..=0xfe).filter(|_| charset::width(name) > 1) {
        codes.extend((0x40..=0xfe).map(|second| vec![first, second]));
        if charset::width(name) == 3 {
            codes.extend((0xa1..=0xfe).map(|second| vec![0x8f, first, second]));
        }
    }
    let mut table: BTreeMap<char, Vec<Vec<u8>>> = BTreeMap::new();
    for code in codes {
        // This fails unless it is exactly one character.
        let letter = Label::of(name, &code).text().and_then(|text| text.parse::<char>().ok());
        if let Some(letter) = letter {
            table.entry(letter).or_default().push(code);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gb18030_has_a_code_for_each_character_beyond_the_basic_plane() {
        let encoding = Encoding::new("gb18030");
        for text in ('\u{10000}'..=char::MAX).step_by(97).chain([char::MAX]).map(String::from) {
            let bytes = encoding.bytes(&text).unwrap();
            assert_eq!(Label::of("gb18030", &bytes), Label::Text(text));
        }
    }
}
