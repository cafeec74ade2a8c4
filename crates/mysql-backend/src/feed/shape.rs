//! The options that change what a JSON line holds. Snapshots and changes share this code, so that they agree.

use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use plimsoll_mysql::changes::line::{RowFormat, field};
use plimsoll_mysql::changes::{Row, Table, Value};
use serde::{Serialize, Serializer};

use super::described::Known;
use super::sql::uuid;
use super::{HashKey, Mask, Masks};
use crate::schema::{Column, Kind};

/// A consumer's output options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    /// Excluded columns are left out of rows, keys and types.
    pub masks: Masks,
    /// Text in legacy character sets is converted.
    pub convert_charsets: bool,
    /// MariaDB's UUID, INET4 and INET6 values are text.
    pub convert_types: bool,
    /// Rows have `types`.
    pub column_types: bool,
    /// DDL has `ddl`.
    pub describe_ddl: bool,
    /// Rows have `definition`, DDL has `unlogged`, and transactions have `server_id`.
    pub describe_tables: bool,
    /// The feed ends before DDL after which a table cannot have a Kafka topic. DDL has `unlogged`, also if it changes
    /// a key.
    pub topics: bool,
    /// The feed has `foreign_keys` lines.
    pub describe_cascades: bool,
}

type ToText = fn(&[u8]) -> Option<String>;

/// A [`Shape`] for one table.
pub(super) struct TableShape {
    /// Without a key if a part of it is excluded.
    pub table: Arc<Table>,
    format: RowFormat,
    /// The fields `types` and `definition`, if they are wanted.
    types: Vec<u8>,
    /// Empty if no column is excluded.
    excluded: Vec<bool>,
    /// Empty if no column is hashed.
    hashed: Vec<Option<HashKey>>,
    /// Empty if no column is converted.
    to_text: Vec<Option<ToText>>,
}

/// An object with its names in order.
#[derive(Debug)]
pub(super) struct Fields<T>(pub Vec<(String, T)>);

impl<T: Serialize> Serialize for Fields<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, kind)| (name, kind)))
    }
}

impl Shape {
    /// What a row has for the value that DDL has given a new column. `None` if that is not certain.
    pub(super) fn filled(
        &self,
        column: &Column,
        value: &Value,
        mask: Option<Mask<'_>>,
    ) -> Option<Value> {
        let is_converted = match column.kind {
            Kind::Uuid | Kind::Inet4 | Kind::Inet6 => self.convert_types,
            Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_) => !self.convert_charsets,
            _ => false,
        };
        let value = Some(value).filter(|value| !is_converted || **value == Value::Null)?;
        match mask {
            Some(Mask::Hashed(key)) => key.hash(value),
            _ => Some(value.clone()),
        }
    }

    /// `types` has each column's SQL type, or is empty if they are unknown.
    pub(super) fn of(
        &self,
        table: &Arc<Table>,
        mut types: Vec<String>,
        known: Known<'_>,
    ) -> TableShape {
        let mask = |column: &str| self.masks.of((&table.database, &table.name), column);
        let is_excluded = |name: &str| mask(name) == Some(Mask::Excluded);
        let key = |name: &str| self.masks.key().filter(|it| mask(name) == Some(Mask::Hashed(it)));
        let mut hashed: Vec<_> = table.columns.iter().map(|it| key(&it.name).cloned()).collect();
        for (kind, _) in types.iter_mut().zip(&hashed).filter(|(_, key)| key.is_some()) {
            HashKey::TYPE.clone_into(kind);
        }
        if hashed.iter().all(Option::is_none) {
            hashed.clear();
        }
        let mut excluded: Vec<bool> =
            table.columns.iter().map(|it| is_excluded(&it.name)).collect();
        let to_text = |kind: &String| match kind.as_str() {
            "uuid" if self.convert_types => Some(uuid as ToText),
            "inet4" | "inet6" if self.convert_types => Some(address as ToText),
            _ => None,
        };
        let mut to_text: Vec<_> = types.iter().map(to_text).collect();
        let mut types_field = Vec::new();
        if self.column_types && !types.is_empty() {
            let all = table.columns.iter().map(|column| column.name.clone()).zip(&types);
            let types = Fields(all.filter(|(name, _)| !is_excluded(name)).collect());
            field("types", &types, &mut types_field).expect("plain data, written to memory");
        }
        if self.describe_tables && !types.is_empty() {
            let all = types.iter().map(String::as_str).enumerate();
            let shown = all.filter(|(at, _)| excluded.get(*at) != Some(&true));
            field("definition", &known.describe(table, shown), &mut types_field)
                .expect("plain data, written to memory");
        }
        let mut table = Arc::clone(table);
        if table.key.iter().any(|&at| excluded.get(at) == Some(&true)) {
            Arc::make_mut(&mut table).key.clear();
        }
        if !excluded.contains(&true) {
            excluded.clear();
        }
        if to_text.iter().all(Option::is_none) {
            to_text.clear();
        }
        TableShape {
            format: RowFormat::new(&table),
            table,
            types: types_field,
            excluded,
            hashed,
            to_text,
        }
    }
}

