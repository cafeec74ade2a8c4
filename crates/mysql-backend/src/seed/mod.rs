//! Replaces the contents of a replica's server with a [snapshot](crate::snapshot) of another server (I21).
//!
//! `message` is what the two agents exchange, with the rows in the format of LOAD DATA (`rows`). [`Target`] marks the
//! server, empties it, creates the objects (`definition`, `objects`, `views`, `stand_in`, `accounts`), and finally writes the checkpoint.
//! [`Loaders`] insert the rows (`load`, `json`) and build the indexes, in several sessions.
//! A table that the server has already can be `kept`, and then only its `difference` is copied.

mod accounts;
mod definition;
mod difference;
mod json;
mod kept;
mod load;
mod download;
mod loaders;
pub mod message;
mod objects;
mod programs;
mod rows;
mod stand_in;
mod target;
mod views;

pub use accounts::is_installation_account;
pub use difference::Comparison;
pub use download::{Download, Piece};
pub use loaders::{Loaders, SESSIONS_MAX};
pub use rows::Rows;
pub use target::{Found, Prepared, Target, has_privileges, user_data};

/// For the fuzzer: reads any bytes as a message of rows, a table's definition, and a JSON document with its types.
pub fn fuzz(bytes: &[u8]) {
    let _ = Rows::decode(bytes);
    crate::snapshot::labels::fuzz(bytes);
    let (document, listed) =
        bytes.split_at(crate::snapshot::outline::find(bytes, b"\n").unwrap_or(0));
    let _ = json::replacements(&rows::unescape(document), listed);
    let _ = stand_in::sequences(bytes, "d");
    for number in stand_in::ERRORS {
        let _ = stand_in::for_error(listed, "d", number, &String::from_utf8_lossy(document));
    }
    if let Some(mut definition) = definition::Definition::parse(bytes) {
        definition.inherit_collation();
        definition.take_plain_indexes();
        assert!(!definition.split_counter().0.is_empty());
    }
}
