//! Gives a feed's rows the generated columns that MariaDB has not logged, or warns that they lack them.

use std::collections::{HashMap, HashSet};

use plimsoll_mysql::changes::RowChange;
use plimsoll_node::explain::Code;

use super::definitions::missing_generated;
use super::shaping::NO_SERVER;
use super::{Definitions, Error, Warning};
use crate::catalog::TableName;
use crate::schema::Table;

/// What one feed knows since the last DDL.
#[derive(Default)]
pub(super) struct Generated {
    /// `None` for a table without such columns.
    tables: HashMap<TableName, Option<Table>>,
    /// The columns that the reader was warned about.
    reported: HashSet<(TableName, String)>,
}

impl Generated {
    /// Call when the definitions may have changed.
    pub fn forget(&mut self) {
        self.tables.clear();
    }

    /// # Errors
    /// No server has answered.
    pub fn complete(
        &mut self,
        row: &mut RowChange,
        definitions: &Definitions,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), Error> {
        let (logged, mut left) = (&row.table, Vec::new());
        let name = (logged.database.clone(), logged.name.clone());
        let has_any = |table: &Table| table.columns.iter().any(|it| it.generated.is_some());
        let known = self.tables.entry(name.clone());
        let Some(table) = known.or_insert_with(|| definitions.table(logged).filter(has_any)) else {
            return Ok(());
        };
        for (image, is_after) in [(&mut row.before, false), (&mut row.after, true)] {
            let Some(image) = image else { continue };
            let mut missing = missing_generated(table, image, is_after);
            if !missing.is_empty() {
                definitions.complete(image, &missing).ok_or(NO_SERVER)?;
            }
            missing.retain(|at| image.values.iter().all(|(own, _)| own != at));
            left.extend(missing.into_iter().map(|at| logged.columns[at].name.clone()));
        }
        left.retain(|column| self.reported.insert((name.clone(), column.clone())));
        if !left.is_empty() {
            let message = format!(
                "changes of {0} lack the generated columns {1}, which MariaDB has not logged and which cannot be \
                 computed for them. Read the table again with --snapshot-tables {0}",
                logged.display(),
                left.join(", ")
            );
            warnings.push(Warning::new(Code::FEED_COLUMN_TYPE, message, [name]));
        }
        Ok(())
    }
}
