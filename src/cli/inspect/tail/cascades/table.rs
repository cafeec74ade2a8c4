//! How one table's rows are laid out in the index, and how that follows DDL without touching them. Pure.
//!
//! A row is a flag, and then the JSON of each value after a line break, which JSON never has. A value's place is its
//! *slot*. A new column gets a new slot, and rows that end before it have the value that the DDL gave them.

use std::collections::BTreeMap;

use plimsoll_mysql_backend::feed::comparison::Comparison;
use plimsoll_mysql_backend::feed::foreign_keys::{Child, ForeignKey, Moved, Source};
use plimsoll_mysql_backend::schema::TableName;
use serde::{Deserialize, Serialize};

use crate::setup::sha256;

/// The first byte of the keys of rows and links. Then comes the table's id.
pub(super) const DATA: u8 = b'd';
pub(super) const ID_BYTES: usize = 6;
pub(super) const NULL: &[u8] = b"null";
/// A row's flags. A snapshot has yet to show that a doubted one still exists.
pub(super) const CERTAIN: u8 = b'c';
pub(super) const DOUBTED: u8 = b'd';

/// The slots of a foreign key, by which rows can be found.
pub(super) type Link = Vec<(u16, Comparison)>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Table {
    pub name: TableName,
    /// As in its rows' lines.
    pub spelled: TableName,
    /// A replay gives it the same one.
    pub id: [u8; ID_BYTES],
    /// The LSN of the snapshot that it was read from, beside the feed. It has the changes up to there already.
    pub since: u64,
    /// With the slots of those that are kept.
    pub columns: Vec<(String, Option<u16>)>,
    /// For each slot, the value of rows without it.
    pub fills: Vec<String>,
    /// It keeps all columns.
    pub is_whole: bool,
    pub key: Vec<u16>,
    /// They stay when their foreign key is dropped, since a migration often adds it again.
    pub links: Vec<Link>,
    /// It lacks rows until the feed's snapshot ends.
    pub is_partial: bool,
    /// Some rows are [`DOUBTED`].
    pub has_doubts: bool,
}

/// Shorter values sort first, so that ascending integers are appended.
fn push(key: &mut Vec<u8>, value: &[u8]) {
    match u8::try_from(value.len()).ok().filter(|length| *length < u8::MAX) {
        Some(length) => key.push(length),
        None => key.extend([u8::MAX].into_iter().chain((value.len() as u64).to_be_bytes())),
    }
    key.extend_from_slice(value);
}

impl Table {
    /// Without rows, at the record `lsn`.
    pub fn new(child: &Child, lsn: u64, since: u64) -> Table {
        let (mut id, mut fills) = ([0; ID_BYTES], Vec::new());
        let seed = format!("{lsn} {since} {:?}", child.table);
        id.copy_from_slice(&sha256(seed.as_bytes())[..ID_BYTES]);
        let column = |name: &String| {
            let is_kept = child.is_updated || child.needed.contains(name);
            (name.clone(), is_kept.then(|| new_slot(&mut fills, "")).flatten())
        };
        let mut table = Table {
            name: child.table.clone(),
            spelled: child.table.clone(),
            id,
            since,
            columns: child.columns.iter().map(column).collect(),
            fills,
            is_whole: child.is_updated,
            key: Vec::new(),
            links: Vec::new(),
            is_partial: false,
            has_doubts: false,
        };
        table.key = table.slots(&child.key).unwrap_or_default();
        table.add_links(child);
        table
    }

    /// Column names ignore case.
    pub fn slot(&self, name: &str) -> Option<u16> {
        let exact = self.columns.iter().find(|(own, _)| own == name);
        let same = |(own, _): &&(String, _)| own.to_lowercase() == name.to_lowercase();
        exact.or_else(|| self.columns.iter().find(same))?.1
    }

    pub fn slots(&self, names: &[String]) -> Option<Vec<u16>> {
        names.iter().map(|name| self.slot(name)).collect()
    }

    pub fn link(&self, key: &ForeignKey) -> Option<Link> {
        Some(self.slots(&key.columns)?.into_iter().zip(key.comparisons.iter().copied()).collect())
    }

    /// After DDL. `None` if its key is no longer known.
    pub fn moved(&self, moved: &Moved) -> Option<Table> {
        let mut table = self.clone();
        if moved.to != self.name {
            (table.name, table.spelled) = (moved.to.clone(), moved.to.clone());
        }
        let column = |(name, source): &(String, Source)| {
            let slot = match source {
                Source::Column(old) => self.slot(old),
                Source::Value(json) if self.is_whole => new_slot(&mut table.fills, json),
                _ => None,
            };
            (name.clone(), slot)
        };
        let columns: Vec<_> = moved.columns.iter().map(column).collect();
        let is_kept = |slot: u16| columns.iter().any(|(_, own)| *own == Some(slot));
        table.links.retain(|link| link.iter().all(|(slot, _)| is_kept(*slot)));
        self.key.iter().copied().all(is_kept).then_some(Table { columns, ..table })
    }

    /// Whether it has all that the child's cascades need, apart from links.
    pub fn serves(&self, child: &Child) -> bool {
        let is_needed = |name: &&String| child.is_updated || child.needed.contains(*name);
        self.columns.iter().map(|(name, _)| name).eq(&child.columns)
            && self.slots(&child.key).as_ref() == Some(&self.key)
            && child.columns.iter().filter(is_needed).all(|name| self.slot(name).is_some())
    }

