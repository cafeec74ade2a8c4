//! The file by which `plimsoll coordinator enable --all` gives a host a coordinator with `managed_etcd`.
//!
//! The service cannot write the configuration, and must not choose commands or paths that root would use. So the file
//! has only a number: the first of the coordinator's five ports.

use std::path::{Path, PathBuf};

use crate::address;
use crate::config::raw::RawConfig;

const FILE: &str = "managed-etcd";

/// The data directory of another `role` on the host of an agent. A service can write only below its own directory.
pub fn role_dir(agent_dir: &Path, role: &str) -> PathBuf {
    if agent_dir.ends_with("agent") { agent_dir.with_file_name(role) } else { agent_dir.join(role) }
}

/// `None` where the configuration has an etcd already, or cannot get one.
fn directory(raw: &RawConfig) -> Option<PathBuf> {
    let agent = raw.agent.as_ref()?;
    match &raw.coordinator {
        Some(own) => {
            own.data_dir.clone().filter(|_| own.etcd.is_none() && own.managed_etcd.is_none())
        }
        None => Some(role_dir(&agent.data_dir, "coordinator")),
    }
}

/// Where the marker for the configuration file `config` would be.
pub(super) fn path(raw: &RawConfig, config: &Path) -> Option<PathBuf> {
    Some(config.parent()?.join(directory(raw)?).join(FILE))
}

/// Adds the keys that the marker stands for, if it exists.
pub(super) fn apply(raw: &mut RawConfig, config: &Path) -> Option<()> {
    let first: u16 = std::fs::read_to_string(path(raw, config)?).ok()?.trim().parse().ok()?;
    let (host, _) = address::split(&raw.agent.as_ref()?.listen)?;
    let at = |offset: u16| Some(address::join(host, first.checked_add(offset)?));
    let (listen, http, join, etcd) = (at(0)?, at(1)?, at(2)?, at(3)?);
    if raw.coordinator.is_none() {
        let data_dir = directory(raw)?.to_string_lossy().into_owned();
        let keys = [("data_dir", data_dir), ("listen", listen), ("http", http), ("join", join)];
        let lines = keys.map(|(key, value)| format!("{key} = {}\n", toml::Value::from(value)));
        raw.coordinator = toml::from_str(&lines.concat()).ok();
    }
    raw.coordinator.as_mut()?.managed_etcd = Some(etcd);
    Some(())
}
