//! A table's definition, with which its rows and keys are converted.

use memchr::memmem;
use plimsoll_mysql_backend::schema::TableName as Name;
use serde::Deserialize;

use super::super::head::malformed;
use super::refusal;
use super::value::{Kind, Place, as_jackson, json};
use crate::explain::Coded;

const DEFINITION: &[u8] = b",\"definition\":";

/// As in `schemas/change.md`.
#[derive(Deserialize)]
struct Definition {
    flavor: String,
    columns: Vec<(String, String)>,
    key: Option<Vec<String>>,
}

pub(super) struct Table {
    pub database: String,
    pub name: String,
    /// The start of the field `source`.
    pub source: Vec<u8>,
    /// The field that it was read from.
    definition: Vec<u8>,
    columns: Vec<Column>,
    /// Indices into `columns`.
    key: Vec<usize>,
}

struct Column {
    name: String,
    /// `"name":`
    label: Vec<u8>,
    kind: Kind,
    /// Its place in the key.
    part: Option<usize>,
}

/// A row's key, and the rest of its line.
type Converted<'a> = (Option<Vec<u8>>, &'a [u8]);

impl Table {
    /// `name` is a line's `table`, and `fields` end with its `definition`.
    pub fn new(name: &[u8], fields: &[u8], prefix: &str) -> Result<Table, Coded> {
        let table: Name = serde_json::from_slice(name).map_err(|_| malformed())?;
        let field = memmem::rfind(fields, DEFINITION).map(|at| &fields[at..]);
        let read = |field: &[u8]| serde_json::from_slice(&field[DEFINITION.len()..]).ok();
        let (Some(field), Some(Definition { flavor, columns, key: Some(key) })) =
            (field, field.and_then(read))
        else {
            return Err(refusal::unknown(&table, "the definition"));
        };
        let column = |(name, kind): (String, String)| {
            let Some(kind) = Kind::of(&kind) else {
                return Err(refusal::unknown(&table, &format!("the type of column {name}")));
            };
            let mut label = Vec::new();
            json(&name, &mut label);
            label.push(b':');
            Ok(Column { part: key.iter().position(|part| *part == name), name, label, kind })
        };
        let columns = columns.into_iter().map(column).collect::<Result<Vec<_>, Coded>>()?;
        let position = |part: &String| {
            let found = columns.iter().position(|column| column.name == *part);
            found.ok_or_else(|| refusal::excluded_key(&table, part))
        };
        let key = key.iter().map(position).collect::<Result<_, _>>()?;
        let mut source =
            concat!(",\"source\":{\"version\":\"plimsoll-", env!("CARGO_PKG_VERSION"), "\"")
                .as_bytes()
                .to_vec();
        let Name { database, name } = table;
        for (label, text) in
            [("connector", &*flavor), ("name", prefix), ("db", &database), ("table", &name)]
        {
            source.extend_from_slice(format!(",\"{label}\":").as_bytes());
            json(&text, &mut source);
        }
        Ok(Table { database, name, source, definition: field.to_vec(), columns, key })
    }

    /// Whether `fields` end with its definition.
    pub fn describes(&self, fields: &[u8]) -> bool {
        fields.ends_with(&self.definition)
    }

    /// Appends the row or the `null` that `text` begins with.
    pub fn convert<'a>(
        &self,
        text: &'a [u8],
        place: Place,
        out: &mut Vec<u8>,
    ) -> Result<Converted<'a>, Coded> {
        if let Some(rest) = text.strip_prefix(b"null") {
            out.extend_from_slice(b"null");
            return Ok((None, rest));
        }
        let mut rest = text.strip_prefix(b"{").ok_or_else(malformed)?;
        let mut parts: Vec<&[u8]> = vec![&[]; self.key.len()];
        out.push(b'{');
        for (at, column) in self.columns.iter().enumerate() {
            let next = if at == 0 { Some(rest) } else { rest.strip_prefix(b",") };
            let next = next.and_then(|next| next.strip_prefix(&column.label[..]));
            let next = next.ok_or_else(|| refusal::partial(&self.named(), &column.name))?;
            let value;
            (value, rest) = split_value(next).ok_or_else(malformed)?;
            self.write(column, (at, value), place, out)?;
            if let Some(part) = column.part {
                parts[part] = value;
            }
        }
        out.push(b'}');
        Ok((self.key(&parts)?, rest.strip_prefix(b"}").ok_or_else(malformed)?))
    }

    /// Kafka partitions and compacts by a key's bytes, so they must equal Debezium's.
    fn key(&self, parts: &[&[u8]]) -> Result<Option<Vec<u8>>, Coded> {
        if parts.is_empty() {
            return Ok(None);
        }
        let mut key = Vec::with_capacity(64);
        key.push(b'{');
        for (at, (column, value)) in self.key.iter().zip(parts.iter().copied()).enumerate() {
            self.write(&self.columns[*column], (at, value), Place::Key, &mut key)?;
        }
        key.push(b'}');
        Ok(Some(as_jackson(key)))
    }

    /// Appends the member number `at` of an object.
    fn write(
        &self,
        column: &Column,
        (at, value): (usize, &[u8]),
        place: Place,
        out: &mut Vec<u8>,
    ) -> Result<(), Coded> {
        if at > 0 {
            out.push(b',');
        }
        out.extend_from_slice(&column.label);
        column.kind.write(value, place, out).ok_or_else(|| {
            match value.starts_with(b"{\"differences\":") {
                true => refusal::partial(&self.named(), &column.name),
                false => refusal::unfit(&self.named(), &column.name, column.kind.fault()),
            }
        })
    }

    fn named(&self) -> Name {
        Name { database: self.database.clone(), name: self.name.clone() }
    }
}

/// The value that `text` begins with, and the rest. Only `differences` is nested, and its start is enough to refuse it.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = match text.first()? {
        b'"' => {
            let mut at = 1;
            loop {
                at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
                if text[at] == b'"' {
                    break at + 1;
                }
                at += 2;
            }
        }
        b'{' => memchr::memchr(b'}', text)? + 1,
        b'[' => memchr::memchr(b']', text)? + 1,
        _ => text.iter().position(|byte| matches!(byte, b',' | b'}'))?,
    };
    text.split_at_checked(length)
}