    /// Returns whether any is new.
    pub fn add_links(&mut self, child: &Child) -> bool {
        let count = self.links.len();
        for key in &child.foreign_keys {
            let new = self.link(key).filter(|link| !self.links.contains(link));
            self.links.extend(new);
        }
        self.links.len() > count
    }

    /// By slot. Those of no row are empty.
    pub fn values<'a>(&'a self, row: Option<&'a [u8]>) -> Vec<&'a [u8]> {
        let Some(row) = row else { return vec![&[][..]; self.fills.len()] };
        let mut stored = row.split(|byte| *byte == b'\n').skip(1);
        self.fills.iter().map(|fill| stored.next().unwrap_or(fill.as_bytes())).collect()
    }

    /// Puts an image's values into their slots. `None` if it has a column that the table lacks.
    pub fn overlay<'a>(
        &self,
        values: &mut [&'a [u8]],
        image: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Option<()> {
        // Most images have the table's order.
        let mut columns = self.columns.iter();
        for (name, value) in image {
            let is_it = |(own, _): &&(String, Option<u16>)| own == name;
            if let (_, Some(slot)) =
                columns.find(is_it).or_else(|| self.columns.iter().find(is_it))?
            {
                values[usize::from(*slot)] = value;
            }
        }
        Some(())
    }

    /// `None` if a value is missing, or only the changes to a document.
    pub fn row(&self, flag: u8, values: &[&[u8]]) -> Option<Vec<u8>> {
        let mut row = Vec::with_capacity(1 + values.iter().map(|it| it.len() + 1).sum::<usize>());
        let mut is_kept = vec![false; values.len()];
        self.columns
            .iter()
            .filter_map(|(_, slot)| *slot)
            .for_each(|slot| is_kept[usize::from(slot)] = true);
        row.push(flag);
        for (value, is_kept) in values.iter().zip(is_kept) {
            row.push(b'\n');
            if is_kept {
                (!value.is_empty() && !value.starts_with(b"{\"differences\":")).then_some(())?;
                row.extend_from_slice(value);
            }
        }
        Some(row)
    }

    fn prefix(&self, kind: u8) -> Vec<u8> {
        let mut key = Vec::with_capacity(48);
        key.push(DATA);
        key.extend_from_slice(&self.id);
        key.push(kind);
        key
    }

    /// How the keys of its rows begin.
    pub fn rows(&self) -> Vec<u8> {
        self.prefix(b'r')
    }

    /// `None` if a value of the primary key is missing.
    pub fn row_key(&self, values: &[&[u8]]) -> Option<Vec<u8>> {
        let mut key = self.rows();
        for slot in &self.key {
            push(&mut key, Some(values[usize::from(*slot)]).filter(|it| !it.is_empty())?);
        }
        Some(key)
    }

    /// The primary key, if it has only integers.
    pub fn integers(&self, values: &[&[u8]]) -> Option<Vec<i128>> {
        let text = |slot: &u16| str::from_utf8(values[usize::from(*slot)]).ok();
        self.key.iter().map(|slot| text(slot)?.trim_matches('"').parse().ok()).collect()
    }

    /// How the keys of a link's entries begin.
    pub fn entries(&self, link: &Link) -> Vec<u8> {
        let mut key = self.prefix(b'l');
        key.push(link.len() as u8);
        for (slot, Comparison { ignores_case, pads, .. }) in link {
            key.extend(slot.to_be_bytes());
            key.push(u8::from(*ignores_case) << 1 | u8::from(*pads));
        }
        key
    }

    /// How those begin whose values only the server can compare.
    pub fn incomparable(&self, link: &Link) -> Vec<u8> {
        [self.entries(link), vec![0]].concat()
    }

    /// How those begin whose values equal these, which are in the link's order. `None` if they cannot be compared.
    pub fn equal<'a>(
        &self,
        link: &Link,
        values: impl Iterator<Item = &'a [u8]>,
    ) -> Option<Vec<u8>> {
        let mut key = self.entries(link);
        key.push(1);
        for ((_, comparison), value) in link.iter().zip(values) {
            push(&mut key, &comparison.weight(value)?);
        }
        Some(key)
    }

    /// A row's entry, which ends with its primary key. It has none if it refers to no parent.
    pub fn entry(&self, link: &Link, row_key: &[u8], values: &[&[u8]]) -> Option<Vec<u8>> {
        let own = link.iter().map(|(slot, _)| values[usize::from(*slot)]);
        own.clone().all(|value| value != NULL && !value.is_empty()).then_some(())?;
        let mut key = self.equal(link, own).unwrap_or_else(|| self.incomparable(link));
        key.extend_from_slice(row_key.get(ID_BYTES + 2..)?);
        Some(key)
    }
}

fn new_slot(fills: &mut Vec<String>, fill: &str) -> Option<u16> {
    let slot = u16::try_from(fills.len()).ok()?;
    fills.push(fill.to_owned());
    Some(slot)
}

pub(super) type Tables = BTreeMap<TableName, std::sync::Arc<Table>>;
