//! `plimsoll coordinator enable`: gives a host of an older cluster the coordinator that `join` would give it.
//!
//! Run on the host, it edits the configuration. With `--all`, the host's agent creates a marker file instead.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_coordinator::{SHARED_KEYS, etcd_is_installed};
use plimsoll_node::config::{AgentConfig, Config, ConfigFile, StoreConfig, role_dir};
use plimsoll_node::rotation::{Reply, Step};
use toml_edit::DocumentMut;

use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::Coded;
use crate::setup::host::address::Address;
use crate::setup::host::config_text::Host;
pub(crate) use crate::setup::host::coordinator_table::DEFAULT_PORT;
use crate::setup::host::coordinator_table::{NO_ETCD, Ports};
use crate::setup::host::files;
use crate::setup::host_refused;
use crate::terminal::output::{note, say};

/// From a coordinator's first port to that of its etcd node.
const ETCD_OFFSET: u16 = 3;

/// `port` is the first of five, for a host that has no coordinator yet.
pub(crate) fn run(path: &Path, port: u16) -> anyhow::Result<ExitCode> {
    let name = path.display();
    if !write(path, port)? {
        say(format!("{name} has coordinator.managed_etcd already; nothing was changed."))?;
        return Ok(ExitCode::SUCCESS);
    }
    if !etcd_is_installed() {
        note(format!("warning: {NO_ETCD}"));
    }
    say(format!(
        "Changed [coordinator] in {name}. Apply it with `systemctl reload plimsoll`, or with SIGHUP to `plimsoll up`."
    ))?;
    Ok(ExitCode::SUCCESS)
}

/// Edits the configuration. `false`: it has `managed_etcd` already.
pub(crate) fn write(path: &Path, port: u16) -> anyhow::Result<bool> {
    let (config, file) = (Config::load(path)?, ConfigFile::read(path)?);
    let plan = Plan::check(&config, port)?;
    if file.managed_etcd_marker().is_none() {
        return Ok(false);
    }
    if config.coordinator.is_none() {
        let status = Api::new(CoordinatorAddress::of(path))?.status()?;
        let first = "run this on the coordinator's host first, with --all or followed by a reload";
        anyhow::ensure!(!status.coordinators.is_empty(), host_refused(first));
        files::create_role_dir(&plan.agent.data_dir, "coordinator")?;
    }
    files::edit_config(path, &plan.edited(&file)?)?;
    Ok(true)
}

/// One step of `--all`, in the host's agent. `plimsoll up` watches for the marker.
pub(crate) fn step(
    config: &Config,
    file: &ConfigFile,
    step: Step,
    port: &str,
) -> anyhow::Result<Reply> {
    let plan = Plan::check(config, port.parse().context("the value is not a port")?)?;
    let table = written_table(file)?;
    // The files of release 0.3.0 spell out that default.
    let is_set = |key: &str| {
        let value = table.as_ref().and_then(|own| own.get(key));
        value.is_some_and(|value| key != "replace_slow_source" || value.as_bool() != Some(true))
    };
    if let Some(key) = SHARED_KEYS.iter().find(|key| is_set(key)) {
        let why = format!(
            "coordinator.{key} is set here, and the other hosts would lack it: run `plimsoll coordinator enable` on each host, and copy the key"
        );
        return Err(by_hand(&why).into());
    }
    let Some(marker) = file.managed_etcd_marker() else { return Ok(Reply::default()) };
    // A marker that makes the configuration invalid would keep the agent from starting again.
    Config::parse(&plan.edited(file)?, file.path(), &|name| std::env::var(name).ok())?;
    let its_step = if table.is_some() { Step::Add } else { Step::Finish };
    if step == its_step {
        if table.is_none() {
            files::create_role_dir(&plan.agent.data_dir, "coordinator")?;
        }
        wal::Disk::system().replace(&marker, format!("{}\n", plan.first_port).as_bytes())?;
    }
    let warning = (step == Step::Check && !etcd_is_installed()).then(|| NO_ETCD.to_owned());
    Ok(Reply { warning, invitation: None })
}

fn written_table(file: &ConfigFile) -> anyhow::Result<Option<toml::Value>> {
    Ok(file.text().parse::<toml::Table>()?.remove("coordinator"))
}

fn by_hand(why: &str) -> Coded {
    host_refused(format!("{why}; see docs/operate/coordinators.md"))
}

fn port_of(listen: &str) -> u16 {
    plimsoll_node::address::port(listen).unwrap_or_default()
}

/// A host that can be converted, or has been.
struct Plan<'a> {
    agent: &'a AgentConfig,
    address: Address,
    first_port: u16,
}

impl<'a> Plan<'a> {
    /// Changes nothing.
    fn check(config: &'a Config, port: u16) -> anyhow::Result<Plan<'a>> {
        let text =
            format!("{} has no [agent], which must be in the same file", config.path.display());
        let agent = config.agent.as_ref().ok_or_else(|| host_refused(text))?;
        let first_port = config.coordinator.as_ref().map_or(port, |own| port_of(&own.listen));
        let plan = Plan { agent, address: Address::of_listener(&agent.listen), first_port };
        let etcd_port = first_port.saturating_add(ETCD_OFFSET);
        let taken = || {
            by_hand(&format!(
                "port {etcd_port} or the next is taken, so set coordinator.managed_etcd yourself"
            ))
        };
        match &config.coordinator {
            Some(own) if own.managed_etcd.is_some() => {}
            _ if etcd_port == u16::MAX => return Err(taken().into()),
            Some(own) => {
                anyhow::ensure!(
                    matches!(own.store, StoreConfig::Folder(_)),
                    by_hand("this coordinator uses your own etcd")
                );
                plan.address.check_ports(etcd_port, 2, "").map_err(|_| taken())?;
            }
            None => {
                let text = "the two ports for etcd are taken; pass --coordinator-port";
                anyhow::ensure!(Ports::check(&plan.host(), first_port)?.etcd, host_refused(text));
                let directory = role_dir(&agent.data_dir, "coordinator");
                let text = format!(
                    "{} is left from another coordinator: move it away",
                    directory.display()
                );
                anyhow::ensure!(
                    !directory.read_dir().is_ok_and(|mut files| files.next().is_some()),
                    host_refused(text)
                );
            }
        }
        Ok(plan)
    }

    fn host(&self) -> Host<'_> {
        let Plan { agent, address, .. } = self;
        Host {
            cluster: &agent.cluster.name,
            name: &agent.name,
            address,
            agent_port: port_of(&agent.listen),
        }
    }

    /// The configuration with `managed_etcd`, and with the whole table if it has none.
    fn edited(&self, file: &ConfigFile) -> anyhow::Result<String> {
        if written_table(file)?.is_none() {
            let (ports, directory) = (
                Ports { first: self.first_port, etcd: true },
                role_dir(&self.agent.data_dir, "coordinator"),
            );
            return Ok(format!(
                "{}\n{}",
                file.text().trim_end(),
                ports.further_table(&self.host(), &directory, "")
            ));
        }
        let mut config: DocumentMut = file.text().parse()?;
        let etcd = self.address.with_port(self.first_port + ETCD_OFFSET);
        config["coordinator"]["managed_etcd"] = toml_edit::value(etcd);
        Ok(config.to_string())
    }
}
