//! A table that an undo changes, and why it or one of its rows cannot be restored whole. Pure.

use std::sync::Arc;

use plimsoll_mysql::binlog::RowsEvent;
use plimsoll_mysql::changes::{self, Row, RowChange, Value};

use super::{Format, Refusal};
use crate::apply::Obstacle;
use crate::feed::definitions::CascadingKey;
use crate::feed::sql::Inexpressible;
use crate::schema::{self, Action, ForeignKey, Generated, TableName};

const TRANSACTIONAL: [&str; 2] = ["innodb", "rocksdb"];

pub(super) struct Target {
    pub logged: Arc<changes::Table>,
    /// At the transaction. The table map's further columns are the server's internal ones.
    pub definition: schema::Table,
    pub format: Format,
    /// The columns that are not generated.
    pub stored: Vec<usize>,
    /// The generated columns that keep a value from the writer's time zone. Newer MariaDB releases do not log them.
    zoned: Vec<usize>,
    /// Empty if it has no primary key among those.
    pub key: Vec<usize>,
    /// Those at the log's end.
    pub references: Vec<Reference>,
    /// Those of all tables at the transaction. `None` if they are not known.
    cascading: Option<Arc<Vec<CascadingKey>>>,
}

/// A foreign key, from the side of one of its tables.
pub(super) struct Reference {
    pub child: TableName,
    pub key: ForeignKey,
    pub is_child: bool,
    /// That table's columns in it.
    pub columns: Vec<usize>,
}

pub(super) fn has_same_columns(then: &schema::Table, now: &schema::Table) -> bool {
    fn form(column: &schema::Column) -> (&str, &schema::Kind, bool) {
        (&column.name, &column.kind, column.generated.is_some())
    }
    then.columns.iter().map(form).eq(now.columns.iter().map(form))
}

pub(super) fn value(row: &Row, column: usize) -> Option<&Value> {
    let at = row.values.binary_search_by_key(&column, |(index, _)| *index).ok()?;
    Some(&row.values[at].1)
}

/// Whether `row` has a value for a foreign key in these columns, which `other` does not have.
pub(super) fn has_own_key(row: &Row, other: Option<&Row>, columns: &[usize]) -> bool {
    let differs = |other: &Row| columns.iter().any(|it| value(row, *it) != value(other, *it));
    columns.iter().all(|it| value(row, *it) != Some(&Value::Null)) && other.is_none_or(differs)
}

fn positions(table: &schema::Table, columns: &[String]) -> Option<Vec<usize>> {
    columns.iter().map(|name| table.position(name)).collect()
}

impl Target {
    /// `all` are the tables at the log's end.
    pub fn new(
        logged: &Arc<changes::Table>,
        definition: schema::Table,
        format: Format,
        cascading: Option<Arc<Vec<CascadingKey>>>,
        all: &[schema::Table],
    ) -> Result<Target, Refusal> {
        let kind = match &definition.without_rows {
            Some(kind) => Some(kind.clone()),
            None if definition.versioned => Some("SYSTEM VERSIONED".to_owned()),
            None => Some(definition.engine.clone()).filter(|it| !TRANSACTIONAL.contains(&&**it)),
        };
        if let Some(kind) = kind {
            return Err(Obstacle::Table { table: logged.display(), kind }.into());
        }
        let mut references = Vec::new();
        for (child, key) in
            all.iter().flat_map(|it| it.foreign_keys.iter().map(move |key| (it, key)))
        {
            let sides =
                [(&child.name, &key.columns, true), (&key.parent, &key.parent_columns, false)];
            for (_, columns, is_child) in sides.into_iter().filter(|it| *it.0 == definition.name) {
                let columns = positions(&definition, columns);
                let columns = columns.ok_or_else(|| Refusal::Undefined(logged.display()))?;
                let (child, key) = (child.name.clone(), key.clone());
                references.push(Reference { child, key, is_child, columns });
            }
        }
        let columns = definition.columns.iter().enumerate();
        let stored: Vec<_> =
            columns.filter(|(_, it)| it.generated.is_none()).map(|it| it.0).collect();
        let is_zoned = |at: &usize| {
            let column = &definition.columns[*at];
            column.generated == Some(Generated::Stored)
                && schema::depends_on_zone(&definition, column)
        };
        let zoned = (0..definition.columns.len()).filter(is_zoned).collect();
        let has_key = logged.key.iter().all(|it| stored.contains(it));
        let key = if has_key { logged.key.clone() } else { Vec::new() };
        Ok(Target {
            logged: Arc::clone(logged),
            definition,
            format,
            stored,
            zoned,
            key,
            references,
            cascading,
        })
    }

    /// The columns that must get their old values. The server computes a stored column anew, in another time zone.
    pub fn on_disk(&self, row: &Row) -> Vec<usize> {
        let is_known = |at: &usize| value(row, *at).is_some_and(|it| self.is_expressible(*at, it));
        let columns = self.definition.columns.iter().enumerate();
        let kept = columns.filter(|(_, it)| it.generated != Some(Generated::Virtual));
        kept.map(|(at, _)| at).filter(is_known).collect()
    }

    /// Refuses a change that the log does not have whole.
    pub fn admit(&self, row: &RowChange) -> Result<(), Refusal> {
        let table = || self.logged.display();
        let referenced = self.references.iter().flat_map(|it| &it.columns);
        for image in row.before.iter().chain(&row.after) {
            for &column in self.stored.iter().chain(&self.zoned).chain(referenced.clone()) {
                let value = value(image, column).ok_or_else(|| Obstacle::PartOfRow(table()))?;
                if !self.is_expressible(column, value) {
                    let name = &self.definition.columns[column].name;
                    return Err(Inexpressible(format!("a value of {}.{name}", table())).into());
                }
            }
        }
        let logged = RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::CASCADES_ARE_ROWS;
        let Some(before) = row.before.as_ref().filter(|_| row.flags & logged == 0) else {
            return Ok(());
        };
        let all = self.cascading.as_ref().ok_or_else(|| Refusal::Undefined(table()))?;
        for CascadingKey { child, key, .. } in
            all.iter().filter(|it| it.key.parent == self.definition.name)
        {
            let action = if row.after.is_some() { key.on_update } else { key.on_delete };
            let acts = |columns: Vec<usize>| has_own_key(before, row.after.as_ref(), &columns);
            if action != Action::Restrict
                && positions(&self.definition, &key.parent_columns).is_none_or(acts)
            {
                let key = format!("{} of {child}", key.name);
                return Err(Obstacle::Cascade { table: table(), key }.into());
            }
        }
        Ok(())
    }
}
