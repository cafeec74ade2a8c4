//! Stops Plimsoll on this host, and deletes its files.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::config::{Config, StoreConfig};
use rustix::fs::{Access, access};

use super::refused;
use crate::setup::external::REPLICA_PASSWORD;
use crate::setup::host::file_names::{FILES, JOIN_KEY, PASSWORD, SECRET, TOKEN};
use crate::setup::host::files::cannot;
use crate::setup::host::systemd::{self, systemctl};
use crate::setup::mysql::socket_unit;
use crate::setup::postgres_source::altered;
use crate::setup::postgres_source::systemd::written;
use crate::terminal::default_config;
use crate::terminal::output::note;

const UNITS: [&str; 4] = ["plimsoll", "plimsoll-router", "plimsoll-agent", "plimsoll-coordinator"];
/// As `TimeoutStopSec` of the units.
const STOPS_WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct HostFiles {
    directories: Vec<PathBuf>,
    /// The agent's directory, if it stays.
    kept_log: Option<PathBuf>,
    /// The configuration, and then those that it names.
    files: Vec<PathBuf>,
    /// The files that let the service run a PostgreSQL server.
    for_systemd: Vec<PathBuf>,
}

impl HostFiles {
    /// Fails unless they can be deleted.
    pub fn of(config: &Config, keep_log: bool) -> anyhow::Result<HostFiles> {
        let directory = config.path.parent().context("the configuration has no directory")?;
        access(directory, Access::WRITE_OK).with_context(|| cannot("write to", directory))?;
        let store = config.coordinator.iter().filter_map(|table| match &table.store {
            StoreConfig::Folder(directory) => Some(directory),
            StoreConfig::Etcd(_) => None,
        });
        let of_agent = config.agent.as_ref().map(|agent| &agent.data_dir);
        let data = of_agent.filter(|_| !keep_log).into_iter().chain(store);
        let data = data.chain(config.router.iter().flat_map(|router| &router.data_dir));
        // A directory that the operator has named since may have other files too.
        let (own, other): (Vec<PathBuf>, Vec<PathBuf>) = data.cloned().partition(|path| {
            ["agent", "coordinator", "router"].iter().any(|role| path.ends_with(role))
        });
        for path in other {
            note(format!(
                "warning: {} is kept, because init or join did not create it",
                path.display()
            ));
        }
        let names = [
            SECRET,
            TOKEN,
            PASSWORD,
            REPLICA_PASSWORD,
            JOIN_KEY,
            socket_unit::MARKER,
            altered::FILE,
        ]
        .into_iter()
        .chain(FILES)
        .map(str::to_owned);
        let names =
            names.chain(config.agent.iter().map(|agent| format!("plimsoll-{}.json", agent.name)));
        let beside = names.map(|name| directory.join(name)).filter(|path| path.exists());
        let server = config.agent.as_ref().and_then(|agent| agent.postgres_server());
        let for_systemd =
            server.map(|server| written(server.start_command.as_deref(), is_packaged(config)));
        Ok(HostFiles {
            kept_log: of_agent.filter(|_| keep_log).cloned(),
            directories: own.into_iter().filter(|path| path.exists()).collect(),
            files: [config.path.clone()].into_iter().chain(beside).collect(),
            for_systemd: for_systemd.unwrap_or_default(),
        })
    }

    pub fn changes(&self) -> impl Iterator<Item = String> {
        let directories = self.directories.iter().map(|path| match path.ends_with("agent") {
            true => format!(
                "DELETE {}, with this host's log, and any binlogs that a rejoin has saved.",
                path.display()
            ),
            false => format!("Delete {}.", path.display()),
        });
        let files = self.for_systemd.iter().chain(&self.files);
        let kept = self.kept_log.iter().map(|path| {
            format!("Keep {}, whose log may have transactions that no server has. Delete it when you have checked the source.", path.display())
        });
        kept.chain(directories).chain(files.map(|path| format!("Delete {}.", path.display())))
    }

    pub fn delete(&self) -> anyhow::Result<()> {
        for path in &self.directories {
            match fs::remove_dir_all(path) {
                // A mount point stays, empty.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                done => done.with_context(|| cannot("delete", path))?,
            }
        }
        self.files.iter().take(1).for_each(|config| socket_unit::restore(config));
        for path in self.for_systemd.iter().chain(&self.files) {
            fs::remove_file(path).with_context(|| cannot("delete", path))?;
        }
        let drop_ins = self.for_systemd.iter().filter_map(|path| path.parent());
        for directory in drop_ins.filter(|path| path.to_string_lossy().ends_with(".service.d")) {
            // It stays if it has the operator's files.
            drop(fs::remove_dir(directory));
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

/// Returns when no role listens any more.
pub(super) fn stop(config: &Config) -> anyhow::Result<()> {
    if is_packaged(config) && systemd::is_running() {
        let is_used =
            |unit: &&str| systemctl(&["is-active", unit]) || systemctl(&["is-enabled", unit]);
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
    let (began, mut is_announced) = (Instant::now(), false);
    while let Some(address) = ports.iter().flatten().find(is_taken) {
        let text =
            format!("Plimsoll still listens at {address}; stop it, and run this command again");
        anyhow::ensure!(began.elapsed() < STOPS_WITHIN, refused(text));
        if !std::mem::replace(&mut is_announced, true) {
            note("Stop `plimsoll up` on this host now. Waiting for that.");
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}
