//! Reads the body and the session settings of an event that holds a statement.

use bytes::Bytes;

use super::Error;
use crate::binlog::{self, Checksum, Event, EventKind, QueryEvent, StatusVars};
use crate::flavor::Flavor;

/// The body of a QUERY event, or of an EXECUTE_LOAD_QUERY event in the same layout.
pub fn query_body(event: &Event, checksum: Checksum) -> Result<Option<Bytes>, Error> {
    /// Length of a QUERY event's fixed fields, and of the file fields that LOAD DATA adds.
    const FIXED: usize = 13;
    Ok(match event.header.kind {
        EventKind::QUERY => Some(event.raw.slice_ref(event.body(checksum)?)),
        EventKind::EXECUTE_LOAD_QUERY => {
            let mut reader = binlog::reader::Reader::new(event.body(checksum)?, "LOAD DATA");
            let (fixed, _file) = (reader.take(FIXED)?, reader.take(FIXED)?);
            Some([fixed, reader.rest()].concat().into())
        }
        _ => None,
    })
}

/// The settings and flavor under which the statement of `event` is read, once it is converted to Unicode.
pub fn unicode_session(event: &Event) -> (StatusVars<'static>, Flavor) {
    // A checksum would only lengthen the event's own text, which is not used.
    let body = query_body(event, Checksum::None).ok().flatten().unwrap_or_default();
    let session = QueryEvent::decode(&body).and_then(|query| query.session()).unwrap_or_default();
    // MySQL logs this variable with every statement.
    let is_mysql = session.default_collation_for_utf8mb4.is_some();
    let flavor = if is_mysql { Flavor::Mysql } else { Flavor::Mariadb };
    (StatusVars { sql_mode: session.sql_mode, ..StatusVars::default() }, flavor)
}