impl TableShape {
    /// Whether the reader gets the values of the key as they are.
    pub fn shows_key(&self) -> bool {
        self.table.key.iter().all(|at| self.hashed.get(*at).is_none_or(Option::is_none))
    }

    /// Fails, and says at what, if the row has only the changes to a hashed document.
    pub fn check(&self, row: &Row) -> Result<(), String> {
        let is_hashed = |at: usize| self.hashed.get(at).is_some_and(Option::is_some);
        let mut values = row.values.iter().filter(|_| !self.hashed.is_empty());
        match values.find(|(at, value)| is_hashed(*at) && matches!(value, Value::Differences(_))) {
            Some((at, _)) => Err(format!(
                "a partial update of the hashed column {} of {} (set binlog_row_image=FULL)",
                self.table.columns[*at].name,
                self.table.display()
            )),
            None => Ok(()),
        }
    }

    pub fn apply(&self, row: &mut Row) {
        if !self.excluded.is_empty() {
            row.values.retain(|(at, _)| self.excluded.get(*at) != Some(&true));
        }
        if !self.to_text.is_empty() || !self.hashed.is_empty() {
            row.values.iter_mut().for_each(|(at, value)| self.convert(*at, value));
        }
    }

    pub fn convert(&self, column: usize, value: &mut Value) {
        if let Some(Some(key)) = self.hashed.get(column) {
            // No line is written with a value that is not known.
            *value = key.hash(value).unwrap_or(Value::UnknownLabel);
        } else if let (Some(Some(to_text)), Value::Bytes { bytes, .. }) =
            (self.to_text.get(column), &*value)
            && let Some(text) = to_text(bytes)
        {
            *value = Value::text(text);
        }
    }

    /// Appends the fields from `table` on, for images that it was applied to.
    pub fn write(
        &self,
        before: Option<&Row>,
        after: Option<&Row>,
        out: &mut impl Write,
    ) -> io::Result<()> {
        self.format.write(before, after, out)?;
        out.write_all(&self.types)
    }
}

/// As MariaDB prints it. Unlike RFC 5952, it shortens a single zero group, and dots IPv4-compatible addresses.
fn address(bytes: &[u8]) -> Option<String> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(four).to_string());
    }
    let groups = Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).segments();
    let zeros = |start: usize| groups[start..].iter().take_while(|group| **group == 0).count();
    // Of equal runs, the first.
    let start = (0..groups.len()).rev().max_by_key(|start| zeros(*start))?;
    let hex =
        |groups: &[u16]| groups.iter().map(|it| format!("{it:x}")).collect::<Vec<_>>().join(":");
    Some(match (start, zeros(start)) {
        (_, 0) => hex(&groups),
        (0, 6) => format!("::{}", address(&bytes[12..])?),
        (0, 5) if groups[5] == 0xffff => format!("::ffff:{}", address(&bytes[12..])?),
        (_, length) => format!("{}::{}", hex(&groups[..start]), hex(&groups[start + length..])),
    })
}
