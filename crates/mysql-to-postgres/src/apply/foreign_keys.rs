//! The foreign keys whose cascades the binlog may lack, resolved to column positions. Pure.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::schema::{Action, Kind, TableName};
use crate::store::Catalog;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Link {
    /// Tells it from the other links.
    pub id: usize,
    pub name: String,
    pub parent: TableName,
    pub parent_columns: Vec<usize>,
    pub child: TableName,
    pub columns: Vec<usize>,
    pub on_delete: Action,
    pub on_update: Action,
    /// A child can belong to a parent whose value is equal only under the source's collation.
    pub is_collated: bool,
}

impl Link {
    /// What an update, or else a delete, of the parent does to its children.
    pub fn action(&self, is_update: bool) -> Action {
        if is_update { self.on_update } else { self.on_delete }
    }
}

#[derive(Debug, Default)]
pub(super) struct Links {
    by_parent: HashMap<TableName, Vec<Arc<Link>>>,
}

impl Links {
    /// A key whose parent or columns do not exist has no effect, and is left out.
    pub fn new(catalog: &Catalog) -> Links {
        let mut links = Links::default();
        for (id, (child, key)) in catalog.cascades().enumerate() {
            let resolve = || {
                let parent = catalog.schema.tables.get(&key.parent)?;
                let columns: Vec<usize> =
                    key.columns.iter().map(|name| child.position(name)).collect::<Option<_>>()?;
                Some(Link {
                    id,
                    name: key.name.clone(),
                    parent: key.parent.clone(),
                    parent_columns: key
                        .parent_columns
                        .iter()
                        .map(|name| parent.position(name))
                        .collect::<Option<_>>()?,
                    child: child.name.clone(),
                    // The same number of an ENUM or SET can have another label.
                    is_collated: columns.iter().any(|at| {
                        matches!(
                            child.columns[*at].kind,
                            Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_)
                        )
                    }),
                    columns,
                    on_delete: key.on_delete,
                    on_update: key.on_update,
                })
            };
            if let Some(link) =
                resolve().filter(|link| link.columns.len() == link.parent_columns.len())
            {
                links.by_parent.entry(link.parent.clone()).or_default().push(Arc::new(link));
            }
        }
        links
    }

    pub fn from(&self, parent: &TableName) -> &[Arc<Link>] {
        self.by_parent.get(parent).map_or(&[], Vec::as_slice)
    }

    /// All links that a change of `parent` can travel along.
    pub fn reachable(&self, parent: &TableName) -> Vec<Arc<Link>> {
        let (mut found, mut seen, mut open) = (Vec::new(), BTreeSet::from([parent]), vec![parent]);
        while let Some(table) = open.pop() {
            for link in self.from(table) {
                found.push(Arc::clone(link));
                open.extend(seen.insert(&link.child).then_some(&link.child));
            }
        }
        found
    }
}
