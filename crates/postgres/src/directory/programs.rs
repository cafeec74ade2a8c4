//! Finds PostgreSQL's programs, and runs them as the server's system user.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::config::OPTIONS;
use super::{DataDirectory, failed};
use crate::error::{Error, Kind};
use crate::login::major_of;

/// The environment variables that programs inherit. The agent's others can hold secrets, or redirect libpq.
const INHERITED: [&str; 6] = ["PATH", "LANG", "LC_ALL", "TZ", "LD_LIBRARY_PATH", "HOME"];

/// The groups of `user` besides `group`, with commas. Debian's server needs `ssl-cert` to read its TLS key.
fn other_groups(user: u32, group: u32) -> Option<String> {
    let output = std::process::Command::new("id").args(["-G", &user.to_string()]).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let others: Vec<&str> =
        text.split_whitespace().filter(|one| one.parse() != Ok(group)).collect();
    (!others.is_empty()).then(|| others.join(","))
}

/// The version in a program's `--version` output, unless it is of `major`. Empty if the output has none.
pub fn other_version(output: &str, major: u32) -> Option<&str> {
    let version = output.split_whitespace().nth(2).unwrap_or_default();
    let digits = version.split(|letter: char| !letter.is_ascii_digit()).next();
    (digits != Some(&major.to_string())).then_some(version)
}

/// The last lines of a program's output, as one line.
pub(super) fn last_lines(output: &str) -> String {
    let lines: Vec<&str> =
        output.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(4)..].join("; ")
}

/// The end of a file that may be large.
pub(super) fn read_end(path: &Path) -> String {
    use std::io::{Read, Seek, SeekFrom};
    let read = || {
        let (mut file, mut bytes) = (fs::File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(4096)))?;
        file.take(4096).read_to_end(&mut bytes).map(|_| bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}

impl DataDirectory {
    /// The major version of the data. `None` in a directory without data.
    pub fn major(&self) -> Option<u32> {
        major_of(self.path())
    }

    /// Where the program `name` of version `major` is. A bare name is looked up in PATH.
    pub fn program(&self, name: &str, major: Option<u32>) -> PathBuf {
        if let Some(directory) = &self.config.bin_directory {
            return directory.join(name);
        }
        let last_start = self.read_own(OPTIONS).and_then(|text| {
            Some(Path::new(text.split(" \"").next()?.trim()).parent()?.to_owned())
        });
        let packaged = major.into_iter().flat_map(|major| {
            [format!("/usr/lib/postgresql/{major}/bin"), format!("/usr/pgsql-{major}/bin")]
        });
        let mut candidates = last_start
            .into_iter()
            .chain(packaged.map(PathBuf::from))
            .map(|directory| directory.join(name));
        candidates.find(|path| path.is_absolute() && path.is_file()).unwrap_or_else(|| name.into())
    }

    /// Whether the server last started with a configuration file from outside, as Debian's does.
    pub fn has_config_elsewhere(&self) -> bool {
        let options = self.read_own(OPTIONS).unwrap_or_default();
        let named =
            options.split_once("config_file=").or_else(|| options.split_once("config-file="));
        match named {
            Some((_, file)) => !Path::new(file).starts_with(self.path()),
            // Debian's unit always names the file.
            None => self
                .config
                .start_command
                .as_ref()
                .is_some_and(|command| command.contains("postgresql@")),
        }
    }

    /// The program, to be run as the directory's owner.
    pub(super) fn command(&self, name: &str, major: Option<u32>) -> Result<Command, Error> {
        let (user, group) = self.owner()?;
        let (program, is_root) = (self.program(name, major), rustix::process::geteuid().is_root());
        let groups = if is_root { other_groups(user, group) } else { None };
        let mut command =
            Command::new(if groups.is_some() { "setpriv".as_ref() } else { &*program });
        if let Some(groups) = groups {
            command
                .args([
                    format!("--reuid={user}"),
                    format!("--regid={group}"),
                    format!("--groups={groups}"),
                ])
                .arg(program);
        } else if is_root {
            command.uid(user).gid(group);
        }
        command.env_clear().envs(
            std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|kept| name == kept)),
        );
        command.current_dir("/").stdin(Stdio::null());
        if is_root {
            command.env_remove("HOME");
        }
        Ok(command)
    }

    /// Runs a short program in the C locale, and returns its output.
    pub(super) async fn output(
        &self,
        name: &str,
        major: Option<u32>,
        arguments: &[&OsStr],
    ) -> Result<String, Error> {
        let mut command = self.command(name, major)?;
        let output = command
            .args(arguments)
            .env("LC_ALL", "C")
            .output()
            .await
            .map_err(failed("run", &self.program(name, major)))?;
        if !output.status.success() {
            return Err(Error::new(
                Kind::Program,
                format!("{name} failed: {}", last_lines(&String::from_utf8_lossy(&output.stderr))),
            ));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
