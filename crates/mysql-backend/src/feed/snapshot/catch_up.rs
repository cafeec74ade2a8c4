//! Brings the rows that a reader has to the position of a new snapshot, which then delivers the others.
//!
//! Changes to rows after the [`Cursor`] are left out, because the snapshot contains them. All DDL is delivered.

use std::sync::Arc;

use plimsoll_mysql::changes::{Error, Operation, Row, RowChange, Value};
use wal::{LogReader, Lsn};

use super::{Cursor, Options};
use crate::apply::sql::effect::TableName;
use crate::feed::cascades::Reach;
use crate::feed::definitions::scan;
use crate::feed::monitor::Monitor;
use crate::feed::{self, Committed, Content, Definitions, Encoder, Language, Out, Tables};
use crate::schema;

/// The filter for the changes between a token and a snapshot.
#[derive(Debug, Clone)]
pub struct CatchUp {
    cursor: Cursor,
    /// The tables that the snapshot is about, among the selected ones.
    added: Tables,
    through: Lsn,
}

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
        let tables = &options.tables;
        let mut added = options.snapshot_tables(Some(&cursor));
        if cursor.reads_all && cursor.table == TableName::default() {
            return CatchUp { cursor, added, through };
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
        let mut catch_up = CatchUp { cursor, added, through };
        match scanned.and_then(|()| cascades(log, (after, through), options, definitions)) {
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

    /// Where the snapshot continues.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    pub(in crate::feed) fn through(&self) -> Lsn {
        self.through
    }

    /// An update that moves a row across the cursor becomes a delete or an insert.
    pub(in crate::feed) fn row(&self, mut row: RowChange) -> Result<Option<RowChange>, Error> {
        let (name, Cursor { table, key, .. }) =
            ((&row.table.database, &row.table.name), &self.cursor);
        if !self.added.wants_name(name.0, name.1) || name < (&table.0, &table.1) {
            return Ok(Some(row));
        }
        if name > (&table.0, &table.1) || key.is_empty() {
            return Ok(None);
        }
        let incomplete = || {
            let what = format!(
                "during an unfinished snapshot of {}, a change without all column names and values \
                 (set binlog_row_metadata and binlog_row_image to FULL, and take a new snapshot)",
                row.table.display()
            );
            Error::Unrepresentable { what }
        };
        let is_delivered = |images: &[Option<&Row>]| match images[0] {
            Some(_) => key_of(&row.table.key, images).map(|own| own <= *key).ok_or_else(incomplete),
            None => Ok(false),
        };
        // A minimal after image lacks the columns that stay.
        let (before, after) = (row.before.as_ref(), row.after.as_ref());
        let (was, is) = (is_delivered(&[before])?, is_delivered(&[after, before])?);
        match (was, is) {
            (false, false) => return Ok(None),
            (true, true) => {}
            (true, false) => (row.operation, row.after) = (Operation::Delete, None),
            (false, true) => {
                let is_partial = |after: &Row| after.values.len() < row.table.columns.len();
                if row.before.is_some() && row.after.as_ref().is_some_and(is_partial) {
                    return Err(incomplete());
                }
                (row.operation, row.before) = (Operation::Insert, None);
            }
        }
        Ok(Some(row))
    }
}

/// What the cascades in these records reach.
fn cascades(
    log: &LogReader,
    (after, through): (Option<Lsn>, Lsn),
    Options { tables, shape, .. }: &Options,
    definitions: Arc<Definitions>,
) -> Result<Vec<Arc<Reach>>, feed::Error> {
    definitions.serve(tables.clone(), Monitor::default());
    let (tables, shape) = (tables.clone(), shape.clone());
    let content = Content {
        tables,
        shape,
        language: Language::Json,
        report_statements: true,
        catch_up: None,
    };
    let (mut log, mut encoder) =
        (Committed::new(log.clone(), after, None), Encoder::new(content, definitions));
    encoder.cascades.used = Some(Vec::new());
    let mut nowhere = Out::new(|_| Ok(()));
    while let Some(step) = log.next(Some(through))? {
        encoder.encode(&mut log, &step, &mut nowhere)?;
    }
    Ok(encoder.cascades.used.unwrap_or_default())
}

/// The integers in these columns, each from the first image that has it.
pub(super) fn key_of(columns: &[usize], images: &[Option<&Row>]) -> Option<Vec<i128>> {
    let part = |column: &usize| {
        let mut values = images.iter().copied().flatten().flat_map(|row| &row.values);
        match &values.find(|(at, _)| at == column)?.1 {
            Value::Integer(number) => Some(i128::from(*number)),
            Value::Text(digits) => digits.parse().ok(),
            _ => None,
        }
    };
    columns.iter().map(part).collect::<Option<Vec<_>>>().filter(|key| !key.is_empty())
}
