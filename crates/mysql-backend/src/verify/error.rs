//! Errors of reading a table or a server at one record. None of them means that the data differs.

use plimsoll_mysql::server;
use plimsoll_node::Error;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

/// Unknown database, table or column; the definition changed after the snapshot; a lock timeout; a view's table is gone;
/// a sequence or routine is gone.
const CHANGED: [u16; 8] = [1049, 1054, 1146, 1205, 1305, 1356, 1412, 4091];

/// An object was altered, created or dropped after the snapshot was opened.
#[derive(Debug, thiserror::Error)]
#[error("{object} changed during verification: {message}")]
pub struct Changed {
    object: String,
    message: String,
}

/// A statement about `object` has failed.
pub(super) fn about(object: impl Into<String>, error: server::Error) -> Error {
    let object = object.into();
    match error {
        server::Error::Server { code, message, .. } if CHANGED.contains(&code) => {
            Error::wrap(ErrorClass::Retry, Code::VERIFY_NOT_PROVEN, Changed { object, message })
        }
        server::Error::Server { code, state, message } => {
            let message = format!("{message} (while reading {object})");
            server::Error::Server { code, state, message }.into()
        }
        other => other.into(),
    }
}

pub fn unexpected(request: &str) -> Error {
    Error::fatal(
        Code::VERIFY_NOT_PROVEN,
        format!("unexpected response from the server for {request}"),
    )
}

pub fn no_position(why: &str) -> Error {
    let text = format!(
        "cannot match a snapshot of the source to a log position ({why}); try again under less load"
    );
    Error::retry(Code::VERIFY_NOT_PROVEN, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_cannot_be_opened_is_named() {
        let (state, message) = ("HY000".to_owned(), "Failed to read from the .par file".to_owned());
        let refusal = server::Error::Server { code: 1696, state, message };
        assert_eq!(
            about("table shop.orders", refusal).to_string(),
            "the server returned error 1696 (HY000): Failed to read from the .par file (while reading table shop.orders)"
        );
    }
}
