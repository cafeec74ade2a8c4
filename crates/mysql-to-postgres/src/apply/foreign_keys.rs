//! The foreign keys whose cascades the binlog may lack, resolved to column positions. Pure.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::convert::Cells;
use crate::schema::{Action, ForeignKey, IndexKind, Kind, Table, TableName};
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
    /// The two sides do not match, as `foreign_key_checks=0` allows. It is not known whether the source cascades.
    pub is_doubtful: bool,
    /// Not even the children that a parent may have can be found by its value.
    pub is_opaque: bool,
    /// One side is CHAR and the other VARCHAR, so an update gives the child other trailing spaces.
    pub pads: bool,
}

impl Link {
    /// What an update, or else a delete, of the parent does to its children.
    pub fn action(&self, is_update: bool) -> Action {
        if is_update { self.on_update } else { self.on_delete }
    }
}

/// Whether InnoDB finds an index in the parent whose columns compare with the child's.
fn matches(key: &ForeignKey, parent: &Table, kinds: &[(&Kind, &Kind)]) -> bool {
    let positions =
        |names: &[String]| names.iter().map(|name| parent.position(name)).collect::<Vec<_>>();
    let wanted = positions(&key.parent_columns);
    let primary = parent
        .indexes
        .iter()
        .filter(|index| index.kind == IndexKind::Primary)
        .flat_map(|index| positions(&index.columns));
    let primary: Vec<_> = primary.collect();
    // A secondary index ends with the primary key.
    let has_index = parent.indexes.iter().any(|index| {
        index.kind != IndexKind::Other
            && [positions(&index.columns), primary.clone()].concat().starts_with(&wanted)
    });
    let compare = |(own, theirs): &(&Kind, &Kind)| match (own, theirs) {
        (Kind::Text { charset: one, .. }, Kind::Text { charset: other, .. }) => one == other,
        (Kind::Binary { .. }, Kind::Binary { .. }) => true,
        (one, other) => one == other,
    };
    has_index && !key.unchecked && kinds.iter().all(compare)
}

/// Whether values that InnoDB finds equal, by their stored bytes, are shown alike.
fn is_comparable(kinds: &(&Kind, &Kind)) -> bool {
    match kinds {
        (Kind::Text { .. }, Kind::Text { .. })
        | (Kind::Integer { .. }, Kind::Integer { .. })
        | (Kind::Binary { fixed: false, .. }, Kind::Binary { fixed: false, .. }) => true,
        (one, other) => one == other,
    }
}

/// Otherwise several parents can be equal by collation, and each has the children of all.
fn is_unique(parent: &Table, columns: &[usize]) -> bool {
    let is_among = |name: &String| parent.position(name).is_some_and(|at| columns.contains(&at));
    parent.indexes.iter().any(|index| {
        matches!(index.kind, IndexKind::Primary | IndexKind::Unique)
            && index.columns.iter().all(is_among)
    })
}

/// Whether two keys, as cells, can be equal in some collation. Any letters can be, unless both are ASCII.
pub(super) fn may_be_equal(one: &[u8], other: &[u8]) -> bool {
    // Some languages do not tell these letters apart, or shorten repeated ones.
    let fold = |byte: &u8| match byte.to_ascii_lowercase() {
        b'j' | b'y' => b'i',
        b'v' | b'w' => b'u',
        other => other,
    };
    let outline = |text: &[u8]| {
        let digits: Vec<u8> = text.iter().copied().filter(u8::is_ascii_digit).collect();
        (
            digits,
            text.iter()
                .filter(|byte| byte.is_ascii_alphabetic())
                .map(fold)
                .collect::<BTreeSet<u8>>(),
        )
    };
    Cells(one).zip(Cells(other)).all(|pair| match pair {
        (Some(one), Some(other)) => {
            !one.is_ascii() || !other.is_ascii() || outline(one) == outline(other)
        }
        _ => false,
    })
}

/// `None` if the key has no effect: its columns do not exist, or the parent cannot have foreign keys.
fn resolve(id: usize, child: &Table, key: &ForeignKey, parent: &Table) -> Option<Link> {
    let positions = |table: &Table, names: &[String]| -> Option<Vec<usize>> {
        names.iter().map(|name| table.position(name)).collect()
    };
    let columns = positions(child, &key.columns)?;
    let parent_columns = positions(parent, &key.parent_columns)?;
    if !parent.can_be_parent() || columns.len() != parent_columns.len() {
        return None;
    }
    let kinds = columns.iter().zip(&parent_columns);
    let kinds: Vec<_> = kinds
        .map(|(own, theirs)| (&child.columns[*own].kind, &parent.columns[*theirs].kind))
        .collect();
    let is_collated = kinds.iter().any(|(own, _)| matches!(own, Kind::Text { .. }));
    Some(Link {
        id,
        name: key.name.clone(),
        is_collated,
        is_doubtful: !matches(key, parent, &kinds),
        is_opaque: !kinds.iter().all(is_comparable)
            || is_collated && !is_unique(parent, &parent_columns),
        pads: kinds.iter().any(|kinds| {
            matches!(kinds, (Kind::Text { fixed: one, .. }, Kind::Text { fixed: other, .. }) if one != other)
        }),
        parent: key.parent.clone(),
        parent_columns,
        child: child.name.clone(),
        columns,
        on_delete: key.on_delete,
        on_update: key.on_update,
    })
}

