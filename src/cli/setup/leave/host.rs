//! Stops Plimsoll on this host, and deletes its files.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::config::{Config, StoreConfig};
use rustix::fs::{Access, access};

use super::refused;
use crate::cli::setup::files::{JOIN_KEY, PASSWORD, SECRET, TOKEN, cannot};
use crate::cli::setup::inherited;
use crate::cli::setup::postgres_source::systemd;
use crate::cli::terminal::default_config;
use crate::cli::terminal::output::note;

const UNITS: [&str; 4] = ["plimsoll", "plimsoll-router", "plimsoll-agent", "plimsoll-coordinator"];
/// As `TimeoutStopSec` of the units.
const STOPS_WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct HostFiles {
    directories: Vec<PathBuf>,
    /// The configuration, and then those that it names.
    files: Vec<PathBuf>,
    /// What lets the service run a PostgreSQL server.
    for_systemd: Vec<PathBuf>,
}

impl HostFiles {
    /// Fails unless they can be deleted.
    pub fn of(config: &Config) -> anyhow::Result<HostFiles> {
        let directory = config.path.parent().context("the configuration has no directory")?;
        access(directory, Access::WRITE_OK).with_context(|| cannot("write to", directory))?;
        let store = config.coordinator.iter().filter_map(|table| match &table.store {
            StoreConfig::Folder(directory) => Some(directory),
            StoreConfig::Etcd(_) => None,
        });
        let data = config.agent.iter().map(|agent| &agent.data_dir).chain(store);
        // A directory that the operator has named since may have other files too.
        let (own, other): (Vec<PathBuf>, Vec<PathBuf>) =
            data.cloned().partition(|path| path.ends_with("agent") || path.ends_with("coordinator"));
        for path in other {
            note(format!("warning: {} is kept, because init or join did not create it", path.display()));
        }
        let names = [SECRET, TOKEN, PASSWORD, JOIN_KEY].into_iter().chain(inherited::FILES).map(str::to_owned);
        let names = names.chain(config.agent.iter().map(|agent| format!("plimsoll-{}.json", agent.name)));
        let beside = names.map(|name| directory.join(name)).filter(|path| path.exists());
        let server = config.agent.as_ref().and_then(|agent| agent.postgres_server());
        let for_systemd = server.map(|server| systemd::written(server.start_command.as_deref(), is_packaged(config)));
        Ok(HostFiles {
            directories: own.into_iter().filter(|path| path.exists()).collect(),
            files: [config.path.clone()].into_iter().chain(beside).collect(),
            for_systemd: for_systemd.unwrap_or_default(),
        })
    }

    pub fn changes(&self) -> impl Iterator<Item = String> {
        let directories = self.directories.iter().map(|path| match path.ends_with("agent") {
            true => format!("DELETE {}, with this host's log and saved binlogs.", path.display()),
            false => format!("Delete {}.", path.display()),
        });
        let files = self.for_systemd.iter().chain(&self.files);
        directories.chain(files.map(|path| format!("Delete {}.", path.display())))
    }

    pub fn delete(&self) -> anyhow::Result<()> {
        for path in &self.directories {
            match fs::remove_dir_all(path) {
                // A mount point stays, empty.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                done => done.with_context(|| cannot("delete", path))?,
            }
        }
        for path in self.for_systemd.iter().chain(&self.files) {
            fs::remove_file(path).with_context(|| cannot("delete", path))?;
        }
        if !self.for_systemd.is_empty() && systemd::is_running() {
            systemctl(&["daemon-reload"]);
        }
        Ok(())
    }
}

fn is_packaged(config: &Config) -> bool {
    config.path == Path::new(default_config::PATH)
}

fn systemctl(arguments: &[&str]) -> bool {
    Command::new("systemctl").arg("--quiet").args(arguments).status().is_ok_and(|status| status.success())
}

/// Returns when no role listens any more.
pub(super) fn stop(config: &Config) -> anyhow::Result<()> {
    if is_packaged(config) && systemd::is_running() {
        let is_used = |unit: &&str| systemctl(&["is-active", unit]) || systemctl(&["is-enabled", unit]);
        for unit in UNITS.into_iter().filter(is_used) {
            let failed = refused(format!("`systemctl disable --now {unit}` has failed"));
            anyhow::ensure!(systemctl(&["disable", "--now", unit]), failed);
        }
    }
    let ports = [
        config.router.as_ref().map(|role| &role.listen),
        config.agent.as_ref().map(|role| &role.listen),
        config.coordinator.as_ref().map(|role| &role.listen),
    ];
    let is_taken = |address: &&&String| {
        TcpListener::bind(address.as_str()).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    let (began, mut is_told) = (Instant::now(), false);
    while let Some(address) = ports.iter().flatten().find(is_taken) {
        let text = format!("Plimsoll still listens at {address}; stop it, and run this command again");
        anyhow::ensure!(began.elapsed() < STOPS_WITHIN, refused(text));
        if !std::mem::replace(&mut is_told, true) {
            note("Stop `plimsoll up` on this host now. Waiting for that.");
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}
