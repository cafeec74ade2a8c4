//! Standard output as a destination of lines.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, OFlags, fcntl_getfl, fdatasync, fstat};
use rustix::io::Errno;
use rustix::pipe::fcntl_setpipe_size;

const BUFFER_BYTES: usize = 128 << 10;
/// With the default of 64 KiB, a pipe's writer and reader take turns instead of running together.
const PIPE_BYTES: usize = 1 << 20;
/// How the lines of `tail` begin.
const OWN_LINES: [&[u8]; 5] = [
    b"{\"token\":\"",
    b"{\"cluster\":",
    b"{\"from\":\"timestamp:",
    b"{\"op\":\"resolved\"",
    super::message_lines::START,
];

pub(super) fn kind() -> io::Result<FileType> {
    Ok(FileType::from_raw_mode(fstat(io::stdout())?.st_mode))
}

/// Unlike [`io::stdout`], it does not write at each line's end.
pub(super) fn buffered() -> io::Result<BufWriter<File>> {
    // It may be no pipe, or the user's pipes may be at their limit.
    let _ = fcntl_setpipe_size(io::stdout(), PIPE_BYTES);
    Ok(BufWriter::with_capacity(BUFFER_BYTES, io::stdout().as_fd().try_clone_to_owned()?.into()))
}

/// As [`buffered`], for JSON lines. If an earlier run has left half a line in the file, that is removed: its position
/// was not stored, so it comes again.
pub(super) fn for_lines() -> io::Result<BufWriter<File>> {
    let mut out = buffered()?;
    let length = out.get_ref().metadata()?.len();
    if kind()? != FileType::RegularFile
        || length == 0
        || !fcntl_getfl(io::stdout())?.contains(OFlags::APPEND)
    {
        return Ok(out);
    }
    // The shell has opened it only for writing, perhaps as another user.
    let Ok(file) = File::open("/proc/self/fd/1") else { return Ok(out) };
    let start = last_line_start(&file, length)?;
    let mut begins = vec![0; (length - start).min(32) as usize];
    file.read_exact_at(&mut begins, start)?;
    match OWN_LINES.iter().any(|own| own.starts_with(&begins) || begins.starts_with(own)) {
        true => out.get_ref().set_len(start)?,
        false => out.write_all(b"\n")?,
    }
    Ok(out)
}

/// The offset after the last line break.
fn last_line_start(file: &File, mut end: u64) -> io::Result<u64> {
    let mut block = vec![0; BUFFER_BYTES];
    while end > 0 {
        let block = &mut block[..end.min(BUFFER_BYTES as u64) as usize];
        end -= block.len() as u64;
        file.read_exact_at(block, end)?;
        if let Some(at) = memchr::memrchr(b'\n', block) {
            return Ok(end + at as u64 + 1);
        }
    }
    Ok(0)
}

/// Makes what was written durable, if it is a file.
pub(super) fn sync() -> io::Result<()> {
    if kind()? == FileType::RegularFile {
        fdatasync(io::stdout())?;
    }
    Ok(())
}

/// Fails if the reader has closed it.
pub(super) fn check_open() -> io::Result<()> {
    match poll(&mut [PollFd::new(&io::stdout(), PollFlags::empty())], Some(&Timespec::default())) {
        Err(Errno::INTR) | Ok(0) => Ok(()),
        Ok(_) => Err(io::ErrorKind::BrokenPipe.into()),
        Err(error) => Err(error.into()),
    }
}
