//! The PostgreSQL table for a table of the source. Pure.
//!
//! Only the row's key is unique, and there are no foreign keys or checks: the source has enforced them, under collations
//! that PostgreSQL lacks, and a batch applies its changes in another order.

pub mod names;
pub mod selection;
mod types;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll_mysql_backend::feed::Mask;
pub use selection::Selection;
use serde::{Deserialize, Serialize};
pub use types::Type;

use self::names::quoted;
use crate::advice;
use crate::schema::{self, Generated, IndexKind, Kind, Table, TableName};

/// The table that marks a database as a Django project's.
pub const DJANGO_MIGRATIONS: &str = "django_migrations";

/// A B-tree entry holds 2704 bytes, with its header.
const ENTRY_MAX: u64 = 2680;
/// A column's length word and padding in an entry.
const COLUMN_OVERHEAD: u64 = 8;
/// The longest value that is not a string: a DECIMAL of 65 digits as text.
const SCALAR_MAX: u64 = 68;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub schema: String,
    pub name: String,
    /// One for each column of the source, in the source's order. PostgreSQL has those that are [`Layout::stored`].
    pub columns: Vec<Column>,
    /// The columns that identify a row. Empty if there are none.
    pub key: Vec<usize>,
    pub indexes: Vec<Index>,
    /// That of its text columns. `None` is "C". Each sorts by bytes, like the keys that the applier looks up.
    #[serde(default)]
    pub collation: Option<String>,
}

/// The last number in the name of an index, or of a table that is being loaded. A copy and the applier share it.
#[derive(Debug, Clone, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn raise(&self, least: u64) {
        self.0.fetch_max(least, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub kind: Type,
    pub not_null: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub masked: Option<Masked>,
}

/// Why PostgreSQL lacks a column's values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Masked {
    /// It lacks the column.
    Excluded,
    /// It has their hashes, under the key with this id.
    Hashed(String),
}

