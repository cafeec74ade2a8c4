//! The settings that `plimsoll leave` has removed from the option file, while the server still runs with them.
//!
//! A later `init` or `join` would find them in effect and not write them, and the next restart would lose them. So they
//! are kept under the name of the server's process, in a directory that only root can write.

use std::fs;
use std::path::PathBuf;

use super::option_file;
use crate::server::Variables;
use crate::setup::host::files;

const DIRECTORY: &str = "/run/plimsoll-left";

fn path(variables: &Variables) -> Option<PathBuf> {
    let pid = option_file::server_pid(variables).ok()?;
    let started = procfs::process::Process::new(pid.try_into().ok()?).ok()?.stat().ok()?.starttime;
    Some(format!("{DIRECTORY}/{pid}-{started}").into())
}

/// Returns whether they were saved.
pub(crate) fn save(variables: &Variables, lines: &[String]) -> bool {
    let lines = lines.iter().filter(|line| !super::startup::is_own_line(line));
    let text = lines.cloned().collect::<Vec<_>>().join("\n");
    let Some(path) = path(variables) else { return false };
    fs::create_dir_all(DIRECTORY).is_ok() && files::replace(&path, &text, 0o644, None).is_ok()
}

/// Those that set another option than any of `planned`.
pub(crate) fn besides(variables: &Variables, planned: &[String]) -> Vec<String> {
    let text = path(variables).and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
    let option = |line: &str| line.split('=').next().map(str::to_owned);
    let is_left = |line: &&str| planned.iter().all(|new| option(new) != option(line));
    text.lines().filter(is_left).map(str::to_owned).collect()
}
