//! The fields of `describe_tables`: what a reader needs to convert a table's rows, and the DDL that changes rows. Pure.

use plimsoll_mysql::changes::line::NamedTable;
use plimsoll_mysql::changes::{Label, Table};
use serde::Serialize;

use super::Tables;
use crate::schema::{self, Ddl, Doubt, Effect, Index, IndexKind, Kind, TableName, labels_of};

const UNKNOWN: &str = "unknown";

/// What is known of a table besides its table map.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    pub mariadb: bool,
    pub declared: Option<&'a schema::Table>,
}

/// The field `definition`.
#[derive(Serialize)]
pub(super) struct Definition<'a> {
    flavor: &'static str,
    /// Each name and type.
    columns: Vec<(&'a str, String)>,
    /// `None` if it is not known.
    key: Option<Vec<&'a str>>,
}

impl<'a> Known<'a> {
    /// `types` has the index and the SQL type of each column in the rows.
    pub fn describe<'b>(
        self,
        table: &'a Table,
        types: impl Iterator<Item = (usize, &'b str)>,
    ) -> Definition<'a> {
        let column = |(at, kind): (usize, &str)| {
            let name = table.columns.get(at)?.name.as_str();
            let kind = self.exact_type(name, kind, table.is_nullable(at));
            Some((name, kind.unwrap_or_else(|| UNKNOWN.to_owned())))
        };
        Definition {
            flavor: self.flavor(),
            columns: types.filter_map(column).collect(),
            key: self.key(table),
        }
    }

    /// The same from the declaration alone. `types` has each name and SQL type.
    pub fn describe_declared(self, types: &'a [(String, String)]) -> Definition<'a> {
        let exact = types.iter().map(|(name, kind)| {
            (&**name, self.exact_type(name, kind, None).unwrap_or_else(|| UNKNOWN.to_owned()))
        });
        let key = self.declared.map(declared_key);
        Definition { flavor: self.flavor(), columns: exact.collect(), key }
    }

    fn flavor(self) -> &'static str {
        if self.mariadb { "mariadb" } else { "mysql" }
    }

    fn column(self, name: &str) -> Option<&'a schema::Column> {
        self.declared.and_then(|table| table.columns.get(table.position(name)?))
    }

    fn exact_type(self, name: &str, kind: &str, is_nullable: Option<bool>) -> Option<String> {
        let declared = self.column(name);
        let is_text = |label: &Label| matches!(label, Label::Text(_));
        Some(match kind.split(['(', ' ']).next()? {
            "date" | "datetime" | "timestamp"
                if !is_nullable.or(declared.map(|it| it.nullable))? =>
            {
                format!("{kind} not null")
            }
            "float" if let Some((digits, scale)) = declared?.details.digits => {
                kind.replacen("float", &format!("float({digits},{scale})"), 1)
            }
            "geometry" if declared?.details.point => "point".to_owned(),
            // Without a definition, it may also be a UUID or an address.
            "binary" | "varbinary" if self.mariadb && declared?.kind == Kind::Vector => {
                "vector".to_owned()
            }
            "set" if !declared.is_some_and(|it| labels_of(it).iter().all(is_text)) => {
                "set uncertain".to_owned()
            }
            _ => kind.to_owned(),
        })
    }

    /// The server's key, or else the first unique index without NULL, which has a prefix or a hash.
    fn key(self, table: &'a Table) -> Option<Vec<&'a str>> {
        if !table.key.is_empty() {
            return table
                .key
                .iter()
                .map(|at| Some(table.columns.get(*at)?.name.as_str()))
                .collect();
        }
        self.declared.filter(|it| !it.doubts(Doubt::Keys)).map(declared_key)
    }
}

/// The primary key, or else the first unique index without NULL. Empty without either.
pub(super) fn declared_key(table: &schema::Table) -> Vec<&str> {
    let part = |name: &String| {
        Some(table.columns.get(table.position(name)?).filter(|it| !it.nullable)?.name.as_str())
    };
    let parts = |index: &Index| index.columns.iter().map(part).collect::<Option<Vec<_>>>();
    let first = |kind| table.indexes.iter().filter(|index| index.kind == kind).find_map(parts);
    first(IndexKind::Primary).or_else(|| first(IndexKind::Unique)).unwrap_or_default()
}

/// The field `unlogged`: the selected tables that lose, gain or change rows by this DDL. `named` are its tables as the
/// schema spells them. `existing` are those of them, or of a dropped database, that existed before it.
pub(super) fn unlogged(
    ddl: &Ddl,
    named: Vec<TableName>,
    existing: Vec<TableName>,
    tables: &Tables,
) -> Vec<NamedTable> {
    let empties = matches!(ddl.effect, Effect::Drop | Effect::DropDatabase(_))
        || ddl.kind == "truncate_table"
        || ddl.kind == "create_table" && ddl.replaces;
    let changed = match empties {
        true => existing,
        // A view is renamed like a table.
        false if ddl.changes_rows || ddl.moves_rows() && !existing.is_empty() => named,
        false => Vec::new(),
    };
    let is_selected = |table: &TableName| match table.name.as_str() {
        "*" => tables.wants_database(&table.database),
        name => tables.wants_name(&table.database, name),
    };
    let selected = changed.into_iter().filter(is_selected);
    selected.map(|TableName { database, name }| NamedTable { database, name }).collect()
}