impl Column {
    pub fn is_stored(&self) -> bool {
        self.masked != Some(Masked::Excluded)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub name: String,
    pub method: Method,
    pub columns: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    PrimaryKey,
    Btree,
    /// For text that may not fit into a B-tree. Unlike a hash index, it stays fast with many equal values.
    Spgist,
    /// For other values that may not fit into a B-tree.
    Hash,
}

/// The most bytes that a value takes in an index.
fn width(kind: &Kind, own: &Column) -> u64 {
    let bytes = |labels: &[String]| {
        labels.iter().map(|label| label.len() as u64 * 4 + 1).collect::<Vec<_>>()
    };
    COLUMN_OVERHEAD.saturating_add(match kind {
        _ if own.masked.is_some() => SCALAR_MAX,
        Kind::Text { length, charset, .. } => {
            length.saturating_mul(if charset == "ascii" { 1 } else { 4 })
        }
        Kind::Binary { length, .. } => *length,
        Kind::Enum(labels) => bytes(labels).into_iter().max().unwrap_or(0),
        Kind::Set(labels) => bytes(labels).into_iter().sum(),
        Kind::Json | Kind::Geometry | Kind::Vector => ENTRY_MAX,
        _ => SCALAR_MAX,
    })
}

fn positions(table: &Table, index: &schema::Index) -> Option<Vec<usize>> {
    index
        .columns
        .iter()
        .map(|name| table.position(name))
        .collect::<Option<_>>()
        .filter(|all: &Vec<_>| !all.is_empty())
}

/// The primary key, or else the first unique key without NULL.
fn key_of(table: &Table) -> Option<(&schema::Index, Vec<usize>)> {
    let is_firm = |at: &usize| {
        !table.columns[*at].nullable && table.columns[*at].generated != Some(Generated::Virtual)
    };
    let of_kind = |kind| table.indexes.iter().filter(move |index| index.kind == kind);
    let mut candidates = of_kind(IndexKind::Primary).chain(of_kind(IndexKind::Unique));
    candidates.find_map(|index| {
        let columns = positions(table, index)?;
        (index.kind == IndexKind::Primary || columns.iter().all(is_firm))
            .then_some((index, columns))
    })
}

/// Refuses masks under which the copy would show a masked value, or could not follow the source.
fn check_masks(table: &Table, key: &[usize], selection: &Selection) -> Result<(), String> {
    let (masks, name) = (&selection.masks, &table.name);
    if masks.is_empty() {
        return Ok(());
    }
    masks.check_generated(table)?;
    table.foreign_keys.iter().try_for_each(|key| masks.check_cascade((name, key), true))?;
    let is_excluded =
        |it: &&schema::Column| masks.of_column(name, &it.name) == Some(Mask::Excluded);
    let has_others = table.columns.iter().any(|it| it.generated.is_none() && !is_excluded(&it));
    let keyed = key.iter().map(|at| &table.columns[*at]);
    let needed = keyed.chain(table.columns.iter().filter(|_| !has_others)).find(is_excluded);
    needed.map_or(Ok(()), |column| {
        Err(format!(
            "the rows of {name} are found by their column {}. Move it from --exclude-columns to --hash-columns, or \
             add the table to --exclude-tables, and pass --change-filters",
            column.name
        ))
    })
}

/// The columns among these, from the first on, that fit into a B-tree.
fn fitting(table: &Table, own: &[Column], columns: &[usize]) -> Vec<usize> {
    let mut total = 0u64;
    let fits = |at: &usize| {
        total = total.saturating_add(width(&table.columns[*at].kind, &own[*at]));
        total <= ENTRY_MAX
    };
    columns.iter().copied().take_while(fits).collect()
}

/// The indexes that stand for one of the source. A key that is too wide gets one for its widest column, and one for the rest.
fn indexes_for(
    table: &Table,
    own: &[Column],
    name: &str,
    columns: &[usize],
    is_key: bool,
) -> Vec<Index> {
    let index = |name: &str, method, columns| Index {
        name: format!("{}_{name}", table.name.name),
        method,
        columns,
    };
    let wide = |at: usize| {
        index(
            name,
            if own[at].kind == Type::Text { Method::Spgist } else { Method::Hash },
            vec![at],
        )
    };
    let btree =
        |columns: Vec<usize>| (!columns.is_empty()).then(|| index(name, Method::Btree, columns));
    let leading = fitting(table, own, columns);
    if !is_key {
        return btree(leading).or_else(|| columns.first().copied().map(wide)).into_iter().collect();
    }
    if leading == columns {
        return vec![index("pkey", Method::PrimaryKey, leading)];
    }
    let mut rest = columns.to_vec();
    rest.sort_by_key(|at| width(&table.columns[*at].kind, &own[*at]));
    rest.pop().map(wide).into_iter().chain(btree(fitting(table, own, &rest))).collect()
}

impl Layout {
    /// Whether they differ at most in the names of their indexes.
    pub fn is_like(&self, other: &Layout) -> bool {
        let unnamed = |layout: &Layout| {
            let mut layout = layout.clone();
            layout.indexes.iter_mut().for_each(|index| index.name.clear());
            layout
        };
        unnamed(self) == unnamed(other)
    }

    /// The indexes get their final names from [`Layout::number_index`].
    ///
    /// # Errors
    /// A type override does not suit its column, or a mask does not suit the table.
    pub fn of(table: &Table, selection: &Selection) -> Result<Layout, String> {
        let (database, name) = (&table.name.database, &table.name.name);
        let key = key_of(table);
        check_masks(table, key.as_ref().map_or(&[][..], |(_, key)| key.as_slice()), selection)?;
        let mut columns = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            let usual = Type::of(&column.kind);
            let masked =
                selection.masks.of_column(&table.name, &column.name).map(|mask| match mask {
                    Mask::Excluded => Masked::Excluded,
                    Mask::Hashed(key) => Masked::Hashed(key.id().to_owned()),
                });
            let kind = match selection.wanted_type(&table.name, column) {
                _ if masked.is_some() => Type::Text,
                None => usual,
                Some((wanted, section)) => Type::overridden(&column.kind, wanted).ok_or_else(|| {
                    let wanted = format!("{wanted:?}").to_lowercase();
                    let column = format!("{}.{}", table.name, column.name);
                    let fix = match advice::is_for_mirror() {
                        true => format!("restart mirror with another type in that --type, or with =default for {usual}"),
                        false => format!("change [agent.postgres.{section}], or leave it {usual}"),
                    };
                    format!("column {column} cannot be stored as {wanted}: {fix}")
                })?,
            };
            let in_key = key.as_ref().is_some_and(|(_, key)| key.contains(&at));
            let not_null = in_key || !column.nullable && column.generated.is_none();
            columns.push(Column { name: names::column(&column.name), kind, not_null, masked });
        }
        let of_key =
            key.iter().flat_map(|(one, key)| indexes_for(table, &columns, &one.name, key, true));
        let others = table.indexes.iter().filter(|one| one.kind != IndexKind::Other);
        let others = others.filter_map(|one| {
            let mut own = positions(table, one)?;
            own.retain(|at| columns[*at].is_stored());
            Some(indexes_for(table, &columns, &one.name, &own, false))
        });
        let mut indexes: Vec<Index> = Vec::new();
        for new in of_key.chain(others.flatten()) {
            if indexes.iter().all(|known| known.columns != new.columns) {
                indexes.push(new);
            }
        }
        let key = key.map(|(_, key)| key).unwrap_or_default();
        Ok(Layout {
            schema: names::schema(&selection.prefix, database),
            name: names::table(name),
            columns,
            key,
            indexes,
            collation: selection.collation.clone(),
        })
    }

