//! The process ID in `postmaster.pid`.
//!
//! PostgreSQL does not start while any process or thread of its user has that ID. After a power cut the file
//! remains, IDs count from 1 again, and Plimsoll starts just before the server, as the same user.

use std::path::Path;

use plimsoll_node::explain::{Code, Coded};
use rustix::process::{Pid, getpid};
use rustix::thread::gettid;

/// The server has started long before a host has used so many more IDs.
const AHEAD_MAX: i32 = 4096;

pub(super) fn read(data_directory: &Path) -> Option<Pid> {
    let text = std::fs::read_to_string(data_directory.join("postmaster.pid")).ok()?;
    Pid::from_raw(text.lines().next()?.parse::<i32>().ok().filter(|pid| *pid > 0)?)
}

/// Keeps this process, its threads and its children off that ID, by using up the IDs until it. Editing the file would
/// race with the server's start.
///
/// # Errors
/// This process has the ID, and must exit.
pub fn avoid_id(data_directory: &Path) -> Result<(), Coded> {
    let Some(id) = read(data_directory).map(Pid::as_raw_pid) else { return Ok(()) };
    if id == getpid().as_raw_pid() {
        let text = format!(
            "this process has the ID {id} from postmaster.pid in {}, which would keep PostgreSQL from starting: start \
             Plimsoll again, unless its service does",
            data_directory.display()
        );
        return Err(Coded::new(Code::SETUP_HOST, text));
    }
    while next_id().is_some_and(|next| (1..=AHEAD_MAX).contains(&(id - next))) {}
    Ok(())
}

fn next_id() -> Option<i32> {
    Some(std::thread::Builder::new().spawn(gettid).ok()?.join().ok()?.as_raw_pid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_later_thread_gets_the_id() {
        let directory = tempfile::tempdir().unwrap();
        let first = next_id().unwrap();
        let id = first + 1000;
        std::fs::write(directory.path().join("postmaster.pid"), format!("{id}\n/data\n")).unwrap();
        avoid_id(directory.path()).unwrap();
        // IDs may have wrapped around.
        let next = next_id().unwrap();
        assert!(!(first..=id).contains(&next), "{next} comes before {id}");
    }
}
