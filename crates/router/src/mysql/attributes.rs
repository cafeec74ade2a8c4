//! The router's own query attributes. [pure]

use plimsoll_mysql::protocol::server::attributes::Attributes;

use crate::level::{BadReadOptions, ReadOptions};

/// The prefix of their names.
pub const OWN: &[u8] = b"plimsoll_";

/// The read options in query attributes. An invalid `plimsoll_…` attribute is an error.
pub fn read_options(attributes: Attributes<'_>) -> Result<ReadOptions, BadReadOptions> {
    let (mut own, mut request) = (ReadOptions::default(), ReadOptions::default());
    for (name, value) in attributes {
        let Some(name) = name.strip_prefix(OWN) else { continue };
        let name = if name == b"timestamp" { b"after" } else { name };
        let options = if name == b"request_token" { &mut request } else { &mut own };
        // An empty token is none.
        if name != b"after" || !value.is_empty() {
            options.add(&String::from_utf8_lossy(name), &String::from_utf8_lossy(value))?;
        }
    }
    Ok(own.or(request))
}
