//! A row's values in SQL: as literals, and as conditions that compare bytes. Pure.

use std::borrow::Cow;

use plimsoll_mysql::changes::{Row, Value};
use plimsoll_mysql::sql::quoted;
use ring::digest::{SHA256, digest};

use super::target::{Target, value};
use crate::feed::sql::{Special, digits, is_typed, literal};
use crate::schema::{Kind, TableName};

/// A longer value is compared by its digest.
const COMPARED_BYTES: usize = 32;
/// No index has a longer value whole.
const INDEXED_BYTES: usize = 3072;
/// A longer value is put together in a variable, so that no statement exceeds `max_allowed_packet`.
const LITERAL_BYTES: usize = 16 << 10;
const PIECE_BYTES: usize = 256 << 10;
/// A row without a key is named by so many columns, and each value by so many characters.
const NAMED_COLUMNS: usize = 5;
const NAMED_CHARS: usize = 80;

pub(super) fn table_sql(name: &TableName) -> String {
    format!("{}.{}", quoted(&name.database), quoted(&name.name))
}

/// Roughly the memory that a value refers to.
pub(super) fn size(value: &Value) -> usize {
    bytes_of(value).map_or(0, |bytes| bytes.len())
}

/// As stored. For a document, its text.
fn bytes_of(value: &Value) -> Option<Cow<'_, [u8]>> {
    Some(match value {
        Value::Text(text) => Cow::Borrowed(text.as_bytes()),
        Value::Bytes { bytes, .. } => Cow::Borrowed(&bytes[..]),
        Value::Geometry { srid, wkb } => Cow::Owned([&srid.to_le_bytes()[..], wkb].concat()),
        Value::Vector(all) => Cow::Owned(all.iter().flat_map(|it| it.to_le_bytes()).collect()),
        Value::Document(json) => Cow::Owned(json.text()),
        _ => return None,
    })
}

impl Target {
    pub fn sql(&self) -> String {
        table_sql(&self.definition.name)
    }

    pub fn column(&self, column: usize) -> String {
        quoted(&self.definition.columns[column].name)
    }

    fn try_literal(&self, column: usize, value: &Value) -> Option<String> {
        let special = match self.definition.columns[column].kind {
            Kind::Uuid => Some(Special::Uuid),
            Kind::Inet4 | Kind::Inet6 => Some(Special::Address),
            _ => None,
        };
        literal(self.logged.columns.get(column)?, special, value)
    }

    pub fn is_expressible(&self, column: usize, value: &Value) -> bool {
        matches!(self.definition.columns[column].kind, Kind::Text { .. } | Kind::Binary { .. })
            || self.try_literal(column, value).is_some()
    }

    /// The row must have been [admitted](Target::admit).
    pub fn literal(&self, row: &Row, column: usize) -> String {
        value(row, column).and_then(|value| self.try_literal(column, value)).unwrap_or_default()
    }

    /// The bytes of a value that `=` could confuse with another one, or that may be long.
    fn bytes<'a>(&self, row: &'a Row, column: usize) -> Option<Cow<'a, [u8]>> {
        use Kind::{Binary, Geometry, Json, Text, Vector};
        let kind = &self.definition.columns[column].kind;
        matches!(kind, Text { .. } | Binary { .. } | Json | Geometry | Vector).then_some(())?;
        bytes_of(value(row, column)?)
    }

    /// An expression for the value. The statements that it needs are appended to `before`.
    pub fn assigned(&self, row: &Row, column: usize, before: &mut String) -> String {
        let document = match value(row, column) {
            Some(Value::Document(json)) => Some(json),
            _ => None,
        };
        let bytes = self.bytes(row, column).filter(|bytes| bytes.len() > LITERAL_BYTES);
        // Text would lose the types that JSON lacks.
        let Some(bytes) = bytes.filter(|_| !document.is_some_and(is_typed)) else {
            return self.literal(row, column);
        };
        let variable = format!("@plimsoll_value_{column}");
        before.push_str(&format!("SET {variable}=X'';\n"));
        for piece in bytes.chunks(PIECE_BYTES) {
            before.push_str(&format!("SET {variable}=CONCAT({variable},X'{}');\n", digits(piece)));
        }
        match document {
            Some(_) => format!("CAST(CONVERT({variable} USING utf8mb4) AS JSON)"),
            None => variable,
        }
    }

    /// The condition that these columns have exactly the row's values.
    pub fn has(&self, row: &Row, columns: &[usize]) -> String {
        let all: Vec<_> = columns.iter().map(|column| self.is(row, *column)).collect();
        all.join(" AND ")
    }

    fn is(&self, row: &Row, column: usize) -> String {
        let (name, defined) = (self.column(column), &self.definition.columns[column]);
        let equals = || format!("{name}={}", self.literal(row, column));
        // Only this tells 0 from -0.
        let zero = |is_negative: bool| {
            format!("{name}=0 AND ATAN2({name},-1){}0", if is_negative { '<' } else { '>' })
        };
        let Some(bytes) = self.bytes(row, column) else {
            return match (value(row, column), &defined.kind) {
                (Some(Value::Null), _) => format!("{name} IS NULL"),
                (Some(Value::Float(it)), _) if *it == 0.0 => zero(it.is_sign_negative()),
                (Some(Value::Double(it)), _) if *it == 0.0 => zero(it.is_sign_negative()),
                // With 64 members, its number would be signed.
                (_, Kind::Set(_)) => format!("{name}|0={}", self.literal(row, column)),
                _ => equals(),
            };
        };
        let shown =
            if defined.kind == Kind::Json { format!("CAST({name} AS CHAR)") } else { name.clone() };
        let same = match bytes.len() > COMPARED_BYTES {
            true => format!("SHA2({shown},256)='{}'", hex::encode(digest(&SHA256, &bytes))),
            false => format!("HEX({shown})='{}'", digits(&bytes)),
        };
        let is_indexed = self.key.contains(&column)
            || self.definition.indexes.iter().any(|it| it.columns.contains(&defined.name));
        let is_string = matches!(defined.kind, Kind::Text { .. } | Kind::Binary { .. });
        match is_indexed && is_string && bytes.len() <= INDEXED_BYTES {
            true => format!("{} AND {same}", equals()),
            false => same,
        }
    }

    /// Such as `id=7`, for messages.
    pub fn shown(&self, row: &Row, columns: &[usize]) -> String {
        let one = |column: &usize| {
            let literal = self.literal(row, *column);
            let mut rest = literal.chars();
            let start: String = rest.by_ref().take(NAMED_CHARS).collect();
            let more = if rest.next().is_some() { "…" } else { "" };
            format!("{}={start}{more}", self.definition.columns[*column].name)
        };
        columns.iter().map(one).collect::<Vec<_>>().join(", ")
    }

    /// Such as `shop.orders: the row id=7`.
    pub fn row_name(&self, row: &Row) -> String {
        let first = &self.stored[..self.stored.len().min(NAMED_COLUMNS)];
        let columns = if self.key.is_empty() { first } else { &self.key[..] };
        format!("{}: the row {}", self.definition.name, self.shown(row, columns))
    }
}