#[derive(Debug, Default)]
pub(super) struct Links {
    /// In the order of the children's names.
    by_parent: HashMap<TableName, Vec<Arc<Link>>>,
    /// Both directions of all cascading keys, also of those that have no effect now.
    children: HashMap<TableName, BTreeSet<TableName>>,
    parents: HashMap<TableName, BTreeSet<TableName>>,
    last_id: usize,
}

impl Links {
    pub fn new(catalog: &Catalog) -> Links {
        let mut links = Links::default();
        catalog.schema.tables.values().for_each(|child| links.add(catalog, child));
        links
    }

    /// Only these tables have changed.
    pub fn update(&mut self, catalog: &Catalog, names: &BTreeSet<TableName>) {
        let children = names.iter().filter_map(|name| self.children.get(name)).flatten();
        let affected: BTreeSet<TableName> = children.chain(names).cloned().collect();
        let parents = affected.iter().filter_map(|child| self.parents.remove(child)).flatten();
        for parent in parents.collect::<BTreeSet<_>>() {
            if let Some(links) = self.by_parent.get_mut(&parent) {
                links.retain(|link| !affected.contains(&link.child));
            }
            if let Some(children) = self.children.get_mut(&parent) {
                children.retain(|child| !affected.contains(child));
                if children.is_empty() {
                    self.children.remove(&parent);
                    self.by_parent.remove(&parent);
                }
            }
        }
        for child in affected.iter().filter_map(|name| catalog.schema.tables.get(name)) {
            self.add(catalog, child);
        }
    }

    fn add(&mut self, catalog: &Catalog, child: &Table) {
        for key in child.foreign_keys.iter().filter(|key| key.cascades()) {
            self.children.entry(key.parent.clone()).or_default().insert(child.name.clone());
            self.parents.entry(child.name.clone()).or_default().insert(key.parent.clone());
            self.last_id += 1;
            let parent = catalog.schema.tables.get(&key.parent);
            if let Some(link) = parent.and_then(|parent| resolve(self.last_id, child, key, parent))
            {
                let links = self.by_parent.entry(key.parent.clone()).or_default();
                let at = links.partition_point(|other| other.child <= child.name);
                links.insert(at, Arc::new(link));
            }
        }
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

#[cfg(test)]
mod tests {
    use plimsoll_mysql::binlog::StatusVars;

    use super::*;
    use crate::schema::{self, Statement};

    #[test]
    fn updated_links_equal_new_ones() {
        let mut catalog = Catalog::default();
        catalog.schema.context.databases.insert("d".to_owned(), "utf8mb4".to_owned());
        let mut links = Links::new(&catalog);
        let all = |links: &Links| {
            let one =
                |it: &Arc<Link>| format!("{} {} {:?}", it.parent, it.child, it.parent_columns);
            let lists =
                links.by_parent.values().map(|list| list.iter().map(one).collect::<Vec<_>>());
            lists.filter(|list| !list.is_empty()).collect::<BTreeSet<_>>()
        };
        for (text, count) in [
            ("CREATE TABLE z (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)", 0),
            ("CREATE TABLE p (id INT PRIMARY KEY)", 1),
            ("CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE SET NULL)", 2),
            ("ALTER TABLE p ADD n INT FIRST", 2),
            ("RENAME TABLE p TO q, z TO a", 2),
            ("DROP TABLE c", 1),
            ("DROP TABLE q", 0),
        ] {
            let session = StatusVars::default();
            let statement = Statement { text, database: "d", session, seconds: 0, error: 0 };
            let changes = schema::follow(&mut catalog.schema, &statement).changes;
            let tables = changes.iter().flat_map(|it| it.before.iter().chain(&it.after));
            links.update(&catalog, &tables.map(|table| table.name.clone()).collect());
            assert_eq!(all(&links), all(&Links::new(&catalog)), "{text}");
            assert_eq!(all(&links).iter().flatten().count(), count, "{text}");
        }
    }
}
