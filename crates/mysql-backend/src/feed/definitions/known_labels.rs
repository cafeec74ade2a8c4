//! Passes ENUM and SET labels on from one record of definitions to the next.
//!
//! Before version 9, MySQL shows some labels only in rows. Earlier DDL or earlier rows may have shown more of them.

use wal::LogReader;

use super::check::is_same;
use super::tracked::Tracked;
use crate::feed::monitor::Monitor;
use crate::schema::{self, Export};

/// Adds the labels that the log knows at the export's position to the tables that lack them.
pub fn add_known_labels(log: &LogReader, export: &mut Export) {
    let (context, lsn, mut tracked) = (schema::context_of(export), export.lsn, None);
    for exported in
        export.tables.iter_mut().filter(|it| !it.changing && it.definition.0.contains(&b'?'))
    {
        let table = schema::table_of(&context, exported);
        if !schema::has_unknown_labels(&table) {
            continue;
        }
        let tracked = tracked.get_or_insert_with(|| Tracked::before(log, lsn, &Monitor::default()));
        let known = tracked.as_mut().and_then(|tracked| tracked.table(&table.name));
        if let Some(known) = known.filter(|known| is_same(known, &table)) {
            exported.labels.extend(schema::missing_labels(&table, &known));
        }
    }
}
