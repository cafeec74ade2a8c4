//! Queries and commands for this host's systemd, and the syntax of its units.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Exists while systemd is the service manager.
const RUNNING: &str = "/run/systemd/system";
pub(crate) const UNITS: &str = "/etc/systemd/system";

/// A service's full name. Its characters need no quoting in a shell, sudoers or JavaScript.
pub(crate) fn unit_name(text: &str) -> Result<String, &'static str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "@._-".contains(letter);
    if text.is_empty() || text.len() > 200 || text.starts_with('-') || !text.chars().all(is_plain) {
        return Err("write a unit's name, such as postgresql@18-main");
    }
    Ok(format!("{}.service", text.strip_suffix(".service").unwrap_or(text)))
}

/// The system unit whose main process has the id in the first line of `pid_file`.
pub(crate) fn unit_of(pid_file: &str) -> Option<String> {
    let pid: u32 = pid_file.lines().next()?.parse().ok().filter(|_| is_running())?;
    let unit = unit_in(&fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)?;
    (property(&unit, "MainPID")? == pid.to_string()).then_some(unit)
}

fn unit_in(control_groups: &str) -> Option<String> {
    let mut parts = control_groups.lines().flat_map(|line| line.split('/'));
    unit_name(parts.find(|part| part.ends_with(".service"))?).ok()
}

pub(crate) fn property(unit: &str, name: &str) -> Option<String> {
    let output =
        Command::new("systemctl").args(["show", "--value", "-p", name, unit]).output().ok()?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

pub(crate) fn is_running() -> bool {
    Path::new(RUNNING).exists()
}

/// Returns whether the command succeeded.
pub(crate) fn systemctl(arguments: &[&str]) -> bool {
    Command::new("systemctl")
        .arg("--quiet")
        .args(arguments)
        .status()
        .is_ok_and(|status| status.success())
}

/// One word of a unit's setting.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_is_read_from_the_control_group() {
        for (groups, unit) in [
            (
                "0::/system.slice/system-postgresql.slice/postgresql@15-main.service\n",
                Some("postgresql@15-main.service"),
            ),
            (
                "2:cpu:/\n1:name=systemd:/system.slice/postgresql-18.service\n",
                Some("postgresql-18.service"),
            ),
            ("0::/user.slice/user-0.slice/session-3.scope\n", None),
            ("0::/system.slice/a;b.service\n", None),
        ] {
            assert_eq!(unit_in(groups).as_deref(), unit);
        }
    }
}
