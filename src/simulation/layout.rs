//! The machines of a simulation run, and their configuration.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::random::Random;
use crate::cluster::MemberName;
use crate::config::{
    AgentConfig, AgentServer, Backend, ClusterConfig, Config, CoordinatorConfig, HttpAccess, Keep,
    MemberConfig, Secret, ServerConfig, StoreConfig, TlsMode,
};

/// The number of machines in each role.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub members: usize,
    /// This many members, from the first, have a server. The others are witnesses.
    pub servers: usize,
    /// Timestamp servers.
    pub timestamps: usize,
    pub coordinators: usize,
    /// The clients write wherever a router on their machine sends them.
    pub has_router: bool,
}

pub(super) fn cluster() -> ClusterConfig {
    let secrets = vec![Secret::new("a secret of sixteen bytes and more")];
    ClusterConfig { name: "simulated".to_owned(), secrets, tls: None }
}

/// A file with only the required keys.
fn defaults() -> Config {
    let text = "
        cluster = { name = 'c', secret_env = 'S' }
        http = { token_env = 'S' }
        agent = { name = 'a', data_dir = 'a', listen = 'h:1', http = 'h:2', coordinators = ['h:3'], server.password_env = 'S' }
        coordinator = { data_dir = 'c', listen = 'h:3', http = 'h:4', source = 'a', tolerate = 0, members = [{ name = 'a', listen = 'h:1' }] }";
    Config::parse(text, Path::new(""), &|_| Some("x".repeat(16))).unwrap()
}

impl Layout {
    /// Usually three members. Half of the runs have witnesses.
    pub fn new(random: &mut Random) -> Layout {
        let members = if random.below(8) == 0 { 5 } else { 3 };
        let servers = members - random.below(2) * (members / 2);
        Layout {
            members,
            servers,
            timestamps: [1, 3][random.below(2)],
            coordinators: 2,
            has_router: false,
        }
    }

    /// The number of members and coordinators.
    pub(crate) fn machines(self) -> usize {
        self.members + self.coordinators
    }

    /// Every machine but this one.
    pub fn beside(self, one: usize) -> impl Iterator<Item = usize> {
        (0..self.machines()).filter(move |other| *other != one)
    }

    /// Members first, then coordinators.
    pub fn machine(self, index: usize) -> String {
        match index.checked_sub(self.members) {
            None => format!("s{}", index + 1),
            Some(index) => format!("c{}", index + 1),
        }
    }

    pub fn has_server(self, index: usize) -> bool {
        index < self.servers
    }

    pub(crate) fn agent_config(self, index: usize) -> AgentConfig {
        let (name, defaults) = (self.machine(index), defaults().into_agent().unwrap());
        let own = defaults.server().unwrap().clone();
        let connection =
            ServerConfig { host: name.clone(), tls: TlsMode::Disabled, ..own.connection.clone() };
        let server_id = 100 + index as u32;
        let server = AgentServer { connection, server_id, max_transaction_bytes: 1 << 20, ..own };
        AgentConfig {
            cluster: cluster(),
            name: MemberName::new(&name).unwrap(),
            data_dir: PathBuf::from(format!("/simulated/{name}")),
            listen: format!("{name}:7000"),
            http: format!("{name}:7001"),
            access: HttpAccess::default(),
            coordinators: (0..self.coordinators).map(|one| format!("c{}:7100", one + 1)).collect(),
            segment_bytes: 1 << 16,
            recompress_after: None,
            keep: Keep::default(),
            backend: if self.has_server(index) { Backend::Mysql(server) } else { Backend::Witness },
            ..defaults
        }
    }

    pub(crate) fn coordinator_config(self, index: usize) -> CoordinatorConfig {
        let named = |index: usize| MemberConfig {
            name: MemberName::new(self.machine(index)).unwrap(),
            listen: format!("{}:7000", self.machine(index)),
            witness: !self.has_server(index),
            domain: None,
        };
        CoordinatorConfig {
            cluster: cluster(),
            store: StoreConfig::Folder(PathBuf::new()),
            listen: format!("{}:7100", self.machine(self.members + index)),
            http: format!("{}:7101", self.machine(self.members + index)),
            access: HttpAccess::default(),
            source: MemberName::new(self.machine(0)).unwrap(),
            tolerate: 1,
            timestamps: self.timestamps,
            members: (0..self.members).map(named).collect(),
            agent_grace: Duration::from_secs(3),
            promote_pause: Duration::from_secs(1),
            ..defaults().into_coordinator().unwrap()
        }
    }
}
