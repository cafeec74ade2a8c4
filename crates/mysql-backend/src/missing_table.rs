//! Reads a table that a server may not have yet.

use plimsoll_mysql::server;

/// No such database; no such table.
const MISSING: [u16; 2] = [1049, 1146];

/// An empty result, where the table does not exist.
pub(crate) fn unless_missing<T: Default>(
    result: Result<T, server::Error>,
) -> Result<T, server::Error> {
    match result {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => {
            Ok(T::default())
        }
        result => result,
    }
}
