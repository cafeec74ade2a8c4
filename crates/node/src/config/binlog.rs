//! `[agent.binlog]`: the port on which an agent serves the log as a binlog.

use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::RawAgent;
use super::units::in_range;
use super::{RouterTls, address};

/// Each connection holds up to about 2 MiB, and the coordinator's status lists each reader.
const CONNECTIONS: (usize, usize) = (1, 256);

/// A member's binlog server.
#[derive(Debug, Clone)]
pub struct BinlogConfig {
    pub listen: String,
    pub connections: usize,
    /// Without it, a self-signed certificate is offered.
    pub tls: Option<RouterTls>,
}

pub(super) fn validate(agent: &RawAgent, files: &Files) -> Result<Option<BinlogConfig>, Fault> {
    let Some(raw) = &agent.binlog else { return Ok(None) };
    if agent.server.is_none() {
        let fix =
            "remove [agent.binlog]: readers log in with the accounts of a MySQL or MariaDB server";
        return at("agent.server", Err(Problem::Empty(fix)));
    }
    at("agent.binlog.listen", address::check(&raw.listen))?;
    for (other, taken) in [("agent.listen", &agent.listen), ("agent.http", &agent.http)] {
        if raw.listen == *taken {
            let problem = Problem::SameAddress { address: taken.clone(), other: other.to_owned() };
            return at("agent.binlog.listen", Err(problem));
        }
    }
    at("agent.binlog.connections", in_range(raw.connections, CONNECTIONS))?;
    let tls = raw.tls.as_ref().map(|tls| RouterTls {
        cert: files.path(tls.cert.clone()),
        key: files.path(tls.key.clone()),
    });
    Ok(Some(BinlogConfig { listen: raw.listen.clone(), connections: raw.connections, tls }))
}
