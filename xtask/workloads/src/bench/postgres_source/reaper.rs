//! Reaps the servers that Patroni has detached. PostgreSQL does not start while its killed predecessor is a zombie,
//! and a container's init may take seconds to reap it, which would count against Patroni.

use std::io::Error;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_millis(5);

/// While it exists, this process inherits orphans and reaps every child, so no exit status is available.
pub struct Reaper(JoinHandle<()>);

impl Reaper {
    pub fn start() -> Result<Reaper> {
        inherit_orphans(true).context("become a subreaper")?;
        Ok(Reaper(tokio::spawn(async {
            loop {
                while reap_one() {}
                tokio::time::sleep(INTERVAL).await;
            }
        })))
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        self.0.abort();
        drop(inherit_orphans(false));
    }
}

#[allow(unsafe_code)]
fn inherit_orphans(on: bool) -> Result<(), Error> {
    // SAFETY: prctl with these arguments takes plain numbers only.
    match unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, libc::c_ulong::from(on)) } {
        0 => Ok(()),
        _ => Err(Error::last_os_error()),
    }
}

#[allow(unsafe_code)]
fn reap_one() -> bool {
    // SAFETY: waitpid accepts a null pointer for the status.
    unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) > 0 }
}
