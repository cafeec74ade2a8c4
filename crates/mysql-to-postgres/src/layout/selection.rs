//! Which tables are replicated, and which columns are masked or have another type.

use std::collections::BTreeMap;

pub use plimsoll_mysql_backend::feed::matches;
use plimsoll_mysql_backend::feed::{Masks, original_names};
use plimsoll_node::config::{PostgresConfig, TypeOverride, UnfitValues};

use crate::schema::{Column, Kind, Table, TableName};

#[derive(Debug, Clone, Default)]
pub struct Selection {
    include: Vec<String>,
    exclude: Vec<String>,
    types: BTreeMap<String, TypeOverride>,
    source_types: BTreeMap<String, TypeOverride>,
    /// The columns that are left out or hashed.
    pub masks: Masks,
    /// Values that do not fit are replaced where that is possible.
    pub replaces: bool,
    /// That of new text columns. `None` is "C".
    pub collation: Option<String>,
    /// `schema_prefix`.
    pub prefix: String,
}

/// `database.table`, and for a shadow table also the names that its original can have.
fn names(database: &str, table: &str) -> Vec<String> {
    original_names(table).map(|table| format!("{database}.{table}")).collect()
}

/// As the keys of `source_types` have it, and its length.
fn type_name(column: &Column) -> Option<(String, Option<u64>)> {
    let (name, length) = match column.kind {
        Kind::Integer { bytes, unsigned } => {
            let size = ["tiny", "small", "medium", ""]
                .get(usize::from(bytes.saturating_sub(1)))
                .unwrap_or(&"big");
            let sign = if unsigned { " unsigned" } else { "" };
            return Some((format!("{size}int{sign}"), column.details.boolean.then_some(1)));
        }
        Kind::Text { .. } if column.details.json => ("json", None),
        Kind::Text { .. } if column.details.blob => ("text", None),
        Kind::Text { length, fixed, .. } => (if fixed { "char" } else { "varchar" }, Some(length)),
        Kind::Binary { .. } if column.details.blob => ("blob", None),
        Kind::Binary { length, fixed } => {
            (if fixed { "binary" } else { "varbinary" }, Some(length))
        }
        Kind::Bit(bits) => ("bit", Some(bits.into())),
        Kind::Decimal { .. } => ("decimal", None),
        Kind::Year => ("year", None),
        Kind::Date => ("date", None),
        Kind::Time(_) => ("time", None),
        Kind::Datetime(_) => ("datetime", None),
        Kind::Timestamp(_) => ("timestamp", None),
        Kind::Enum(_) => ("enum", None),
        Kind::Set(_) => ("set", None),
        Kind::Json => ("json", None),
        Kind::Uuid => ("uuid", None),
        Kind::Inet4 => ("inet4", None),
        Kind::Inet6 => ("inet6", None),
        Kind::Float | Kind::Double | Kind::Geometry | Kind::Vector => return None,
    };
    Some((name.to_owned(), length))
}

impl Selection {
    pub fn new(config: &PostgresConfig) -> Selection {
        let PostgresConfig { include, exclude, types, source_types, unfit_values, .. } =
            config.clone();
        let replaces = unfit_values == UnfitValues::Replace;
        Selection {
            include,
            exclude,
            types,
            source_types,
            masks: Masks::configured(&config.masked).expect("`mirror` has checked its options"),
            replaces,
            collation: None,
            prefix: config.schema_prefix.clone(),
        }
    }

    /// A shadow table follows the rules of its original, so that the swap needs no copy and exposes no excluded rows.
    pub fn wants(&self, name: &TableName) -> bool {
        let names = names(&name.database, &name.name);
        let any = |patterns: &[String]| {
            patterns.iter().any(|pattern| names.iter().any(|name| matches(pattern, name)))
        };
        (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// Whether `exclude` has the table's own name, which is the request to drop its copy.
    pub(crate) fn excludes_by_name(&self, name: &TableName) -> bool {
        names(&name.database, &name.name).iter().any(|name| self.exclude.contains(name))
    }

    /// Whether the table has a counterpart in PostgreSQL.
    pub fn replicates(&self, table: &Table) -> bool {
        table.without_rows.is_none() && self.wants(&table.name)
    }

    /// Whether a column's text is stored in its own character set.
    pub(crate) fn stores_bytes(&self, table: &TableName, column: &str) -> bool {
        self.type_of(&table.database, &table.name, column) == Some(TypeOverride::Bytea)
    }

    /// The type that the configuration asks for, and the section that does.
    pub(crate) fn wanted_type(
        &self,
        table: &TableName,
        column: &Column,
    ) -> Option<(TypeOverride, &'static str)> {
        let by_type = || {
            let (name, length) = type_name(column).filter(|_| !self.source_types.is_empty())?;
            let sized =
                length.and_then(|length| self.source_types.get(&format!("{name}({length})")));
            sized.or_else(|| self.source_types.get(&name)).map(|wanted| (*wanted, "source_types"))
        };
        self.type_of(&table.database, &table.name, &column.name)
            .map(|wanted| (wanted, "types"))
            .or_else(by_type)
    }

    /// By the column's name. The longest pattern that matches decides. A masked column has no other type.
    pub(crate) fn type_of(
        &self,
        database: &str,
        table: &str,
        column: &str,
    ) -> Option<TypeOverride> {
        if self.types.is_empty() || self.masks.of((database, table), column).is_some() {
            return None;
        }
        let columns: Vec<String> =
            names(database, table).iter().map(|table| format!("{table}.{column}")).collect();
        let matching = self
            .types
            .iter()
            .filter(|(pattern, _)| columns.iter().any(|column| matches(pattern, column)));
        matching
            .max_by_key(|(pattern, _)| (!pattern.contains('*'), pattern.len()))
            .map(|(_, wanted)| *wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text) in
            [("a.*", "a.b"), ("*", ""), ("*.t_*_x", "d.t_1_x"), ("a*a", "aa"), ("a.b", "a.b")]
        {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a.*", "ab.c"), ("a*a", "a"), ("*b*c*", "cb"), ("a.b", "a.B")] {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn a_shadow_table_follows_its_original() {
        let types =
            [("d.*.c".to_owned(), TypeOverride::Text), ("d.t.c".to_owned(), TypeOverride::Bytea)]
                .into();
        let only = Selection { include: vec!["d.t".to_owned()], types, ..Selection::default() };
        let but = Selection {
            include: vec!["d.*".to_owned()],
            exclude: vec!["d.t".to_owned()],
            ..Selection::default()
        };
        for (table, included) in [
            ("t", true),
            ("_t_gho", true),
            ("_t_new", true),
            ("__t_old", true),
            ("_t_20261226120000_del", true),
            ("u", false),
        ] {
            let name = TableName { database: "d".to_owned(), name: table.to_owned() };
            assert_eq!((only.wants(&name), but.wants(&name)), (included, !included), "{table}");
        }
        assert_eq!(only.type_of("d", "_t_gho", "c"), Some(TypeOverride::Bytea));
        assert_eq!(only.type_of("d", "u", "c"), Some(TypeOverride::Text));
    }
}
