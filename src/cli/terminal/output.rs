//! Prints lines without failing on a closed pipe.

use std::fmt::Display;
use std::io::{self, Write};

/// Prints a line of a command that changes the cluster. A closed pipe is ignored: `| head -1` must
/// not stop the change halfway and report success.
pub(crate) fn say(text: impl Display) -> io::Result<()> {
    match writeln!(io::stdout(), "{text}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if that fails.
pub(crate) fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}
