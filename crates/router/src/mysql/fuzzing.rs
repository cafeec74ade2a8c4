//! Entry points for the fuzz targets into parsers that are private to this crate.

use super::held::{Ended, Held};
use super::literal::Rows;
use crate::statement::Facts;
use crate::statement::changes::{Context, changes};

/// The bytes as SQL that changes a session, and as the server's answer to a query about that.
pub fn session_state(bytes: &[u8], facts: &Facts) {
    let context = Context { facts, database: Some(b"d"), parameters: &[Some(bytes), None] };
    let mut held = Held::default();
    for failed in [None, Some(1146)] {
        held.apply(changes(bytes, &context), Ended { failed, leaves_state: false });
        assert!(held.binds() || !held.pins_reads(), "what pins reads is lost with the connection");
    }
    let mut rows = Rows::default();
    for column in bytes.rchunks(6).take(4) {
        rows.add_column(column);
    }
    if rows.add_row(bytes).is_ok() {
        drop((rows.number(), rows.literal(0, true), rows.literal(0, false)));
    }
}
