//! Whether a server starts read-only.
//!
//! A replica and a protected source must, or they would take writes that the quorum never sees. A source in
//! observe mode must not, because it would depend on its agent after a restart.

use std::path::Path;

use plimsoll_coordinator::Status;
use plimsoll_node::config::ConfigFile;

use super::option_file;
use crate::cluster::causes;
use crate::terminal::output::note;

pub(crate) const LINES: [&str; 2] = ["read_only=ON", "event_scheduler=OFF"];

/// Sets it in the option file that `init` or `join` wrote. The agent of a read-only source makes it
/// writable, and starts its event scheduler if that ran before.
pub(crate) fn set_read_only(option_file: &Path, read_only: bool) -> anyhow::Result<()> {
    let lines = LINES.map(str::to_owned);
    match read_only {
        true => option_file::edit(option_file, &lines, &[]),
        false => option_file::edit(option_file, &[], &lines),
    }
}

/// Makes this host's server start as its role and the mode require. Returns whether that was done for the source.
pub(crate) fn follow(file: Option<&ConfigFile>, status: &Status, protected: bool) -> bool {
    let Some((file, Ok(agent))) = file.map(|file| (file, file.agent(&[]))) else { return false };
    let is_source = agent.name.as_str() == status.source;
    agent.cluster.name == status.name
        && set_on_this_host(file, protected || !is_source)
        && is_source
}

/// Does nothing unless `init` or `join` set the host up. A failure is only printed: the mode has changed regardless.
pub(crate) fn set_on_this_host(file: &ConfigFile, read_only: bool) -> bool {
    let Ok(Some(option_file)) = file.option_file() else { return false };
    let warn = |error: &anyhow::Error| {
        note(format!("warning: read_only at startup is unchanged: {}", causes(error.as_ref())));
    };
    set_read_only(&option_file, read_only).inspect_err(warn).is_ok()
}
