//! Reads text files as editors save them: with a byte order mark (BOM), or as UTF-16.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

pub(crate) const BOM: char = '\u{feff}';
/// Far more than any configuration, secret or CA bundle; stops at a wrong path such as /dev/urandom.
const BYTES_MAX: u64 = 16 << 20;

/// The file's text. A UTF-8 BOM is kept, because it may be part of a secret that is in use.
pub fn read(path: &Path) -> io::Result<String> {
    String::from_utf8(read_bytes(path)?)
        .map_err(|_| invalid("the file is not valid UTF-8; save it as UTF-8 text"))
}

/// The file's bytes; UTF-16 with a BOM is converted to UTF-8.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(invalid("the file is larger than 16 MiB"));
    }
    match Encoding::for_bom(&bytes) {
        Some((utf16, bom)) if utf16 != UTF_8 => utf16
            .decode_without_bom_handling_and_without_replacement(&bytes[bom..])
            .map(|text| text.into_owned().into_bytes())
            .ok_or_else(|| invalid("the file is not valid UTF-16; save it as UTF-8 text")),
        _ => Ok(bytes),
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
