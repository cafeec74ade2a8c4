//! A temporary directory and the peers' processes that run in it. PostgreSQL refuses root, so root runs them as
//! `nobody`, with the capability to enter root's servers cache, as the playground does.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use plimsoll_driver::end_with_this_thread;
use tempfile::TempDir;

use crate::postgres::Login;

const NOBODY: u32 = 65534;
const CAP_DAC_READ_SEARCH: u64 = 1 << 2;
pub const LOOPBACK: &str = "127.0.0.1";
/// For pg_hba.conf.
pub const HBA: [&str; 2] =
    ["host all all 127.0.0.1/32 scram-sha-256", "host replication all 127.0.0.1/32 scram-sha-256"];

/// The directory.
pub struct Home {
    dir: TempDir,
    as_nobody: bool,
    /// The superuser's.
    pub password: String,
}

impl Home {
    pub fn new() -> Result<Home> {
        let dir = tempfile::tempdir()?;
        fs::set_permissions(dir.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
        let as_nobody = dir.path().metadata()?.uid() == 0;
        if as_nobody {
            chown(dir.path(), Some(NOBODY), Some(NOBODY))?;
        }
        let password = fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned();
        Ok(Home { dir, as_nobody, password })
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The superuser at the server with this port.
    pub fn login(&self, port: u16) -> Login {
        let (user, database) = ("postgres".to_owned(), "postgres".to_owned());
        Login { host: LOOPBACK.to_owned(), port, user, password: self.password.clone(), database }
    }

    /// A command whose output is appended to the log `name`.
    pub fn command(&self, name: &str, program: &Path) -> Result<Command> {
        let mut command = if self.as_nobody { as_nobody(program)? } else { Command::new(program) };
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", self.dir.path()).current_dir(self.dir.path());
        let log = File::options().create(true).append(true).open(self.log(name))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        end_with_this_thread(&mut command);
        Ok(command)
    }

    /// Runs a command of the log `name` to its end.
    pub async fn run(&self, name: &str, command: Command) -> Result<()> {
        let status = tokio::process::Command::from(command).kill_on_drop(true).status().await;
        let status = status.with_context(|| format!("start {name}"))?;
        ensure!(status.success(), "{name}: {status}: {}", self.output(name));
        Ok(())
    }

    /// The last lines of the log `name`.
    pub fn output(&self, name: &str) -> String {
        let text = fs::read_to_string(self.log(name)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.join(&format!("{name}.log"))
    }
}

fn as_nobody(program: &Path) -> Result<Command> {
    let status = fs::read_to_string("/proc/self/status")?;
    let held = status.lines().find_map(|line| line.strip_prefix("CapEff:")).context("no CapEff")?;
    let narrow = u64::from_str_radix(held.trim(), 16)? & CAP_DAC_READ_SEARCH != 0;
    let capability = if narrow { "dac_read_search" } else { "dac_override" };
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
    command.args([format!("--inh-caps=+{capability}"), format!("--ambient-caps=+{capability}")]);
    command.args(["--clear-groups", "--securebits=+no_setuid_fixup", "--pdeathsig=keep", "--"]);
    command.arg(program);
    Ok(command)
}

/// Distinct loopback ports that were free a moment ago.
pub fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let (mut ports, mut held) = ([0; N], Vec::new());
    for port in &mut ports {
        let listener = TcpListener::bind((LOOPBACK, 0))?;
        *port = listener.local_addr()?.port();
        held.push(listener);
    }
    Ok(ports)
}
