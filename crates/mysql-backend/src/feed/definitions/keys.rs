//! Lists the foreign keys that change rows, as of a reader's position.

use std::collections::BTreeSet;
use std::sync::Arc;

use wal::Lsn;

use super::ahead::Later;
use super::lookup::{CascadingKey, CascadingKeys, Lookup};
use crate::feed::Tables;
use crate::schema::{Doubt, Table, TableName};

/// Whether cascades from `parent` can reach a selected table, through any number of levels.
pub(super) fn reaches(keys: &CascadingKeys, parent: TableName, tables: &Tables) -> bool {
    let (mut open, mut seen) = (vec![&parent], BTreeSet::new());
    while let Some(parent) = open.pop() {
        let children = keys.iter().filter(|it| it.key.parent == *parent).map(|it| &it.child);
        open.extend(children.filter(|child| seen.insert(*child)));
    }
    seen.iter().any(|child| tables.wants_name(&child.database, &child.name))
}

impl Lookup {
    /// `None` if the keys of a table that `is_wanted` accepts are not known.
    pub fn cascading_keys(
        &mut self,
        is_wanted: impl Fn(&TableName) -> bool,
    ) -> Option<CascadingKeys> {
        if let Some(keys) = &self.keys {
            return keys.clone();
        }
        let keys = self.list_keys(is_wanted);
        self.keys = Some(keys.clone());
        keys
    }

    fn list_keys(&mut self, is_wanted: impl Fn(&TableName) -> bool) -> Option<CascadingKeys> {
        let mut all = Vec::new();
        for name in self.children()? {
            let child = match self.with_certain_keys(&name) {
                None if is_wanted(&name) => return None,
                found => found.or_else(|| self.tracked().get(&name).cloned()),
            };
            let Some(child) = child else { continue };
            let tracked = self.tracked();
            for key in child.foreign_keys.iter().filter(|key| key.cascades()) {
                let acts = |parent: &Table| parent.doubts(Doubt::Keys) || parent.can_be_parent();
                // The account may not see the parent. One that does not exist has no rows.
                let parent = tracked.get(&key.parent);
                if parent.is_none_or(acts) {
                    let collation =
                        |column: &String| child.columns[child.position(column)?].collation.clone();
                    all.push(CascadingKey {
                        child: name.clone(),
                        key: key.clone(),
                        collations: key.columns.iter().map(collation).collect(),
                        has_versioned_parent: parent.is_some_and(|parent| parent.versioned),
                        has_versioned_child: child.versioned,
                    });
                }
            }
        }
        Some(Arc::new(all))
    }

    /// The tables that may have such a key.
    fn children(&mut self) -> Option<BTreeSet<TableName>> {
        let mut children = self.tracked().children();
        if !self.tracked().is_recorded {
            self.await_record().then_some(())?;
            let ahead = &mut self.checker.ahead;
            let recorded = ahead.recorded(Lsn::FIRST)?;
            let (later, through) = (recorded.children(), recorded.lsn());
            let exists = |name: &TableName| {
                ahead.changes(name, through).first().is_none_or(|it| it.1 != Later::Created)
            };
            children.extend(later.into_iter().filter(exists));
        }
        Some(children)
    }

    fn with_certain_keys(&mut self, name: &TableName) -> Option<Table> {
        let is_certain = |table: &Table| !table.doubts(Doubt::Keys);
        let table = match self.tracked().has_unknown_keys(name) {
            true => self.later(name, is_certain),
            false => self.table(name, is_certain),
        };
        table.filter(|_| !self.tracked().has_unknown_keys(name))
    }
}
