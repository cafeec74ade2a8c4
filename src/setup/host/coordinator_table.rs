//! The `[coordinator]` table that `init` and `join` write.

use std::path::Path;

use plimsoll_coordinator::{SHARED_KEYS, etcd_is_installed};
use plimsoll_node::config::{Config, ConfigFile};

use super::address::Address;
use super::config_text::{Host, path, string};
use crate::explain::Coded;
use crate::setup::DEFAULT_AGENT_PORT;
use crate::terminal::output::note;

pub(crate) const DEFAULT_PORT: u16 = 7100;
pub(crate) const NO_ETCD: &str =
    "etcd is not installed, or is older than 3.4; install it at any time (Debian: etcd-server)";
/// For agents, HTTP and `join`.
const OWN_PORTS: u16 = 3;

/// The ports of this host's coordinator.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    pub first: u16,
    /// The fourth and fifth, which etcd needs, are free too.
    pub etcd: bool,
}

impl Ports {
    /// Fails unless the coordinator's own ports are free.
    pub fn check(host: &Host<'_>, first: u16) -> Result<Ports, Coded> {
        host.address.check_ports(first, OWN_PORTS, "--coordinator-port")?;
        let is_free = |offset, address: &Address| {
            first.checked_add(offset).is_some_and(|port: u16| {
                !(host.agent_port..=host.agent_port + 2).contains(&port)
                    && address.check_ports(port, 1, "").is_ok()
            })
        };
        let loopback = Address::of([127, 0, 0, 1].into());
        Ok(Ports {
            first,
            etcd: is_free(OWN_PORTS, host.address) && is_free(OWN_PORTS + 1, &loopback),
        })
    }

    /// For a cluster on one machine, whose members stand for hosts. The others may not run yet, so free ports are not
    /// enough: each agent port has its own five, below the ephemeral range.
    pub fn for_trial(host: &Host<'_>) -> Option<Ports> {
        let first = DEFAULT_PORT + host.agent_port.abs_diff(DEFAULT_AGENT_PORT) % 4000 * 5;
        Ports::check(host, first).ok().filter(|_| first.abs_diff(host.agent_port) >= OWN_PORTS)
    }

    /// Warns about anything that keeps this host from sharing the coordinator's store.
    pub fn warn(self) {
        let why = if !self.etcd {
            let port = u32::from(self.first + (OWN_PORTS - 1)) + 1;
            format!("port {port} or {} is taken; --coordinator-port moves them", port + 1)
        } else if !etcd_is_installed() {
            NO_ETCD.to_owned()
        } else {
            return;
        };
        note(format!(
            "warning: {why}. Failover survives the loss of any host only if three hosts can run etcd."
        ));
    }

    fn table(self, host: &Host<'_>, data_dir: &Path) -> String {
        let address = |offset| string(&host.address.with_port(self.first + offset));
        let etcd = self.etcd.then(|| format!("managed_etcd = {}\n", address(OWN_PORTS)));
        format!(
            "\n[coordinator]\ndata_dir = {}\nlisten = {}\nhttp = {}\njoin = {}\n{}",
            path(data_dir),
            address(0),
            address(1),
            address(2),
            etcd.unwrap_or_default()
        )
    }

    /// For a new cluster whose source is this member.
    pub fn first_table(self, host: &Host<'_>, data_dir: &Path) -> String {
        format!(
            "{}\
             # How the cluster began. `plimsoll status` shows what it is now.\n\
             source = {name}\ninitial_mode = \"observe\"\ntolerate = 0\n\
             members = [{{ name = {name}, listen = {agent} }}]\n",
            self.table(host, data_dir),
            name = string(host.name.as_str()),
            agent = string(&host.listen()),
        )
    }

    /// For a host that joins. `shared` is from [`shared_keys`].
    pub fn further_table(self, host: &Host<'_>, data_dir: &Path, shared: &str) -> String {
        self.table(host, data_dir) + shared
    }
}

/// The lines that a new host's table must repeat; `None` if the cluster has no managed etcd.
pub(crate) fn shared_keys(config: &Config) -> anyhow::Result<Option<String>> {
    if config.coordinator.as_ref().is_none_or(|table| table.managed_etcd.is_none()) {
        return Ok(None);
    }
    let file = ConfigFile::read(&config.path)?;
    let file: toml::Table = file.text().parse()?;
    let line = |key: &&str| Some(format!("{key} = {}\n", file.get("coordinator")?.get(*key)?));
    Ok(Some(SHARED_KEYS.iter().filter_map(line).collect()))
}
