//! Why a server was not repaired.

use plimsoll_mysql::server;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

/// Why a server was not repaired.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A COMMIT waits for an ACK.
    #[error(
        "{waiting} COMMITs wait for the quorum at this server, and changing some settings would \
         let them return without it: restore the quorum first, then try again"
    )]
    Waiting {
        /// How many.
        waiting: u64,
    },
    /// The server refused a statement.
    #[error("{statement}: {source}")]
    Refused {
        /// What was run.
        statement: String,
        /// What the server says.
        #[source]
        source: server::Error,
    },
    /// The server could not be asked.
    #[error(transparent)]
    Server(#[from] server::Error),
}

impl Error {
    /// What a supervisor would do about it.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Waiting { .. } => ErrorClass::Retry,
            Error::Refused { source, .. } | Error::Server(source) => source.class(),
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::Waiting { .. } => Code::COMMITS_WAIT_MEANWHILE,
            Error::Refused { source, .. } | Error::Server(source) => source.code(),
        }
    }
}
