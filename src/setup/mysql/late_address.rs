//! Lets a server start although the address that set-up has added to `bind_address` is late or gone.
//!
//! MySQL and MariaDB exit if they cannot bind one of their addresses. A drop-in for the server's unit waits for the
//! network, and takes the address out of the option file for as long as the host lacks it. It runs no program of ours,
//! which root may not own, and which may be uninstalled.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::setup::host::files::{self, cannot};
use crate::setup::host::systemd::{self, UNITS, systemctl};
use crate::setup::host_refused;

const NAME: &str = "plimsoll-address.conf";
/// `$1` is the option file, `$2` the address, and `$3` the option that overrides ours.
const SCRIPT: &str = "if grep -q \"# without $2\" \"$1\"; then sed -i \"/# without $2/d\" \"$1\"; fi; \
    found=$(ip -o address show to \"$2\" -tentative) && test -z \"$found\" && \
    echo \"$3 # without $2, which this host lacked at startup\" >> \"$1\"; true";

/// An address that set-up adds to the server's.
#[derive(Debug, Clone)]
pub(crate) struct AddedAddress {
    pub address: IpAddr,
    /// The option with which the server listens as before.
    pub without: String,
}

pub(crate) struct DropIn {
    pub path: PathBuf,
    text: String,
}

impl DropIn {
    /// For the server of this systemd unit.
    pub fn new(unit: &str, option_file: &Path, added: &AddedAddress) -> DropIn {
        let arguments = [
            SCRIPT,
            "sh",
            &option_file.to_string_lossy(),
            &added.address.to_string(),
            &added.without,
        ];
        DropIn {
            path: Path::new(UNITS).join(format!("{unit}.d")).join(NAME),
            text: format!(
                "# Written by plimsoll init or join. The server cannot start with an address that its host lacks.\n\
                 [Unit]\nWants=network-online.target\nAfter=network-online.target\n\
                 [Service]\nExecStartPre=-+/bin/sh -c {}\n",
                arguments.map(argument).join(" ")
            ),
        }
    }

    pub fn write(&self) -> anyhow::Result<()> {
        let directory = self.path.parent().unwrap_or(&self.path);
        fs::create_dir_all(directory).with_context(|| cannot("create", directory))?;
        files::replace(&self.path, &self.text, 0o644, None)?;
        let failed = host_refused("`systemctl daemon-reload` has failed");
        anyhow::ensure!(systemctl(&["daemon-reload"]), failed);
        Ok(())
    }
}

/// Deletes the drop-in that belongs to this option file, if there is one.
pub(crate) fn remove(option_file: &Path) -> anyhow::Result<()> {
    let named = argument(&option_file.to_string_lossy());
    for directory in fs::read_dir(UNITS).into_iter().flatten().flatten().map(|one| one.path()) {
        let path = directory.join(NAME);
        if fs::read_to_string(&path).is_ok_and(|text| text.contains(&named)) {
            fs::remove_file(&path).with_context(|| cannot("delete", &path))?;
            // It stays if it has the operator's files.
            drop(fs::remove_dir(directory));
            if systemd::is_running() {
                systemctl(&["daemon-reload"]);
            }
        }
    }
    Ok(())
}

/// One word of a unit's command line.
fn argument(text: &str) -> String {
    systemd::quoted(text).replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn an_address_is_left_out_only_while_the_host_lacks_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a \"b\" $c.cnf");
        for (address, is_missing) in
            [("127.0.0.1", false), ("192.0.2.77", true), ("2001:db8::7", true)]
        {
            let written = format!("[mysqld]\nbind_address=127.0.0.2,{address}\n");
            let earlier = format!("bind_address=127.0.0.2 # without {address}\n");
            fs::write(&file, written.clone() + &earlier).unwrap();
            for _ in 0..2 {
                let mut shell = Command::new("/bin/sh");
                shell
                    .args(["-c", SCRIPT, "sh"])
                    .arg(&file)
                    .args([address, "bind_address=127.0.0.2"]);
                assert!(shell.status().unwrap().success());
                let text = fs::read_to_string(&file).unwrap();
                let added: Vec<&str> = text.strip_prefix(&written).unwrap().lines().collect();
                assert_eq!(added.len(), usize::from(is_missing), "{text}");
                assert!(
                    added.iter().all(|line| line.starts_with("bind_address=127.0.0.2 #")),
                    "{text}"
                );
            }
        }
    }
}
