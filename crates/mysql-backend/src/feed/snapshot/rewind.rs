//! Plans the [`CatchUp`] before a snapshot continues: which tables it must read again.

use std::sync::Arc;

use wal::{LogReader, Lsn};

use super::{CatchUp, Cursor, Options};
use crate::catalog::TableName;
use crate::feed::cascades::Reach;
use crate::feed::definitions::scan;
use crate::feed::foreign_keys::Attempt;
use crate::feed::monitor::Monitor;
use crate::feed::{self, Committed, Content, Definitions, Encoder, Language, Out, Tables};
use crate::schema;

impl CatchUp {
    /// For the records after `after`, up to the snapshot's. Reads them first, and moves the cursor back to a table whose
    /// rows DDL or a cascade may have made incomplete.
    pub fn new(
        log: &LogReader,
        (after, through): (Option<Lsn>, Lsn),
        mut cursor: Cursor,
        options: &Options,
        definitions: Arc<Definitions>,
    ) -> CatchUp {
        let same = |one: &str, other: &str| one.to_lowercase() == other.to_lowercase();
        let (tables, keeps_all) = (&options.tables, options.has_destination);
        let mut added = options.snapshot_tables(Some(&cursor));
        if cursor.reads_all && cursor.table == TableName::default() {
            return CatchUp { cursor, added, through, keeps_all, attempt: Attempt::Plain };
        }
        let scanned = scan(log, Lsn::after(after)..=through, &Monitor::default(), |_, ddl| {
            let current = cursor.table.clone();
            let is_current = |it: &TableName| same(&it.0, &current.0) && same(&it.1, &current.1);
            // Its key may have changed.
            if ddl.tables.iter().any(is_current)
                || ddl.database.as_ref().is_some_and(|name| same(name, &current.0))
            {
                cursor.rewind(&current);
            }
            // With `lower_case_table_names`, the server has the second spelling.
            let spellings =
                |it: &TableName| [it.clone(), (it.0.to_lowercase(), it.1.to_lowercase())];
            let mut named: Vec<_> = ddl.tables.iter().flat_map(spellings).collect();
            named.retain(|table| ddl.moves_rows() && tables.wants_name(&table.0, &table.1));
            let is_added = |table: &TableName| added.wants_name(&table.0, &table.1);
            if !named.iter().any(is_added) {
                return;
            }
            // Rows that the reader lacks may now be in a table that it was thought to have.
            if !named.iter().all(is_added) {
                cursor.reads_all = true;
                added = Tables::default();
            }
            for table in &named {
                cursor.rewind(table);
            }
        });
        let mut catch_up = CatchUp { cursor, added, through, keeps_all, attempt: Attempt::Plain };
        match scanned.and_then(|()| cascades(log, after, &catch_up, options, definitions)) {
            Ok(cascades) => catch_up.rewind_for(&cascades),
            // The records are only in the archive.
            Err(_) => catch_up.cursor.rewind(&TableName::default()),
        }
        catch_up
    }

    /// A reader cannot follow a cascade through a table of which it lacks rows.
    fn rewind_for(&mut self, cascades: &[Arc<Reach>]) {
        loop {
            let before = self.cursor.clone();
            for reach in cascades {
                let name = |table: &schema::TableName| (table.database.clone(), table.name.clone());
                let is_added = |table: &TableName| self.added.wants_name(&table.0, &table.1);
                if !reach
                    .needed
                    .iter()
                    .map(name)
                    .any(|table| is_added(&table) && table >= self.cursor.table)
                {
                    continue;
                }
                if !reach.changed.iter().map(name).all(|table| is_added(&table)) {
                    (self.cursor.reads_all, self.added) = (true, Tables::default());
                }
                reach.changed.iter().for_each(|table| self.cursor.rewind(&name(table)));
            }
            if self.cursor == before {
                return;
            }
        }
    }
}

/// What the cascades reach between the record `after` and the snapshot.
fn cascades(
    log: &LogReader,
    after: Option<Lsn>,
    catch_up: &CatchUp,
    Options { tables, shape, .. }: &Options,
    definitions: Arc<Definitions>,
) -> Result<Vec<Arc<Reach>>, feed::Error> {
    definitions.serve(tables.clone(), Some(catch_up.clone()), Monitor::default());
    let (tables, shape) = (tables.clone(), shape.clone());
    let content = Content {
        tables,
        shape,
        language: Language::Json,
        report_statements: true,
        catch_up: Some(catch_up.clone()),
    };
    let (mut log, mut encoder) =
        (Committed::new(log.clone(), after, None), Encoder::new(content, definitions));
    encoder.cascades.used = Some(Vec::new());
    let mut nowhere = Out::new(|_| Ok(()));
    while let Some(step) = log.next(Some(catch_up.through))? {
        encoder.encode(&mut log, &step, &mut nowhere)?;
    }
    Ok(encoder.cascades.used.unwrap_or_default())
}
