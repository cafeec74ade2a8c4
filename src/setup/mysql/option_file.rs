//! The one option file in which Plimsoll keeps a server's settings, and how the server comes to read it.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::other_servers::{self, DEFAULTS, argument};
use crate::doctor::{self, Finding};
use crate::server::Variables;
use crate::setup::host::files::{self, cannot};
use crate::setup::host_refused;

/// Sorts after the distributions' files, so that its settings win.
const NAME: &str = "zz-plimsoll.cnf";
const HEADER: &str = "# Written by plimsoll init, join and protect.\n[mysqld]\n";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OptionFile {
    pub path: PathBuf,
    /// The server's own option file, if it still needs an `!include` line.
    pub include_in: Option<PathBuf>,
}

impl OptionFile {
    /// `given` is the value of `--option-file`.
    pub fn locate(given: Option<&Path>, variables: &Variables) -> anyhow::Result<OptionFile> {
        let found = match given {
            Some(path) => OptionFile { path: std::path::absolute(path)?, include_in: None },
            None => {
                let (main, pid) = main_file(variables).map_err(|why| {
                    host_refused(format!(
                        "cannot find the server's option file: {why}. Pass --option-file with a \
                         new file that the server will read, such as /etc/mysql/conf.d/{NAME}"
                    ))
                })?;
                let text = fs::read(&main).with_context(|| cannot("read", &main))?;
                let text = String::from_utf8_lossy(&text);
                if let Some(why) = other_servers::sharing(&main, &text, pid) {
                    return Err(host_refused(format!(
                        "the settings in {} would also reach another server: {why}. Pass \
                         --option-file with a new file that only this server will read",
                        main.display()
                    ))
                    .into());
                }
                OptionFile::included_by(main, &text)
            }
        };
        found.path.to_str().context(host_refused("the option file's path must be UTF-8"))?;
        Ok(found)
    }

    /// In the directory that `main` ends by including, or else beside it: a later option would win.
    fn included_by(main: PathBuf, text: &str) -> OptionFile {
        let last = text
            .lines()
            .map(str::trim)
            .rfind(|line| !line.is_empty() && !line.starts_with(['#', ';', '[']))
            .unwrap_or_default();
        if let Some(directory) = argument(last, "!includedir").filter(|path| path.is_absolute()) {
            return OptionFile { path: directory.join(NAME), include_in: None };
        }
        let stem = main.file_stem().unwrap_or_default().to_string_lossy();
        let path = main.with_file_name(format!("{stem}-plimsoll.cnf"));
        let included = argument(last, "!include") == Some(path.as_path());
        OptionFile { path, include_in: (!included).then_some(main) }
    }

    /// Those of `lines` that the file lacks.
    pub fn missing<'a>(&self, lines: &'a [String]) -> anyhow::Result<Vec<&'a String>> {
        let text = read(&self.path)?;
        Ok(lines.iter().filter(|line| text.lines().all(|old| old.trim() != *line)).collect())
    }

    /// Sets `lines`. The file exists before the server's own file names it.
    pub fn write(&self, lines: &[String]) -> anyhow::Result<()> {
        edit(&self.path, lines, &[])?;
        let Some(main) = &self.include_in else { return Ok(()) };
        // Appended in place, which keeps the file's links, owner and security label.
        let line = format!("\n!include {}\n", self.path.display());
        let append =
            |mut file: File| file.write_all(line.as_bytes()).and_then(|()| file.sync_all());
        File::options()
            .append(true)
            .open(main)
            .and_then(append)
            .with_context(|| cannot("write", main))
    }
}

pub(crate) fn server_pid(variables: &Variables) -> Result<u32, String> {
    let variable = |name| variables.get(name).unwrap_or_default();
    let pid_file = Path::new(variable("datadir")).join(variable("pid_file"));
    let pid = fs::read_to_string(&pid_file).map_err(|error| format!("{pid_file:?}: {error}"))?;
    pid.trim().parse().map_err(|error| format!("{pid_file:?}: {error}"))
}

/// The file that the server's process was started with, or else the last of the global ones; and the process id.
fn main_file(variables: &Variables) -> Result<(PathBuf, u32), String> {
    let pid = server_pid(variables)?;
    let command = other_servers::command_line(pid);
    let arguments: Vec<&str> = command.split('\0').collect();
    if !arguments.iter().any(|word| word.contains("mysqld") || word.contains("mariadbd")) {
        return Err("its process is not visible from here".to_owned());
    }
    let option = |name: &str| arguments.iter().find_map(|word| word.strip_prefix(name));
    if option("--no-defaults").or(option("--defaults-group-suffix")).is_some() {
        return Err("it runs with --no-defaults or --defaults-group-suffix".to_owned());
    }
    match option("--defaults-file=").or(option("--defaults-extra-file=")).map(PathBuf::from) {
        Some(file) if file.is_absolute() => Ok((file, pid)),
        Some(file) => Err(format!("it was started with the relative path {file:?}")),
        None => {
            let last = DEFAULTS.iter().map(PathBuf::from).rfind(|file| file.is_file());
            last.map(|file| (file, pid))
                .ok_or_else(|| format!("neither {} exists", DEFAULTS.join(" nor ")))
        }
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(HEADER.to_owned()),
        text => text.with_context(|| cannot("read", path)),
    }
}