    /// The same under the name that belongs to this table of the source.
    #[must_use]
    pub fn named(self, prefix: &str, table: &TableName) -> Layout {
        Layout {
            schema: names::schema(prefix, &table.database),
            name: names::table(&table.name),
            ..self
        }
    }

    pub fn is_named(&self, prefix: &str, table: &TableName) -> bool {
        self.name == names::table(&table.name)
            && self.schema == names::schema(prefix, &table.database)
    }

    /// Makes an index's name unique. Indexes and tables share one name space, and an index outlives a RENAME.
    pub(crate) fn number_index(&mut self, at: usize, counter: &Counter) {
        let counter = counter.next();
        self.indexes[at].name = names::with_suffix(&self.indexes[at].name, &format!("${counter}"));
    }

    /// Whether rows for `other` fit this table.
    pub(crate) fn has_same_rows(&self, other: &Layout) -> bool {
        (&self.columns, &self.key) == (&other.columns, &other.key)
    }

    /// The columns that PostgreSQL has.
    pub fn stored(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|at| self.columns[*at].is_stored())
    }

    /// `"schema"."name"`.
    pub fn quoted(&self) -> String {
        format!("{}.{}", quoted(&self.schema), quoted(&self.name))
    }

    /// The quoted names of these columns, with commas.
    pub fn list(&self, columns: impl IntoIterator<Item = usize>) -> String {
        columns.into_iter().map(|at| quoted(&self.columns[at].name)).collect::<Vec<_>>().join(",")
    }

    /// `CREATE TABLE`, without the indexes.
    pub fn create(&self) -> String {
        let columns: Vec<String> =
            self.stored().map(|at| self.definition(&self.columns[at])).collect();
        let create = format!("CREATE TABLE {} ({})", self.quoted(), columns.join(","));
        match self.primary_key() {
            Some(_) => create,
            None => format!("{create};{}", self.identify_by_whole_row()),
        }
    }

    pub(crate) fn primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.method == Method::PrimaryKey)
    }

    /// For a table without a primary key. In a publication, PostgreSQL would otherwise refuse its updates and deletes.
    pub(crate) fn identify_by_whole_row(&self) -> String {
        format!("ALTER TABLE {} REPLICA IDENTITY FULL", self.quoted())
    }

    pub fn create_index(&self, index: &Index) -> String {
        let (table, name, columns) =
            (self.quoted(), quoted(&index.name), self.list(index.columns.iter().copied()));
        match index.method {
            Method::PrimaryKey => {
                format!("ALTER TABLE {table} ADD CONSTRAINT {name} PRIMARY KEY ({columns})")
            }
            Method::Btree => format!("CREATE INDEX {name} ON {table} ({columns})"),
            Method::Spgist => format!("CREATE INDEX {name} ON {table} USING spgist ({columns})"),
            Method::Hash => format!("CREATE INDEX {name} ON {table} USING hash ({columns})"),
        }
    }

    pub(crate) fn drop_index(&self, index: &Index) -> String {
        match index.method {
            Method::PrimaryKey => format!(
                "ALTER TABLE {} DROP CONSTRAINT IF EXISTS {}",
                self.quoted(),
                quoted(&index.name)
            ),
            _ => format!("DROP INDEX IF EXISTS {}.{}", quoted(&self.schema), quoted(&index.name)),
        }
    }

    /// A type as in a column's definition.
    pub fn declaration(&self, kind: Type) -> String {
        match kind {
            Type::Text => {
                format!("text COLLATE {}", quoted(self.collation.as_deref().unwrap_or("C")))
            }
            other => other.to_string(),
        }
    }

    /// As in `CREATE TABLE`.
    pub fn definition(&self, column: &Column) -> String {
        let not_null = if column.not_null { " NOT NULL" } else { "" };
        format!("{} {}{not_null}", quoted(&column.name), self.declaration(column.kind))
    }
}
