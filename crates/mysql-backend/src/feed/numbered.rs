//! Leaves out the virtual columns that MariaDB logs wrongly: those of a new row that read its AUTO_INCREMENT column.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use plimsoll_mysql::changes::{Detail, Row, RowChange, Table};
use plimsoll_node::explain::Code;

use super::{Definitions, Warning};
use crate::catalog::TableName;
use crate::schema::{self, Generated};

/// The names of a table's AUTO_INCREMENT column, and of the virtual columns that depend on it.
type Names = Vec<String>;

/// What one feed knows since the last DDL.
#[derive(Default)]
pub(super) struct Numbered {
    tables: HashMap<TableName, Arc<Names>>,
    last: Option<(Arc<Table>, Arc<Names>)>,
    /// The warnings that were given.
    warned: HashSet<String>,
}

fn names(table: &schema::Table) -> Names {
    let counter = table.columns.iter().find(|column| column.auto_increment);
    let mut found: Names = counter.map(|column| column.name.clone()).into_iter().collect();
    // A generated column can read only earlier generated ones.
    for column in table.columns.iter().filter(|it| it.generated == Some(Generated::Virtual)) {
        if found.iter().any(|input| column.inputs.contains(&input.to_lowercase())) {
            found.push(column.name.clone());
        }
    }
    found
}

impl Numbered {
    /// Call when the definitions may have changed.
    pub fn forget(&mut self) {
        self.tables.clear();
        self.last = None;
    }

    fn of(
        &mut self,
        table: &Arc<Table>,
        definitions: &Definitions,
        warnings: &mut Vec<Warning>,
    ) -> Arc<Names> {
        if let Some((_, names)) = self.last.as_ref().filter(|(last, _)| Arc::ptr_eq(last, table)) {
            return Arc::clone(names);
        }
        let name = (table.database.clone(), table.name.clone());
        if !self.tables.contains_key(&name) {
            let found = definitions.table(table).map(|definition| names(&definition));
            let message = match found.as_deref() {
                Some([_, wrong @ ..]) if !wrong.is_empty() => Some(format!(
                    "new rows of {} lack the virtual columns {}, which MariaDB logs before the row has its AUTO_INCREMENT value",
                    table.display(),
                    wrong.join(", ")
                )),
                None if definitions.is_unreachable() => Some(format!(
                    "no server answers about {}: if it has a virtual column that reads its AUTO_INCREMENT column, new rows have a wrong value there",
                    table.display()
                )),
                _ => None,
            };
            if let Some(message) = message.filter(|it| self.warned.insert(it.clone())) {
                warnings.push(Warning::new(Code::FEED_COLUMN_TYPE, message, [name.clone()]));
            }
            self.tables.extend(found.map(|found| (name.clone(), Arc::new(found))));
        }
        let names = self.tables.get(&name).cloned().unwrap_or_default();
        Arc::clone(&self.last.insert((Arc::clone(table), names)).1)
    }

    /// A REPLACE can be logged as an update, and gives the row a new number too.
    ///
    /// # Errors
    /// Without column names, the wrong columns cannot be identified, so the change cannot be delivered.
    pub fn leave_out(
        &mut self,
        row: &mut RowChange,
        definitions: &Definitions,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), String> {
        let Some(after) = &mut row.after else { return Ok(()) };
        let names = self.of(&row.table, definitions, warnings);
        let Some((counter, wrong)) = names.split_first().filter(|(_, wrong)| !wrong.is_empty())
        else {
            return Ok(());
        };
        if row.table.detail != Detail::Full {
            return Err(format!(
                "a row of {} without column names, whose virtual columns {} may be logged wrongly \
                 (set binlog_row_metadata=FULL on every server)",
                row.table.display(),
                wrong.join(", ")
            ));
        }
        let columns = &row.table.columns;
        let number = |image: &Row| {
            image.values.iter().find(|(at, _)| columns[*at].name == *counter).cloned()
        };
        if row.before.as_ref().is_none_or(|before| number(before) != number(after)) {
            after.values.retain(|(at, _)| !wrong.contains(&columns[*at].name));
        }
        Ok(())
    }
}
