//! Errors of the archive. No COMMIT ever waits for one.

use plimsoll_node::Error;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use wal::Lsn;

#[derive(Debug, thiserror::Error)]
#[error("the archive {url} does not contain LSN {lsn}")]
pub struct Gap {
    pub url: String,
    /// The first missing record.
    pub lsn: Lsn,
}

impl From<Gap> for Error {
    fn from(gap: Gap) -> Error {
        Error::wrap(ErrorClass::Fatal, Code::ARCHIVE_GAP, gap)
    }
}

pub(super) fn storage(url: &str, action: &str, error: object_store::Error) -> Error {
    use object_store::Error::{PermissionDenied, Unauthenticated};
    let code = match error {
        PermissionDenied { .. } | Unauthenticated { .. } => Code::ARCHIVE_DENIED,
        _ => Code::ARCHIVE_AWAY,
    };
    Error::retry(code, format!("the archive {url} failed to {action}")).because(error)
}

pub(super) fn corrupt(url: &str, error: wal::Error) -> Error {
    Error::fatal(Code::ARCHIVE_DAMAGED, format!("the archive {url} has a corrupt object"))
        .because(error)
}

/// Both have the record `lsn`, with different contents.
pub(super) fn diverged(url: &str, lsn: Lsn) -> Error {
    let text = format!(
        "the archive {url} and this log have different histories: they diverge at or before LSN {lsn}"
    );
    Error::fatal(Code::ARCHIVE_DIFFERS, text)
}
