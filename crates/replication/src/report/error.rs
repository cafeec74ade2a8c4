//! Errors of requests to the coordinator.

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// None of the coordinators could be asked, or none answered in time. Whether the request was
    /// carried out is not known: a grant may have been given; asking again gives a newer one.
    #[error("no answer from a coordinator ({})", .coordinators.join(", "))]
    NoAnswer { coordinators: Vec<String> },
    /// The coordinator refused the request for now.
    #[error("the coordinator refused the request: {reason}")]
    Refused { code: Code, reason: String },
    /// A newer grant exists.
    #[error("the coordinator has granted a newer epoch")]
    Fenced,
    /// The reply does not fit the request, because of a version mismatch or a bug.
    #[error("the coordinator answered {got} to a request for {asked}")]
    Unexpected { asked: &'static str, got: &'static str },
    /// The link has been stopped.
    #[error("the link to the coordinator has stopped")]
    Stopped,
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::NoAnswer { .. } | Error::Refused { .. } => ErrorClass::Retry,
            Error::Fenced => ErrorClass::Fenced,
            Error::Unexpected { .. } | Error::Stopped => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::NoAnswer { .. } => Code::NO_COORDINATOR,
            Error::Refused { code, .. } => *code,
            Error::Fenced => Code::FENCED,
            Error::Unexpected { .. } => Code::COORDINATOR_ANSWER,
            Error::Stopped => Code::DEFECT,
        }
    }
}

plimsoll_node::wrap_errors!(Error);
