//! Converts legacy character sets to Unicode exactly as the servers do, or not at all.
//!
//! encoding_rs implements the web's variants of these encodings, which assign more codes than the servers
//! and map a few differently. [`SETS`] lists the differences, which are the same for MySQL and MariaDB.
//! `charset_tables` has the characters and character sets that it lacks.
//! tests/servers/changes/charsets.rs compares every code with `CONVERT(... USING utf8mb4)`.

use encoding_rs::Encoding;

use super::charset_tables::{self, Lookup};

/// A code is a character's bytes, read as a big-endian number.
struct Legacy {
    /// The servers' name.
    name: &'static str,
    encoding: &'static Encoding,
    /// Codes that the servers map to another character.
    replaced: &'static [(u32, char)],
    /// First and last code of ranges where encoding_rs has characters that the servers do not.
    refused: &'static [(u32, u32)],
}

#[rustfmt::skip]
static SETS: &[Legacy] = &[
    Legacy {
        name: "big5",
        encoding: encoding_rs::BIG5,
        replaced: &[
            (0xa145, '\u{2022}'), (0xa14e, '\u{ff64}'), (0xa1c2, '\u{203e}'),
            (0xa1e3, '\u{223c}'), (0xa1f2, '\u{2641}'), (0xa1f3, '\u{2609}'),
            (0xa241, '\u{ff0f}'), (0xa242, '\u{ff3c}'), (0xa244, '\u{a5}'), (0xa246, '\u{a2}'),
            (0xa247, '\u{a3}'),
        ],
        refused: &[
            (0x8740, 0xa0fe), (0xa15a, 0xa15a), (0xa1c3, 0xa1c3), (0xa1c5, 0xa1c5),
            (0xa1fe, 0xa240), (0xa2cc, 0xa2cc), (0xa2ce, 0xa2ce), (0xa3c0, 0xa3e1),
            (0xc6a1, 0xc8fe), (0xf9dd, 0xfefe),
        ],
    },
    Legacy {
        name: "cp1250",
        encoding: encoding_rs::WINDOWS_1250,
        replaced: &[],
        refused: &[(0x81, 0x81), (0x83, 0x83), (0x88, 0x88), (0x90, 0x90), (0x98, 0x98)],
    },
    Legacy {
        name: "cp1251",
        encoding: encoding_rs::WINDOWS_1251,
        replaced: &[],
        refused: &[(0x98, 0x98)],
    },
    Legacy {
        name: "cp1256",
        encoding: encoding_rs::WINDOWS_1256,
        replaced: &[],
        refused: &[
            (0x8a, 0x8a), (0x8f, 0x8f), (0x98, 0x98), (0x9a, 0x9a), (0x9f, 0x9f), (0xaa, 0xaa),
            (0xc0, 0xc0), (0xff, 0xff),
        ],
    },
    Legacy {
        name: "cp1257",
        encoding: encoding_rs::WINDOWS_1257,
        replaced: &[],
        refused: &[
            (0x81, 0x81), (0x83, 0x83), (0x88, 0x88), (0x8a, 0x8a), (0x8c, 0x8c), (0x90, 0x90),
            (0x98, 0x98), (0x9a, 0x9a), (0x9c, 0x9c), (0x9f, 0x9f),
        ],
    },
    Legacy {
        name: "cp866",
        encoding: encoding_rs::IBM866,
        replaced: &[(0xfc, '\u{207f}'), (0xfd, '\u{b2}')],
        refused: &[],
    },
    Legacy {
        name: "cp932",
        encoding: encoding_rs::SHIFT_JIS,
        replaced: &[],
        refused: &[(0x80, 0x80)],
    },
    Legacy {
        name: "eucjpms",
        encoding: encoding_rs::EUC_JP,
        replaced: &[(0x8fa2c3, '\u{ffe4}')],
        refused: &[],
    },
    Legacy {
        name: "euckr",
        encoding: encoding_rs::EUC_KR,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "gb18030",
        encoding: encoding_rs::GB18030,
        replaced: &[],
        refused: &[(0x80, 0x80)],
    },
    Legacy {
        name: "gb2312",
        encoding: encoding_rs::GBK,
        replaced: &[(0xa1a4, '\u{30fb}'), (0xa1aa, '\u{2015}')],
        refused: &[
            (0x80, 0x80), (0xa2a1, 0xa2aa), (0xa2e3, 0xa2e3), (0xa6d9, 0xa6f5), (0xa8bb, 0xa8c0),
        ],
    },
    Legacy {
        name: "gbk",
        encoding: encoding_rs::GBK,
        replaced: &[],
        refused: &[
            (0x80, 0x80), (0xa2e3, 0xa2e3), (0xa3a0, 0xa3a0), (0xa6d9, 0xa6df),
            (0xa6ec, 0xa6ed), (0xa6f3, 0xa6f3), (0xa8bc, 0xa8bc), (0xa8bf, 0xa8bf),
            (0xa989, 0xa995), (0xfe50, 0xfea0),
        ],
    },
    Legacy {
        name: "greek",
        encoding: encoding_rs::ISO_8859_7,
        replaced: &[(0xa1, '\u{2bd}'), (0xa2, '\u{2bc}')],
        refused: &[(0xa4, 0xa5), (0xaa, 0xaa)],
    },
    Legacy {
        name: "hebrew",
        encoding: encoding_rs::ISO_8859_8,
        replaced: &[(0xaf, '\u{203e}')],
        refused: &[],
    },
    Legacy {
        name: "koi8r",
        encoding: encoding_rs::KOI8_R,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "koi8u",
        encoding: encoding_rs::KOI8_U,
        replaced: &[(0x95, '\u{2022}'), (0xae, '\u{255d}'), (0xbe, '\u{256c}')],
        refused: &[],
    },
    Legacy {
        name: "latin2",
        encoding: encoding_rs::ISO_8859_2,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "latin5",
        encoding: encoding_rs::WINDOWS_1254,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "latin7",
        encoding: encoding_rs::ISO_8859_13,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "macroman",
        encoding: encoding_rs::MACINTOSH,
        replaced: &[],
        refused: &[],
    },
    Legacy {
        name: "sjis",
        encoding: encoding_rs::SHIFT_JIS,
        replaced: &[
            (0x815f, '\u{5c}'), (0x8160, '\u{301c}'), (0x8161, '\u{2016}'),
            (0x817c, '\u{2212}'), (0x8191, '\u{a2}'), (0x8192, '\u{a3}'), (0x81ca, '\u{ac}'),
        ],
        refused: &[(0x80, 0x80), (0x8740, 0x879c), (0xed40, 0xfc4b)],
    },
    Legacy {
        name: "tis620",
        encoding: encoding_rs::WINDOWS_874,
        replaced: &[],
        refused: &[(0xa0, 0xa0)],
    },
    Legacy {
        name: "ujis",
        encoding: encoding_rs::EUC_JP,
        replaced: &[
            (0xa1c0, '\u{5c}'), (0xa1c1, '\u{301c}'), (0xa1c2, '\u{2016}'),
            (0xa1dd, '\u{2212}'), (0xa1f1, '\u{a2}'), (0xa1f2, '\u{a3}'), (0xa2cc, '\u{ac}'),
            (0x8fa2b7, '\u{7e}'),
        ],
        refused: &[(0xada1, 0xadfc)],
    },
];