/// Sets the `set` lines and deletes the `unset` ones. All other lines, the owner and the mode stay.
pub(crate) fn edit(path: &Path, set: &[String], unset: &[String]) -> anyhow::Result<()> {
    let old = read(path)?;
    let kept = old.split_inclusive('\n').filter(|line| !unset.iter().any(|one| one == line.trim()));
    let kept: String = kept.collect();
    let lines = Finding { option: Some(set.join("\n")), ..Finding::good("options", "") };
    let new = doctor::merged_option_file(&kept, &[lines]).unwrap_or(kept);
    match fs::metadata(path) {
        Ok(_) if new == old => Ok(()),
        Ok(_) => files::rewrite(path, new.as_bytes()),
        Err(_) => files::replace(path, &new, 0o644, None),
    }
}

/// The options in a file that set-up has created. `None` for a file that the operator had before.
pub(crate) fn own_lines(path: &Path) -> anyhow::Result<Option<Vec<String>>> {
    let text = read(path)?;
    let is_option = |line: &&str| !line.is_empty() && !line.starts_with(['#', ';', '[']);
    let options =
        |rest: &str| rest.lines().map(str::trim).filter(is_option).map(str::to_owned).collect();
    Ok(text.strip_prefix(HEADER).map(options))
}

/// Deletes such a file, and the `!include` line for it. A file that the operator has named is only emptied, because
/// the server may not start without it.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (Some(stem), Some(directory)) = (name.strip_suffix("-plimsoll.cnf"), path.parent()) else {
        return files::rewrite(path, HEADER.as_bytes());
    };
    let line = format!("\n!include {}\n", path.display());
    for entry in fs::read_dir(directory).with_context(|| cannot("read", directory))? {
        let main = entry?.path();
        if main.file_stem().is_some_and(|own| own == stem)
            && let Ok(text) = fs::read(&main)
            && let Some(at) = text.windows(line.len()).position(|part| part == line.as_bytes())
        {
            let (before, after) = (&text[..at], &text[at + line.len()..]);
            let needs_break = !after.is_empty() && !before.ends_with(b"\n");
            files::rewrite(
                &main,
                &[before, if needs_break { b"\n" } else { b"" }, after].concat(),
            )?;
        }
    }
    fs::remove_file(path).with_context(|| cannot("delete", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_goes_where_the_server_reads_last() {
        let main = || PathBuf::from("/etc/my.cnf");
        for (text, path, include_in) in [
            ("!includedir /a/\r\n!includedir  /b/\r\n# !includedir /c", "/b/zz-plimsoll.cnf", None),
            ("!includedir /a\n[mysqld]\nsync_binlog=0", "/etc/my-plimsoll.cnf", Some(main())),
            ("!includedir /a\n!include /b.cnf", "/etc/my-plimsoll.cnf", Some(main())),
            ("!includedir /a\nb=1\n!include /etc/my-plimsoll.cnf", "/etc/my-plimsoll.cnf", None),
            ("!include /etc/my-plimsoll.cnf\nb=1", "/etc/my-plimsoll.cnf", Some(main())),
            ("[mysqld]\nport=1", "/etc/my-plimsoll.cnf", Some(main())),
            ("[mysqld]\n!include /etc/my-plimsoll.cnf\n", "/etc/my-plimsoll.cnf", None),
        ] {
            let expected = OptionFile { path: path.into(), include_in };
            assert_eq!(OptionFile::included_by(main(), text), expected, "{text}");
        }
    }

    #[test]
    fn removal_restores_the_servers_own_file() {
        let directory = tempfile::tempdir().unwrap();
        let (main, lines) = (directory.path().join("my.cnf"), ["b=2".to_owned()]);
        for (before, added, expected) in
            [("a=1\r\n", "", "a=1\r\n"), ("a=1", "", "a=1"), ("a=1", "c=3", "a=1\nc=3")]
        {
            fs::write(&main, before).unwrap();
            let file = OptionFile::included_by(main.clone(), before);
            file.write(&lines).unwrap();
            fs::write(&main, fs::read_to_string(&main).unwrap() + added).unwrap();
            assert_eq!(own_lines(&file.path).unwrap().unwrap(), lines);
            remove(&file.path).unwrap();
            assert_eq!(fs::read_to_string(&main).unwrap(), expected);
            assert!(!file.path.exists());
        }
        assert_eq!(own_lines(&main).unwrap(), None);
    }

    #[test]
    fn an_edit_keeps_other_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(NAME);
        let lines = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        edit(&path, &lines("a=1 read_only=ON b=1"), &[]).unwrap();
        edit(&path, &lines("b=2"), &lines("read_only=ON")).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("{HEADER}a=1\nb=2\n"));
    }
}
