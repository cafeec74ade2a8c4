//! The result of a SELECT as the values that the binlog gives for the same row. Pure.
//!
//! The session must use the text protocol, UTC, and `character_set_results=binary`.

use std::sync::Arc;

use super::{Column, Detail, Row, Table, Value, json, value};
use crate::binlog::{ColumnType, TableMap};
use crate::charset::Charset;

/// A column as `information_schema.COLUMNS` has it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Declared {
    pub name: String,
    /// Such as `int`.
    pub data_type: String,
    /// Such as `int(10) unsigned`.
    pub column_type: String,
    pub charset: Option<String>,
}

/// The options of [`super::Changes`] that decide a value's form.
#[derive(Debug, Clone, Copy)]
pub struct Forms {
    pub mariadb: bool,
    pub convert_charsets: bool,
    pub verbatim: bool,
}

/// Reads one table's rows.
#[derive(Debug)]
pub struct Selected {
    table: Arc<Table>,
    expressions: Vec<String>,
}

const INT: u8 = 3;
const FLOAT: u8 = 4;
const DOUBLE: u8 = 5;
const BIGINT: u8 = 8;
const DATE: u8 = 10;
const YEAR: u8 = 13;
const BIT: u8 = 16;
const TIMESTAMP: u8 = 17;
const DATETIME: u8 = 18;
const TIME: u8 = 19;
const VECTOR: u8 = 242;
const JSON: u8 = 245;
const DECIMAL: u8 = 246;
const ENUM: u8 = 247;
const SET: u8 = 248;
const STRING: u8 = 252;
const GEOMETRY: u8 = 255;

/// Selects a FLOAT or DOUBLE column with all its digits. As text, the server rounds FLOAT to six digits and DOUBLE(M,D)
/// to D decimals. MySQL 5.7 has no `CAST(... AS DOUBLE)`.
pub fn as_double(quoted_column: &str) -> String {
    format!("({quoted_column}*1e0)")
}

fn type_code(data_type: &str, mariadb: bool) -> Option<u8> {
    Some(match data_type {
        "tinyint" | "smallint" | "mediumint" | "int" => INT,
        "bigint" => BIGINT,
        "float" => FLOAT,
        "double" => DOUBLE,
        "decimal" => DECIMAL,
        "bit" => BIT,
        "year" => YEAR,
        "date" => DATE,
        "time" => TIME,
        "datetime" => DATETIME,
        "timestamp" => TIMESTAMP,
        "enum" => ENUM,
        "set" => SET,
        "json" => JSON,
        "vector" if !mariadb => VECTOR,
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" | "binary"
        | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" | "uuid" | "inet4"
        | "inet6" | "vector" => STRING,
        "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
        | "multipolygon" | "geometrycollection" | "geomcollection" => GEOMETRY,
        _ => return None,
    })
}

impl Selected {
    /// `key` holds indices into `declared`.
    ///
    /// # Errors
    /// Names a column whose type or character set is unknown.
    pub fn new(
        (database, name): (String, String),
        declared: &[Declared],
        key: Vec<usize>,
        forms: Forms,
    ) -> Result<Selected, String> {
        let (mut columns, mut expressions) = (Vec::new(), Vec::new());
        for Declared { name, data_type, column_type, charset } in declared {
            let code = type_code(data_type, forms.mariadb);
            let charset = Charset::named(charset.as_deref().unwrap_or("binary").as_bytes());
            let (Some(code), Some(_)) = (code, charset) else {
                return Err(format!("the type or character set of its column {name} is unknown"));
            };
            let width: Option<u16> = match code {
                // No member has a comma.
                SET => column_type.split(',').count().try_into().ok(),
                _ => column_type.split(['(', ')']).nth(1).and_then(|width| width.parse().ok()),
            };
            let quoted = crate::sql::quoted(name);
            expressions.push(match code {
                FLOAT | DOUBLE => as_double(&quoted),
                BIT | ENUM | SET => format!("CAST({quoted} AS UNSIGNED)"),
                _ if ["uuid", "inet4", "inet6"].contains(&data_type.as_str()) => {
                    format!("CAST({quoted} AS BINARY)")
                }
                _ => quoted.clone(),
            });
            if matches!(code, ENUM | SET) {
                expressions.push(quoted);
            }
            columns.push(Column {
                name: name.clone(),
                kind: ColumnType { code, meta: width.unwrap_or(0) },
                unsigned: column_type.contains(" unsigned"),
                charset,
                words: Vec::new(),
                verbatim: forms.verbatim,
                convert_charsets: forms.convert_charsets && !forms.verbatim,
                is_5_7: false,
            });
        }
        let map = TableMap {
            table_id: 0,
            flags: 0,
            database: database.clone().into_bytes(),
            table: name.clone().into_bytes(),
            columns: columns.iter().map(|column| column.kind).collect(),
            nullable: Vec::new(),
            optional: Vec::new(),
        };
        let table = Arc::new(Table { database, name, columns, key, detail: Detail::Full, map });
        Ok(Selected { table, expressions })
    }

