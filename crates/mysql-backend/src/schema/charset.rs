//! What character sets can hold, and how names compare.

/// The lengths of the four TEXT and BLOB types, in bytes.
pub const BLOB_LENGTHS: [u64; 4] = [0xff, 0xffff, 0xff_ffff, 0xffff_ffff];

/// The name that the server shows.
pub fn canonical(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    if name == "utf8" { "utf8mb3".to_owned() } else { name }
}

/// `None` for the collations that fit several character sets.
pub fn of_collation(collation: &str) -> Option<String> {
    let name = canonical(collation.split('_').next()?);
    (name != "default" && !name.starts_with("uca")).then_some(name)
}

/// The bytes of the longest character.
pub fn width(charset: &str) -> u64 {
    match charset {
        "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" => 4,
        "utf8mb3" | "ujis" | "eucjpms" => 3,
        "ucs2" | "big5" | "sjis" | "cp932" | "euckr" | "gb2312" | "gbk" => 2,
        _ => 1,
    }
}

pub fn is_utf8(charset: &str) -> bool {
    matches!(charset, "utf8mb4" | "utf8mb3")
}

/// Whether ASCII text has its usual bytes.
pub fn extends_ascii(charset: &str) -> bool {
    !matches!(charset, "ucs2" | "utf16" | "utf16le" | "utf32" | "swe7" | "")
}

/// Whether `to` has every character of `from`.
pub fn is_superset(to: &str, from: &str) -> bool {
    match to {
        _ if from.is_empty() => false,
        _ if to == from => true,
        "utf8mb4" | "utf16" | "utf16le" | "utf32" => true,
        "utf8mb3" | "ucs2" => width(from) < 4,
        "latin1" => from == "ascii",
        _ => false,
    }
}

/// Whether a definition in this character set certainly keeps `text`. The servers keep parts of a definition in
/// utf8mb3, and U+FFFD stands for bytes that could not be converted.
pub fn holds(charset: &str, text: &str) -> bool {
    text.chars().all(|letter| match letter {
        '\0'..='\x7f' => charset != "swe7",
        '\u{a0}'..='\u{ff}' if charset == "latin1" => true,
        '\u{80}'..'\u{fffd}' => is_superset(charset, "utf8mb3"),
        _ => false,
    })
}

/// The length of the smallest TEXT or BLOB type that holds so many bytes.
pub fn blob_length(bytes: u64) -> u64 {
    BLOB_LENGTHS.into_iter().find(|&length| bytes <= length).unwrap_or(BLOB_LENGTHS[3])
}

/// Names of columns, indexes and constraints ignore case.
pub fn same(a: &str, b: &str) -> bool {
    if a.is_ascii() && b.is_ascii() {
        a.eq_ignore_ascii_case(b)
    } else {
        a.to_lowercase() == b.to_lowercase()
    }
}
