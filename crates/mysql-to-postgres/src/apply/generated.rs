//! Gives a row the generated columns that MariaDB has not logged.

use plimsoll_mysql::changes::{RowChange, Value};
use plimsoll_mysql_backend::feed::missing_generated;
use wal::Lsn;

use super::replica::Replica;
use crate::schema::Lost;

impl Replica {
    /// For a row in the record `lsn`. Its table becomes stale if a column cannot be computed.
    pub(super) async fn add_generated(&mut self, lsn: Lsn, row: &mut RowChange) {
        let schema = &self.catalog.schema;
        let name = schema.context.table_name(&row.table.database, &row.table.name);
        let Some(table) = schema.tables.get(&name).filter(|it| it.stale.is_none()) else { return };
        let has_generated =
            |columns: &[usize]| columns.iter().any(|at| table.columns[*at].generated.is_some());
        let key = self.catalog.current(&name).map(|(_, layout)| &layout.key);
        let cascades = self.links.from(&name).iter().any(|it| has_generated(&it.parent_columns));
        let finds_row = key.is_some_and(|key| key.is_empty() || has_generated(key));
        let images = [
            (&mut row.before, false, cascades || finds_row),
            (&mut row.after, true, cascades || key.is_some()),
        ];
        let mut unknown = None;
        for (image, is_after, is_read) in images {
            let Some(image) = image else { continue };
            let missing = missing_generated(table, image, is_after);
            if !is_read {
                image.values.extend(missing.into_iter().map(|at| (at, Value::Null)));
            } else if !missing.is_empty() {
                self.checks.complete(lsn, image, &missing).await;
                let lacks = |at: &usize| image.values.iter().all(|(own, _)| own != at);
                unknown = unknown.or(missing.into_iter().find(lacks));
            }
        }
        if let Some(at) = unknown {
            let why = format!(
                "MariaDB has not logged its generated column {}, which cannot be computed for the row",
                row.table.columns[at].name
            );
            self.withdraw(&name, Lost::unknown(why));
        }
    }
}
