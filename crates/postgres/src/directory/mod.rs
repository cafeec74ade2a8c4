//! The server's data directory, and PostgreSQL's programs that work on it.
//!
//! `files` writes into the directory, `programs` finds and runs the programs, `postmaster` starts and stops the
//! server, and `control` reads its control file. `copy` runs `pg_rewind` and `pg_basebackup`, `config` keeps the
//! server's configuration across those, and `archive` looks after its WAL archive. `diverged_wal` saves what a rewind
//! removes, and `server_log` finds why the server has exited. `requirements` checks this host before a copy. `slots`
//! adds logical slots to a stopped standby. `staging` replaces the data with a complete copy, and `resume` completes
//! an interrupted one.
//!
//! An agent that runs as root does all of it as the directory's owner.

mod archive;
mod config;
pub mod control;
pub mod copy;
mod diverged_wal;
pub mod files;
pub mod pid_file;
mod postmaster;
pub mod programs;
mod requirements;
mod resume;
pub mod server_log;
pub mod slots;
pub mod staging;
mod torn_record;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use plimsoll_node::address;
use plimsoll_node::config::PostgresServerConfig;

use super::error::{Error, Kind};

/// A member's data directory.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    /// The member's server.
    pub config: PostgresServerConfig,
    /// The agent's own `data_dir`, for saved files and the programs' output.
    pub work: PathBuf,
}

/// Names the action and the file in an I/O error.
pub fn failed(action: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error| Error::new(Kind::Program, format!("{what}: {error}"))
}

impl DataDirectory {
    pub fn path(&self) -> &Path {
        &self.config.data_directory
    }

    /// The user and group that the server runs as. The agent must be that user, or root.
    pub fn owner(&self) -> Result<(u32, u32), Error> {
        let unfit = |why: String| {
            Error::new(
                Kind::Unfit,
                format!("agent.postgres_server.data_directory = {}: {why}", self.path().display()),
            )
        };
        let found = fs::metadata(self.path());
        let found = found.map_err(|error| {
            unfit(format!("{error}; it must exist and belong to the server's system user"))
        })?;
        let agent = rustix::process::geteuid();
        if found.uid() == 0 {
            return Err(unfit(
                "it belongs to root, and PostgreSQL does not run as root; chown it to postgres"
                    .to_owned(),
            ));
        }
        if !agent.is_root() && agent.as_raw() != found.uid() {
            return Err(unfit(format!(
                "it belongs to user {}; run the agent as that user",
                found.uid()
            )));
        }
        Ok((found.uid(), found.gid()))
    }

    /// Checks that this is the data directory of the server whose `postmaster.pid` contains `pid_file`.
    pub fn confirm(&self, pid_file: &str) -> Result<(), Error> {
        self.owner()?;
        let ours = fs::read_to_string(self.path().join("postmaster.pid")).unwrap_or_default();
        // The process, its directory, its start time and its port.
        if ours.lines().take(4).eq(pid_file.lines().take(4)) {
            return Ok(());
        }
        let (server, theirs) =
            (&self.config.connection, pid_file.lines().nth(1).unwrap_or_default());
        let why = format!(
            "the server at {} does not run from agent.postgres_server.data_directory = {}, but from {theirs} on its \
             host: the agent must run on the server's host",
            address::join(&server.host, server.port),
            self.path().display()
        );
        Err(Error::new(Kind::Unfit, why))
    }
}
