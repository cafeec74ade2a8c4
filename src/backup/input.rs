//! Turns a file as people store it into plain bytes: decompressed, without a BOM, and not in UTF-16.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use super::invalid;

const BUFFER: usize = 256 << 10;
/// Formats that need another program first, by their first bytes.
const UNSUPPORTED: [(&[u8], &str); 5] = [
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"PK\x03\x04", "zip"),
    (b"XBSTCK01", "xbstream"),
];

type Input<'a> = Box<dyn BufRead + 'a>;

pub(super) fn decode<'a>(file: impl Read + 'a) -> io::Result<Input<'a>> {
    let (head, file) = peek(file)?;
    let plain: Box<dyn Read + 'a> = match head[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        // pzstd starts with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(zstd::Decoder::with_buffer(file)?)
        }
        _ => Box::new(file),
    };
    let (head, mut plain) = peek(plain)?;
    if let Some((_, format)) = UNSUPPORTED.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Err(invalid(format!("it is in the {format} format: unpack it first")));
    }
    let unit: fn([u8; 2]) -> u16 = match head[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        [0xef, 0xbb, 0xbf, ..] => return plain.read_exact(&mut [0; 3]).map(|()| plain),
        _ => return Ok(plain),
    };
    plain.read_exact(&mut [0; 2])?;
    Ok(Box::new(BufReader::with_capacity(BUFFER, Utf16 { input: plain, unit })))
}

/// The first bytes, and the whole input. A pipe cannot seek.
fn peek<'a>(mut input: impl Read + 'a) -> io::Result<(Vec<u8>, Input<'a>)> {
    let mut head = Vec::new();
    input.by_ref().take(8).read_to_end(&mut head)?;
    let whole = Cursor::new(head.clone()).chain(input);
    Ok((head, Box::new(BufReader::with_capacity(BUFFER, whole))))
}

/// Gives one byte per code unit, and `?` for all but ASCII: positions and SQL punctuation need no more.
struct Utf16<'a> {
    input: Input<'a>,
    unit: fn([u8; 2]) -> u16,
}

impl Read for Utf16<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut wide = Vec::with_capacity(out.len() * 2);
        self.input.by_ref().take(out.len() as u64 * 2).read_to_end(&mut wide)?;
        let (units, _) = wide.as_chunks::<2>();
        for (byte, unit) in out.iter_mut().zip(units) {
            *byte = u8::try_from((self.unit)(*unit)).ok().filter(u8::is_ascii).unwrap_or(b'?');
        }
        Ok(units.len())
    }
}
