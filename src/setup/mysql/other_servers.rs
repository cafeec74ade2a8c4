//! Whether other servers on this host read the same option files, and so would get a member's settings.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The global option files, in the order in which a server reads them.
pub(crate) const DEFAULTS: [&str; 2] = ["/etc/my.cnf", "/etc/mysql/my.cnf"];

/// The evidence that a server other than the process `own` reads `main`, whose content is `text`.
pub(crate) fn sharing(main: &Path, text: &str, own: u32) -> Option<String> {
    let directories = text.lines().filter_map(|line| argument(line, "!includedir"));
    let included = directories
        .flat_map(entries)
        .filter(|file| file.extension().is_some_and(|ending| ending == "cnf"))
        .chain(text.lines().filter_map(|line| argument(line, "!include")).map(Path::to_owned));
    let mut texts = vec![text.to_owned()];
    texts.extend(included.filter_map(|file| fs::read_to_string(file).ok()));
    if let Some(group) = texts.iter().flat_map(|text| text.lines()).find_map(instance_group) {
        return Some(format!("the option files have the group [{group}]"));
    }
    entries(Path::new("/proc"))
        .into_iter()
        .filter_map(|path| path.file_name()?.to_str()?.parse::<u32>().ok())
        .find(|&pid| pid != own && reads(&command_line(pid), main) && sees_same_file(pid, main))
        .map(|pid| format!("process {pid} reads that file too"))
}

/// The path in `line`, if that is the given directive.
pub(crate) fn argument<'a>(line: &'a str, directive: &str) -> Option<&'a Path> {
    let (word, path) = line.trim().split_once(char::is_whitespace)?;
    (word == directive).then(|| Path::new(path.trim()))
}

/// The arguments of a process, separated by NUL. Empty if it is not visible.
pub(crate) fn command_line(pid: u32) -> String {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// A server in a container has its own file at the same path. Without permission to look, assumes that it has not.
fn sees_same_file(pid: u32, main: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    match identity(Path::new(&format!("/proc/{pid}/root{}", main.display()))) {
        Ok(theirs) => identity(main).is_ok_and(|ours| ours == theirs),
        Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
    }
}

/// The group that `line` opens, if it is for one of several instances.
fn instance_group(line: &str) -> Option<&str> {
    let (group, _) = line.trim().strip_prefix('[')?.split_once(']')?;
    let suffix =
        ["mysqld", "mariadbd", "mariadb"].iter().find_map(|name| group.strip_prefix(*name))?;
    suffix
        .starts_with(|first: char| first.is_ascii_digit() || matches!(first, '.' | '@'))
        .then_some(group)
}

/// Whether `command` starts a server that reads `main`.
fn reads(command: &str, main: &Path) -> bool {
    let program = command.split('\0').next().and_then(|path| path.rsplit('/').next());
    let option = |name: &str| command.split('\0').find_map(|word| word.strip_prefix(name));
    if !matches!(program, Some("mysqld" | "mariadbd")) || option("--no-defaults").is_some() {
        return false;
    }
    let is_main = |file: &str| Path::new(file) == main;
    match option("--defaults-file=") {
        Some(file) => is_main(file),
        None => DEFAULTS.into_iter().chain(option("--defaults-extra-file=")).any(is_main),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_suffixed_and_numbered_groups_are_instances() {
        for line in ["[mysqld2]", " [mysqld.a]\r", "[mysqld@a]", "[mariadbd.a]", "[mariadb.a] # b"]
        {
            assert!(instance_group(line).is_some(), "{line}");
        }
        for line in ["[mysqld]", "[mysqld_safe]", "[mysqldump]", "[mariadb-10.11]", "#[mysqld2]"] {
            assert_eq!(instance_group(line), None, "{line}");
        }
    }

    #[test]
    fn a_server_with_its_own_file_shares_nothing() {
        for (command, expected) in [
            ("/usr/sbin/mariadbd\0--defaults-group-suffix=.a\0", true),
            ("mysqld\0--defaults-file=/etc/my.cnf\0", true),
            ("mysqld\0--defaults-file=/srv/my.cnf\0", false),
            ("mysqld\0--no-defaults\0", false),
            ("/usr/bin/mysqld_exporter\0", false),
        ] {
            assert_eq!(reads(command, Path::new("/etc/my.cnf")), expected, "{command:?}");
        }
    }
}
