//! Whether a server starts read-only.
//!
//! A replica and a protected source must, or they would take writes that the quorum never sees. A source in
//! observe mode must not, because it would depend on its agent after a restart.

use std::path::Path;

use super::option_file;
use crate::cli::output::note;
use crate::cluster::causes;
use crate::config::ConfigFile;
use crate::coordinator::Status;

/// Sets it in the option file that `init` or `join` wrote. The agent of a read-only source makes it
/// writable, and starts its event scheduler if that ran before.
pub(super) fn set_read_only(option_file: &Path, read_only: bool) -> anyhow::Result<()> {
    let lines = ["read_only=ON", "event_scheduler=OFF"].map(str::to_owned);
    match read_only {
        true => option_file::edit(option_file, &lines, &[]),
        false => option_file::edit(option_file, &[], &lines),
    }
}

/// Makes this host's server start as its role and the mode require, if `init` or `join` set it up.
/// Returns whether that was done for the source. A failure is printed: the mode has changed regardless.
pub(in crate::cli) fn follow(file: Option<&ConfigFile>, status: &Status, protected: bool) -> bool {
    let local = file.and_then(|file| Some((file.agent(&[]).ok()?, file.option_file().ok()??)));
    let Some((agent, option_file)) = local.filter(|(agent, _)| agent.cluster.name == status.name)
    else {
        return false;
    };
    let is_source = agent.name.as_str() == status.source;
    let done = set_read_only(&option_file, protected || !is_source);
    if let Err(error) = &done {
        let cause = causes(error.as_ref());
        note(format!("warning: read_only at startup is unchanged on {}: {cause}", agent.name));
    }
    is_source && done.is_ok()
}
