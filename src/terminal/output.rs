//! Prints lines with control characters escaped, and without failing on a closed pipe.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::escape;

pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Prints a line of a command that changes the cluster. A closed pipe is ignored: `| head -1` must
/// not stop the change halfway and report success.
pub(crate) fn say(text: impl Display) -> io::Result<()> {
    say_lines(escape::line(text))
}

/// Like [`say`], for a message with line breaks of its own. The caller escapes any user data in it.
pub(crate) fn say_lines(text: impl Display) -> io::Result<()> {
    match writeln!(io::stdout(), "{}", escape::lines(text)) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Prints a line to standard error. Unlike `eprintln!`, it does not panic if that fails.
pub(crate) fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "{}", escape::line(text));
}

/// Waits for `work`, and says on standard error every ten seconds that it is still `doing` it.
pub(crate) async fn with_progress<T>(doing: &str, work: impl Future<Output = T>) -> T {
    let (began, mut work) = (Instant::now(), Box::pin(work));
    loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut work).await {
            Ok(done) => return done,
            Err(_) => note(format!("still {doing} ({} s)", began.elapsed().as_secs())),
        }
    }
}
