//! The members that can serve a binlog reader.

use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::{Fleet, Target};

/// An agent's binlog port.
#[derive(Debug, Clone)]
pub(crate) struct BinlogServer {
    pub target: Target,
    /// The SHA-256 of its TLS certificate.
    pub certificate: [u8; 32],
    /// It is the source, or a replica that keeps up.
    pub is_current: bool,
}

impl Fleet {
    /// Whether any agent has announced a binlog port, in service or not.
    pub(crate) fn has_binlog_server(&self) -> bool {
        self.shared.state().topology.servers.values().any(|known| known.binlog.is_some())
    }

    /// Those in service, best first: replicas that keep up in random order, the source, lagging replicas.
    pub(crate) fn binlog_servers(&self) -> Vec<BinlogServer> {
        let (state, now) = (self.shared.state(), Instant::now());
        let source = state.topology.source(now).map(|known| &known.server.name);
        let mut found = Vec::new();
        for (name, known) in &state.topology.servers {
            let (Some(port), Some(_)) = (&known.binlog, known.usable(now)) else { continue };
            let is_source = source == Some(name);
            let target = Target { name: name.clone(), host: port.host.clone(), port: port.port };
            let is_current = is_source || known.keeps_up(now);
            found.push((
                is_source,
                BinlogServer { target, certificate: port.certificate, is_current },
            ));
        }
        found.shuffle(&mut rand::rng());
        found.sort_by_key(|(is_source, server)| (!server.is_current, *is_source));
        found.into_iter().map(|(_, server)| server).collect()
    }
}
