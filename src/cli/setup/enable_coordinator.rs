//! `plimsoll coordinator enable`: gives a host of an older cluster the `[coordinator]` table that `join` writes.

use std::path::Path;
use std::process::ExitCode;

use plimsoll_node::config::{AgentConfig, Config, ConfigFile, CoordinatorConfig, StoreConfig};

use super::address::Address;
use super::config_text::{Host, string};
use super::coordinator_table::{DEFAULT_PORT, Ports};
use super::files;
use super::host_refused;
use crate::cli::client::api::{Api, CoordinatorAddress};
use crate::cli::inspect::status::fetch;
use crate::cli::terminal::output::{note, say};

/// From a coordinator's first port to that of its etcd node.
const ETCD_OFFSET: u16 = 3;

/// `port` is the first of five, for a host that has no coordinator yet.
pub(crate) fn run(path: &Path, port: Option<u16>) -> anyhow::Result<ExitCode> {
    let (config, file) = (Config::load(path)?, ConfigFile::read(path)?);
    let name = path.display();
    let Some(agent) = &config.agent else {
        return Err(
            host_refused(format!("{name} has no [agent], which must be in the same file")).into()
        );
    };
    let text = match &config.coordinator {
        Some(own) if own.managed_etcd.is_some() => {
            say(format!("{name} has coordinator.managed_etcd already; nothing was changed."))?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(own) => with_managed_etcd(file.text(), agent, own)?,
        None => format!("{}\n{}", file.text().trim_end(), new_table(path, agent, port)?),
    };
    files::edit_config(path, &text)?;
    say(format!(
        "Changed [coordinator] in {name}. Apply it with `systemctl reload plimsoll`, or with SIGHUP to `plimsoll up`."
    ))?;
    Ok(ExitCode::SUCCESS)
}

fn port_of(listen: &str) -> u16 {
    listen.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or_default()
}

fn with_managed_etcd(
    text: &str,
    agent: &AgentConfig,
    own: &CoordinatorConfig,
) -> anyhow::Result<String> {
    let by_hand = |why: &str| host_refused(format!("{why}; see docs/concepts/failover.md"));
    anyhow::ensure!(
        matches!(own.store, StoreConfig::Folder(_)),
        by_hand("this coordinator uses your own etcd")
    );
    let (address, port) =
        (Address::of_listener(&agent.listen), port_of(&own.listen).saturating_add(ETCD_OFFSET));
    anyhow::ensure!(
        port < u16::MAX && address.check_ports(port, 2, "").is_ok(),
        by_hand(&format!(
            "port {port} or the next is taken, so set coordinator.managed_etcd yourself"
        ))
    );
    if !plimsoll_coordinator::etcd_is_installed() {
        note("warning: etcd is not installed; install it now or later (Debian: etcd-server)");
    }
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let is_header =
        |line: &String| line.split('#').next().is_some_and(|code| code.trim() == "[coordinator]");
    let header = lines.iter().position(is_header);
    let header = header
        .ok_or_else(|| by_hand("no line is `[coordinator]`, so set managed_etcd yourself"))?;
    lines.insert(header + 1, format!("managed_etcd = {}", string(&address.with_port(port))));
    Ok(lines.join("\n") + "\n")
}

fn new_table(path: &Path, agent: &AgentConfig, port: Option<u16>) -> anyhow::Result<String> {
    let (_, extras) = fetch(&Api::new(CoordinatorAddress::of(path))?)?;
    let first = "run this on the coordinator's host first, and reload Plimsoll there";
    anyhow::ensure!(!extras.coordinators.is_empty(), host_refused(first));
    let address = &Address::of_listener(&agent.listen);
    let host = Host {
        cluster: &agent.cluster.name,
        name: &agent.name,
        address,
        agent_port: port_of(&agent.listen),
    };
    let ports = Ports::check(&host, port.unwrap_or(DEFAULT_PORT))?;
    anyhow::ensure!(
        ports.etcd,
        host_refused("the two ports for etcd are taken; pass --coordinator-port")
    );
    ports.warn();
    let directory = files::create_role_dir(&agent.data_dir, "coordinator")?;
    let text = format!("{} is left from another coordinator: move it away", directory.display());
    anyhow::ensure!(
        !directory.read_dir().is_ok_and(|mut files| files.next().is_some()),
        host_refused(text)
    );
    Ok(ports.further_table(&host, &directory, ""))
}
