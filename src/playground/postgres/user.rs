//! The user that PostgreSQL's programs, and agents that start them, run as. PostgreSQL refuses root, so root runs them as `nobody`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::thread::{CapabilitySet, capabilities};

/// The user and group ID of `nobody`.
const NOBODY: u32 = 65534;

/// The command that runs `program`, as the same process.
///
/// Root's servers cache and playground are often in directories that only root may enter, so the program keeps
/// the capability to enter them. Its data directory is inside such a directory too, out of reach of other
/// processes of `nobody`.
pub fn command(program: &Path) -> Command {
    if !is_root() {
        return Command::new(program);
    }
    // Containers usually lack the narrower one.
    let has_narrower = capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(CapabilitySet::DAC_READ_SEARCH));
    let capability = if has_narrower { "dac_read_search" } else { "dac_override" };
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
    command.args([format!("--inh-caps=+{capability}"), format!("--ambient-caps=+{capability}")]);
    // Without the secure bit, access(2) would ignore the capability.
    command.args(["--clear-groups", "--securebits=+no_setuid_fixup", "--pdeathsig=keep", "--"]);
    command.arg(program);
    command
}

/// Makes that user the owner of `path`.
pub fn give(path: &Path) -> Result<()> {
    if !is_root() {
        return Ok(());
    }
    std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).with_context(|| {
        format!("cannot give {} to nobody; run the playground as a normal user", path.display())
    })
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
