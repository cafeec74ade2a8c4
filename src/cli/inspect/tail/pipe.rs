//! A line counts as delivered only when it has left the pipe: what a reader leaves there is lost with it.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::{Errno, ioctl_fionread};
use rustix::net::sockopt::socket_error;

/// No event tells that a pipe has become empty.
const PAUSE_MIN: Duration = Duration::from_micros(50);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Node.js gives a child process a socket in place of a pipe.
#[allow(unsafe_code)]
fn has_unread(out: BorrowedFd<'_>) -> io::Result<bool> {
    match FileType::from_raw_mode(fstat(out)?.st_mode) {
        FileType::Fifo => Ok(ioctl_fionread(out)? > 0),
        FileType::Socket => {
            let mut queued: libc::c_int = 0;
            // SAFETY: the call writes one int. It leaves 0 if the socket cannot tell.
            unsafe { libc::ioctl(out.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
            // A reader that ends sets this error, and then its queue is discarded.
            socket_error(out)?.map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(queued > 0)
        }
        _ => Ok(false),
    }
}

/// Whether the reader is gone, or goes in that time.
pub(super) fn closes_within(out: impl AsFd, time: Duration) -> io::Result<bool> {
    let timeout = Timespec::try_from(time).map_err(io::Error::other)?;
    match poll(&mut [PollFd::new(&out, PollFlags::empty())], Some(&timeout)) {
        Err(Errno::INTR) => Ok(false),
        events => Ok(events? > 0),
    }
}

/// Returns when the reader has taken all that was written to `out`, or at once if that is a file or a terminal.
pub(super) fn wait_until_read(out: impl AsFd) -> io::Result<()> {
    let (mut pause, mut is_closed) = (PAUSE_MIN, false);
    while has_unread(out.as_fd())? {
        if is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        is_closed = closes_within(&out, pause)?;
        pause = PAUSE_MAX.min(pause * 2);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn only_what_a_reader_has_taken_is_delivered() {
        fn check(
            mut reader: impl Read + Send + 'static,
            mut writer: impl Write + AsFd,
            taken: usize,
        ) {
            writer.write_all(b"a\nb\n").unwrap();
            let reading = std::thread::spawn(move || reader.read_exact(&mut vec![0; taken]));
            assert_eq!(wait_until_read(&writer).is_ok(), taken == 4, "{taken}");
            reading.join().unwrap().unwrap();
        }
        for taken in 0..=4 {
            let (reader, writer) = io::pipe().unwrap();
            check(reader, writer, taken);
            let (reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
            check(reader, writer, taken);
        }
    }
}
