//! Reads the source's binlog as a replica does, from exactly where the log ends (I17).

use crate::error;

pub(crate) mod attach;
pub(crate) mod filter;
pub(crate) mod gap;
pub(crate) mod gtid_baseline;
pub(crate) mod other_server;
mod purge;
pub(crate) mod reader;
pub(crate) mod resume;

/// Durably removes a file of the agent's, if it exists.
pub(crate) fn remove(data_dir: &std::path::Path, name: &str) -> Result<(), plimsoll_node::Error> {
    match std::fs::remove_file(data_dir.join(name)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| std::fs::File::open(data_dir)?.sync_all())
            .map_err(error::state_file),
    }
}

pub(crate) fn bad_start(error: plimsoll_mysql::binlog::BadGtidSet) -> plimsoll_node::Error {
    let code = plimsoll_node::explain::Code::CONFIG_VALUE;
    plimsoll_node::Error::fatal(code, "agent.server.start").because(error)
}
