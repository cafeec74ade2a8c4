//! Memory maps of sealed segments. One of the two modules with `unsafe`.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;

use bytes::Bytes;
use memmap2::{Advice, Mmap, MmapOptions};

/// Maps the first `length` bytes of a sealed segment, which must be at least that long. The result, and every
/// slice of it, keeps the map alive.
pub(super) fn map(file: &File, length: usize) -> io::Result<Bytes> {
    // SAFETY: the mapped bytes must neither change nor disappear while the map lives. A sealed segment's file
    // is never written again or shortened: truncation, repair and recompression write a new file and rename
    // it over this one (`truncate.rs`, `repair.rs`, `recompress.rs`), and deletion only unlinks it, so the
    // map keeps the old file. The caller has checked that the map ends within the file. That leaves another
    // program writing into our directory, against which no reader of files is safe.
    let map: Mmap = unsafe { MmapOptions::new().len(length).map(file) }?;
    // A hint only: without it reading is slower, not wrong.
    let _ = map.advise(Advice::Sequential);
    Ok(Bytes::from_owner(map))
}