/// The text of `bytes` in the servers' character set `name`. `None` if that is not a legacy set, or if any
/// code is invalid or has no character.
pub fn decode_legacy(name: &str, bytes: &[u8]) -> Option<String> {
    let set = SETS.iter().find(|set| set.name == name);
    if set.is_none() && !charset_tables::covers(name) {
        return None;
    }
    let keeps_ascii = name != "swe7";
    let character = |bytes: &[u8]| {
        let code = bytes.iter().fold(0, |code, &byte| code << 8 | u32::from(byte));
        let ascii = char::from_u32(code).filter(char::is_ascii);
        if keeps_ascii && ascii.is_some() {
            return ascii;
        }
        match charset_tables::lookup(name, code) {
            Lookup::Character(character) => Some(character),
            Lookup::Unassigned => None,
            Lookup::NotListed => ascii.or_else(|| set?.character(code, bytes)),
        }
    };
    characters(name, bytes).map(character).collect()
}

/// Splits text in the character set `name` into the codes of its characters. The last may be cut short.
/// Character sets that are not legacy ones are split into bytes.
pub(super) fn characters<'a>(name: &str, mut bytes: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let multibyte = SETS.iter().find(|set| set.name == name && !set.encoding.is_single_byte());
    let multibyte = multibyte.map(|set| set.name);
    std::iter::from_fn(move || {
        let width = match (bytes, multibyte) {
            ([], _) => return None,
            (_, None) | ([..0x80, ..], _) | ([0xa1..=0xdf, ..], Some("sjis" | "cp932")) => 1,
            ([0x8f, ..], Some("ujis" | "eucjpms")) => 3,
            ([_, b'0'..=b'9', ..], Some("gb18030")) => 4,
            // No character has such a second byte: it may be the quote after an invalid code.
            ([_, ..0x40, ..], _) => 1,
            _ => 2,
        };
        let code;
        (code, bytes) = bytes.split_at(width.min(bytes.len()));
        Some(code)
    })
}

