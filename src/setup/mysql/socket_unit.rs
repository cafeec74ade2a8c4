//! Turns MariaDB's socket activation off, which Debian's package enables.
//!
//! With it, the agent's next connection starts a server that the operator has stopped, the port of a dead server still
//! accepts connections, and the server does not open the agent's spare port.

use std::path::{Path, PathBuf};

use crate::setup::host::files;
use crate::setup::host::systemd::systemctl;
use crate::setup::host_refused;

const UNIT: &str = "mariadb.socket";
/// Beside the configuration, for `plimsoll leave`.
pub(crate) const MARKER: &str = "disabled-mariadb.socket";
pub(crate) const COMMAND: &str = "systemctl disable --now mariadb.socket";

/// Whether that unit would start the server of the unit `server`.
pub(crate) fn is_enabled(server: &str) -> bool {
    server == "mariadb.service"
        && (systemctl(&["is-enabled", UNIT]) || systemctl(&["is-active", UNIT]))
}

/// A running server keeps the sockets that it has.
pub(crate) fn disable(config: &Path) -> anyhow::Result<()> {
    files::replace(&marker(config), "", 0o640, None)?;
    let failed = host_refused(format!(
        "`{COMMAND}` has failed; run it as root, and then this command again"
    ));
    anyhow::ensure!(systemctl(&["disable", "--now", UNIT]), failed);
    Ok(())
}

/// From the next boot on, if set-up has disabled it.
pub(crate) fn restore(config: &Path) {
    if marker(config).exists() {
        systemctl(&["enable", UNIT]);
    }
}

fn marker(config: &Path) -> PathBuf {
    config.with_file_name(MARKER)
}
