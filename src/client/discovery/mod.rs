//! Finds the cluster's HTTP addresses and credentials in the configuration file.
//!
//! Flags and environment variables override the file. The file is `--config`, or else the default one.
//! The user did not choose the default file, so if the command line names an address, that file is
//! used only if it is usable and the address belongs to its cluster. Its token goes nowhere else.

mod address;
mod leader;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{Addresses, ConfigFile, HttpAccess};

pub(crate) use self::address::{dashboard, of_member};
pub(crate) use self::leader::{Leader, is_foreign_loopback};
use crate::cluster::causes;
use crate::explain::{Code, Coded};
use crate::http::{Client, Credentials};
use crate::terminal::default_config;
use crate::terminal::failure::Usage;

/// For the coordinators to name their leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The lookup timeout when checking a named address. Shorter, because the command may be for another cluster.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Credentials, and the configuration file that applies to this command, if one does.
#[derive(Clone)]
pub(crate) struct Discovery {
    credentials: Credentials,
    access: HttpAccess,
    file: Option<ConfigFile>,
    addresses: Addresses,
}

impl Discovery {
    /// `named` are the addresses given with `flag`, which is `--coordinator` or `--agent`.
    pub fn new(
        credentials: &Credentials,
        flag: &str,
        named: &[String],
    ) -> anyhow::Result<Discovery> {
        let path = match credentials.config() {
            Some(path) => path.to_owned(),
            None if named.is_empty() => {
                default_config::existing(&format!("--config FILE or {flag} HOST:PORT"))?
            }
            None => return Ok(Discovery::for_named(credentials, named)),
        };
        Discovery::with_file(credentials, ConfigFile::read(&path)?)
    }

    /// Takes whatever `credentials` lack from `file`.
    pub fn with_file(credentials: &Credentials, file: ConfigFile) -> anyhow::Result<Discovery> {
        let (access, addresses) = (file.http(!credentials.has_token())?, file.addresses()?);
        Ok(Discovery { credentials: credentials.clone(), access, file: Some(file), addresses })
    }

    fn for_named(credentials: &Credentials, named: &[String]) -> Discovery {
        let from_default = || {
            let file = ConfigFile::read(&default_config::path()).ok()?;
            let found = Discovery::with_file(credentials, file).ok()?;
            (found.client(CHECK_TIMEOUT).is_ok() && found.owns(named)).then_some(found)
        };
        // With an address and a token, the command line is complete.
        let found = if credentials.has_token() { None } else { from_default() };
        found.unwrap_or_else(|| Discovery {
            credentials: credentials.clone(),
            access: HttpAccess::default(),
            file: None,
            addresses: Addresses::default(),
        })
    }

    /// Whether every address is an HTTP port of the file's cluster.
    fn owns(&self, named: &[String]) -> bool {
        let all_in = |known: &[String]| named.iter().all(|one| address::is_among(one, known));
        let mut known = [self.configured_coordinators(), self.own_agent()].concat();
        if all_in(&known) {
            return true;
        }
        let Ok(leader) = self.leader(CHECK_TIMEOUT) else { return false };
        known.extend(leader.agents());
        known.extend(leader.http().ok());
        all_in(&known)
    }

    /// The file that `--config` named.
    pub fn chosen_file(&self) -> Option<&Path> {
        self.credentials.config()
    }

    pub fn file(&self) -> Option<&ConfigFile> {
        self.file.as_ref()
    }

    /// A client whose requests may each take `timeout`.
    pub fn client(&self, timeout: Duration) -> anyhow::Result<Client> {
        Ok(Client::with_access(&self.credentials, &self.access, timeout)?)
    }

    /// Fails if the file gives no way to find a coordinator.
    pub fn require_coordinator(&self) -> Result<(), Usage> {
        if self.configured_coordinators().is_empty() && self.addresses.coordinators_wire.is_empty()
        {
            return Err(Usage(format!(
                "{} names no coordinator; {ADD_COORDINATOR}",
                self.file_name()
            )));
        }
        Ok(())
    }

    /// The HTTP address of a running coordinator: the first configured one that answers, or else the
    /// one that the leader announces on its wire port.
    pub fn coordinator(&self, client: &Client) -> anyhow::Result<String> {
        let mut failures = Vec::new();
        for address in self.configured_coordinators() {
            match client.get(&address, "/healthz") {
                Ok(answer) if answer.status == 200 => return Ok(address),
                Ok(answer) => failures.push(format!("{address}: HTTP status {}", answer.status)),
                Err(error) => failures.push(causes(&error)),
            }
        }
        if !self.addresses.coordinators_wire.is_empty() {
            match self.leader(LOOKUP_TIMEOUT).and_then(|leader| leader.http()) {
                Ok(address) => return Ok(address),
                Err(error) => failures.push(causes(error.as_ref())),
            }
        }
        let text = format!(
            "cannot find a running coordinator from {}: {}. Start the coordinator if it is down; \
             otherwise {ADD_COORDINATOR}",
            self.file_name(),
            failures.join("; ")
        );
        Err(Coded::new(Code::COORDINATOR_UNREACHABLE, text).into())
    }

    /// The addresses at which the file's own agent may answer; none if the file has no `[agent]`.
    pub fn own_agent(&self) -> Vec<String> {
        self.addresses.agent.iter().flat_map(address::on_this_host).collect()
    }

    /// One address of each coordinator that the file names.
    pub fn coordinator_addresses(&self) -> Vec<String> {
        let Addresses { coordinators_wire: wire, coordinators_http: http, coordinator, .. } =
            &self.addresses;
        match coordinator {
            Some(own)
                if wire.len().max(http.len()) <= 1
                    && address::dialable(&own.listen) == own.listen =>
            {
                vec![own.listen.clone()]
            }
            _ if wire.len() >= http.len() => wire.clone(),
            _ => http.clone(),
        }
    }

    fn configured_coordinators(&self) -> Vec<String> {
        let own = self.addresses.coordinator.iter().flat_map(address::on_this_host);
        self.addresses.coordinators_http.iter().cloned().chain(own).collect()
    }

    fn leader(&self, timeout: Duration) -> anyhow::Result<Leader> {
        let file = self.file.as_ref().context("there is no configuration file")?;
        let cluster = file
            .cluster()
            .context("asking a coordinator for its HTTP address needs the cluster secret")?;
        Leader::find(&cluster, &wire_addresses(file)?, timeout)
    }

    pub fn file_name(&self) -> String {
        self.file.as_ref().map_or_else(String::new, |file| file.path().display().to_string())
    }
}

/// The wire ports of the coordinators that `file` names, and of those that its agent or router has discovered.
pub(crate) fn wire_addresses(file: &ConfigFile) -> anyhow::Result<Vec<String>> {
    let Addresses { coordinators_wire: mut all, coordinator, router_data_dir, .. } =
        file.addresses()?;
    let own = coordinator.map(|own| address::dialable(&own.listen));
    let disk = wal::Disk::system();
    let directories = file.agent(&[]).map(|own| own.data_dir).into_iter().chain(router_data_dir);
    let saved = directories
        .flat_map(|directory| crate::report::saved_coordinators::load(&disk, &directory));
    for address in own.into_iter().chain(saved) {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    Ok(all)
}

const ADD_COORDINATOR: &str = "pass --coordinator HOST:PORT, or add coordinators = [\"HOST:PORT\"] \
    to the file's [http] table (HOST:PORT is the coordinator's HTTP address, coordinator.http)";