impl Legacy {
    fn character(&self, code: u32, bytes: &[u8]) -> Option<char> {
        if let Some((_, character)) = self.replaced.iter().find(|(one, _)| *one == code) {
            return Some(*character);
        }
        if self.refused.iter().any(|(first, last)| (*first..=*last).contains(&code)) {
            return None;
        }
        let text = self.encoding.decode_without_bom_handling_and_without_replacement(bytes)?;
        // Fails unless it is exactly one character.
        let character = text.parse().ok()?;
        // The web's GBK is a superset of both, with private-use characters in the gaps.
        let outside = match self.name {
            "gb2312" if bytes.iter().any(|&byte| byte < 0xa1) => true,
            "gb2312" | "gbk" => ('\u{e000}'..='\u{f8ff}').contains(&character),
            _ => false,
        };
        (!outside).then_some(character)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_of_different_widths_are_converted() {
        for (name, bytes, text) in [
            ("sjis", &b"a\x95\x5c\xb1\x81\x60"[..], "a表ｱ\u{301c}"),
            ("cp932", b"\x81\x60\x87\x40", "\u{ff5e}①"),
            ("ujis", b"\x8f\xb0\xa1\x8e\xb1\xa4\xa2", "丂ｱあ"),
            ("gbk", b"\xd6\xd0x\x81\x40", "中x丂"),
            ("cp1251", b"\xc4\xe0!", "Да!"),
            ("gb18030", b"\x81\x30\x81\x30\x90\x30\x81\x30", "\u{80}\u{10000}"),
            ("keybcs2", b"a\x80", "aČ"),
        ] {
            assert_eq!(decode_legacy(name, bytes).as_deref(), Some(text), "{name}");
        }
    }

    #[test]
    fn one_doubtful_character_leaves_the_value_unconverted() {
        for (name, bytes) in [
            ("sjis", &b"a\x95"[..]),
            ("sjis", b"a\x87\x40"),
            ("gb2312", b"\x81\x40"),
            ("gb18030", b"\x81\x30\x81"),
            ("big5", b"\x88\x62"),
            ("cp1251", b"a\x98"),
            ("swe7", b"\x80"),
            ("utf16", b"aa"),
        ] {
            assert_eq!(decode_legacy(name, bytes), None, "{name} {bytes:02x?}");
        }
    }
}