    /// The same, with the text of the columns that `wanted` names left in its own character set.
    pub fn with_bytes(mut self, wanted: impl Fn(&str) -> bool) -> Selected {
        for column in &mut Arc::make_mut(&mut self.table).columns {
            column.verbatim |= column.kind.code == STRING && wanted(&column.name);
        }
        self
    }

    /// The same, with each column's values in the form of its model's.
    pub fn like<'a>(mut self, models: impl Iterator<Item = &'a Column>) -> Selected {
        for (column, model) in Arc::make_mut(&mut self.table).columns.iter_mut().zip(models) {
            (column.verbatim, column.convert_charsets) = (model.verbatim, model.convert_charsets);
        }
        self
    }

    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// What to select. ENUM and SET take two: the number and the label.
    pub fn expressions(&self) -> &[String] {
        &self.expressions
    }

    /// A row of only these integer columns.
    pub fn integers(&self, values: impl Iterator<Item = (usize, i128)>) -> Row {
        let value = |(at, number): (usize, i128)| {
            Some((at, convert(self.table.columns.get(at)?, number.to_string().into_bytes())?))
        };
        Row { table: Arc::clone(&self.table), values: values.filter_map(value).collect() }
    }

    /// Converts the values of [`Selected::expressions`], and ignores any after them.
    ///
    /// # Errors
    /// The column whose value is not of its type.
    pub fn row<C: AsRef<[u8]> + Into<Vec<u8>>>(
        &self,
        selected: impl IntoIterator<Item = Option<C>>,
    ) -> Result<Row, &str> {
        let mut selected = selected.into_iter();
        let mut values = Vec::with_capacity(self.table.columns.len());
        for (index, column) in self.table.columns.iter().enumerate() {
            let cell = selected.next().ok_or(column.name.as_str())?;
            let label = matches!(column.kind.code, ENUM | SET).then(|| selected.next()).flatten();
            let value = match (cell, label.flatten()) {
                (None, _) => Some(Value::Null),
                (Some(number), Some(label)) => labeled(column, number.as_ref(), label.as_ref()),
                (Some(bytes), None) => convert(column, bytes),
            };
            values.push((index, value.ok_or(column.name.as_str())?));
        }
        Ok(Row { table: Arc::clone(&self.table), values })
    }
}

fn convert(column: &Column, bytes: impl AsRef<[u8]> + Into<Vec<u8>>) -> Option<Value> {
    let text = match column.kind.code {
        STRING => return Some(value::text(column, bytes.into())),
        VECTOR => return value::vector(bytes.as_ref()),
        GEOMETRY => return value::geometry(bytes.as_ref()),
        JSON => return Some(value::document_text(json::escape_controls(bytes.into()))),
        _ => str::from_utf8(bytes.as_ref()).ok()?,
    };
    let width = usize::from(column.kind.meta);
    // Parsing a number drops the padding of ZEROFILL.
    Some(match column.kind.code {
        INT => Value::Integer(text.parse().ok()?),
        YEAR => Value::Integer(match text.parse().ok()? {
            year @ 0..70 if width == 2 => 2000 + year,
            year if width == 2 => 1900 + year,
            year => year,
        }),
        BIGINT => value::digits(text.parse::<i128>().ok()?),
        FLOAT => Value::Float(text.parse::<f64>().ok()? as f32),
        DOUBLE => Value::Double(text.parse().ok()?),
        BIT => Value::text(format!("{:0width$b}", text.parse::<u64>().ok()?)),
        DECIMAL => match text.trim_start_matches('0') {
            rest if rest.is_empty() || rest.starts_with('.') => Value::text(format!("0{rest}")),
            rest => Value::text(rest),
        },
        DATETIME | TIMESTAMP => {
            let (day, clock) = text.split_once(' ')?;
            Value::text(
                [day, "T", clock, if column.kind.code == TIMESTAMP { "Z" } else { "" }].concat(),
            )
        }
        _ => Value::text(text),
    })
}

fn labeled(column: &Column, number: &[u8], label: &[u8]) -> Option<Value> {
    let number: u64 = std::str::from_utf8(number).ok()?.parse().ok()?;
    let label = column.label(label).filter(|_| !column.verbatim);
    let members = (0..column.kind.meta.min(64)).filter(|bit| (number >> bit) & 1 == 1);
    Some(match (column.kind.code, label) {
        (ENUM, None) => Value::Integer(i64::try_from(number).ok()?),
        (_, None) => Value::text(number.to_string()),
        // The server prints no comma after a leading member with the empty label.
        (SET, Some(label)) if label.split(',').count() < members.clone().count() => {
            Value::text(format!(",{label}"))
        }
        (_, Some(label)) => Value::text(label),
    })
}
