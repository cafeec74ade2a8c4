//! Why a statement found no server.

use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use plimsoll_node::token;

/// Nobody may serve it now. Says who is missing, and for how long it was waited.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unserved {
    /// No coordinator has answered since the start.
    #[error(
        "the cluster topology is not known yet: no answer from a coordinator ({coordinators}) for {:.1} s",
        .since.as_secs_f64()
    )]
    Unknown {
        /// Who was asked.
        coordinators: String,
        /// Since the start.
        since: Duration,
    },
    /// Nobody takes writes.
    #[error("no writable source is available: {why}")]
    NoSource {
        /// Who should, and what is known of it.
        why: String,
    },
    /// A strong or bounded read: no timestamp was closed in time.
    #[error(
        "cannot guarantee a fresh read within {:.1} s: the source's agent has published no closed \
         timestamp ({why})",
        .waited.as_secs_f64()
    )]
    NotClosed {
        /// The source, as it is known.
        why: String,
        /// How long.
        waited: Duration,
    },
    /// No server shows what the read must see.
    #[error("no server caught up with this read's consistency level within {:.1} s: {why}", .waited.as_secs_f64())]
    NoneFresh {
        /// Each server, and what keeps it.
        why: String,
        /// How long.
        waited: Duration,
    },
    /// The source's agent does not know a transaction that its server named.
    #[error(
        "{source_name} has committed {gtid}, but its agent did not report the commit timestamp \
         within {:.1} s: the write succeeded, only its token is missing",
        .waited.as_secs_f64()
    )]
    NotNamed {
        /// The transaction.
        gtid: String,
        /// Where it was committed.
        source_name: String,
        /// How long.
        waited: Duration,
    },
    /// What a server's OK named is no transaction.
    #[error("{0:?} is not a valid GTID")]
    BadName(String),
    /// The client's token.
    #[error(transparent)]
    Token(#[from] token::Error),
}

impl Unserved {
    /// `Retry` for what time repairs; `Fatal` for a wrong question.
    pub fn class(&self) -> ErrorClass {
        match self {
            Unserved::BadName(_) | Unserved::Token(_) => ErrorClass::Fatal,
            _ => ErrorClass::Retry,
        }
    }

    /// Its page.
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
