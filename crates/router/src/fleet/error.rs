//! Why a statement found no server.

use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use plimsoll_node::token;

/// No server can run the statement now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unserved {
    /// No coordinator has answered since the start.
    #[error(
        "the cluster topology is not known yet: no answer from a coordinator ({coordinators}) for {:.1} s",
        .since.as_secs_f64()
    )]
    Unknown { coordinators: String, since: Duration },
    /// No server takes writes.
    #[error("no writable source is available: {why}")]
    NoSource {
        /// The state of each server.
        why: String,
    },
    /// A strong or bounded read: no timestamp was closed in time.
    #[error(
        "cannot guarantee a fresh read within {:.1} s: the source's agent has published no closed \
         timestamp ({why})",
        .waited.as_secs_f64()
    )]
    NotClosed {
        /// The state of each server.
        why: String,
        waited: Duration,
    },
    /// No server is fresh enough for the read.
    #[error("no server caught up with this read's consistency level within {:.1} s: {why}", .waited.as_secs_f64())]
    NoneFresh {
        /// The state of each server.
        why: String,
        waited: Duration,
    },
    /// The source's agent does not know a GTID that its server reported.
    #[error(
        "{source_name} has committed {gtid}, but its agent did not report the commit timestamp \
         within {:.1} s: the write succeeded, only its token is missing",
        .waited.as_secs_f64()
    )]
    NotNamed { gtid: String, source_name: String, waited: Duration },
    /// A server's OK packet has an invalid GTID.
    #[error("{0:?} is not a valid GTID")]
    BadName(String),
    #[error(transparent)]
    Token(#[from] token::Error),
}

impl Unserved {
    /// `Retry` for temporary conditions, `Fatal` for invalid input.
    pub fn class(&self) -> ErrorClass {
        match self {
            Unserved::BadName(_) | Unserved::Token(_) => ErrorClass::Fatal,
            _ => ErrorClass::Retry,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Unserved::Unknown { .. } => Code::CLUSTER_UNKNOWN,
            Unserved::NoSource { .. } => Code::NO_SOURCE,
            Unserved::NotClosed { .. } => Code::NOT_CLOSED,
            Unserved::NoneFresh { .. } => Code::NONE_FRESH,
            Unserved::NotNamed { .. } | Unserved::BadName(_) => Code::NOT_NAMED,
            Unserved::Token(error) => error.code(),
        }
    }
}
