//! Tables as SELECT shows them, and the values of the feed's lines in the same form: as texts.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::{Map, Value};

use crate::support::{Context, Result, bail, ensure};

pub type Row = Map<String, Value>;
/// Its name, type and character set.
type Column = (String, String, Option<String>);

/// A table at one time.
pub struct Selected {
    columns: Vec<Column>,
    /// Each value is a string or null.
    pub rows: Vec<Row>,
}

/// The tables of a database, by `database.table`. `converts` stands for both `--convert-` options of the feed.
pub async fn tables(
    conn: &mut Conn,
    database: &str,
    converts: bool,
) -> Result<BTreeMap<String, Selected>> {
    conn.query_drop("SET time_zone = '+00:00', sql_mode = ''").await?;
    let of_database = format!("table_schema = '{database}'");
    let names = format!(
        "SELECT table_name FROM information_schema.tables WHERE {of_database} AND table_type = 'BASE TABLE'"
    );
    let mut tables = BTreeMap::new();
    for table in conn.query::<String, _>(names).await? {
        let mut columns: Vec<Column> = conn
            .query(format!(
                "SELECT column_name, data_type, character_set_name FROM information_schema.columns \
                 WHERE {of_database} AND table_name = '{table}' ORDER BY ordinal_position"
            ))
            .await?;
        for (_, kind, charset) in columns.iter_mut().filter(|_| converts) {
            if charset.is_some() || ["uuid", "inet4", "inet6"].contains(&kind.as_str()) {
                (*kind, *charset) = ("text".to_owned(), Some("utf8mb4".to_owned()));
            }
        }
        let shown: Vec<String> = columns.iter().map(expression).collect();
        let query = format!("SELECT {} FROM {database}.{table}", shown.join(", "));
        let found: Vec<mysql_async::Row> = conn.query(&query).await.context(query)?;
        let mut rows = Vec::new();
        for row in found {
            let mut texts = Row::new();
            for ((name, kind, _), value) in columns.iter().zip(row.unwrap()) {
                texts.insert(name.clone(), of_server(kind, value)?.into());
            }
            rows.push(texts);
        }
        tables.insert(format!("{database}.{table}"), Selected { columns, rows });
    }
    Ok(tables)
}

impl Selected {
    /// The `before` or `after` of a line, in the form of `rows`.
    pub fn texts(&self, image: &Row) -> Result<Row> {
        let mut texts = Row::new();
        for (name, value) in image {
            let column = self.columns.iter().find(|(known, ..)| known == name);
            let (_, kind, charset) = column.with_context(|| format!("no column {name}"))?;
            let text = of_line(kind, charset.as_deref(), value).with_context(|| name.clone())?;
            texts.insert(name.clone(), text.into());
        }
        Ok(texts)
    }

    /// Fails unless it has exactly these rows, in any order. Returns the number of values.
    pub fn equals(&self, rows: &[Row]) -> Result<usize> {
        ensure!(rows.len() == self.rows.len(), "{} rows, not {}", rows.len(), self.rows.len());
        for (ours, theirs) in self.sorted(rows).into_iter().zip(self.sorted(&self.rows)) {
            same(ours, theirs)?;
        }
        Ok(rows.len() * self.columns.len())
    }

    fn sorted<'a>(&self, rows: &'a [Row]) -> Vec<&'a Row> {
        let names = || ["id"].into_iter().chain(self.columns.iter().map(|(name, ..)| &**name));
        let key = |row: &'a Row| -> Vec<Option<&'a str>> {
            names().map(|name| row.get(name).and_then(Value::as_str)).collect()
        };
        let mut rows: Vec<&Row> = rows.iter().collect();
        rows.sort_by_cached_key(|&row| key(row));
        rows
    }
}

/// Fails with the first column in which the rows differ.
pub fn same(row: &Row, expected: &Row) -> Result<()> {
    let mut names = row.keys().chain(expected.keys());
    let Some(name) = names.find(|name| row.get(*name) != expected.get(*name)) else {
        return Ok(());
    };
    let [found, expected] = [row, expected].map(|row| format!("{:?}", row.get(name)));
    bail!("{name} is {found:.300}, not {expected:.300}")
}

/// Character sets that the feed always converts.
fn converted(charset: &str) -> bool {
    matches!(charset, "latin1" | "ascii" | "ucs2" | "utf16" | "utf16le" | "utf32")
        || charset.starts_with("utf8")
}

/// What to ask the server for.
fn expression((name, kind, charset): &Column) -> String {
    match (kind.as_str(), charset.as_deref()) {
        // MySQL 5.7 has no cast to DOUBLE.
        ("float" | "double", _) => format!("{name} * 1E0"),
        // Without the zeros of ZEROFILL.
        ("tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal", _) => {
            format!("{name} + 0")
        }
        ("datetime", _) => format!("REPLACE(CAST({name} AS CHAR), ' ', 'T')"),
        ("timestamp", _) => format!("CONCAT(REPLACE(CAST({name} AS CHAR), ' ', 'T'), 'Z')"),
        ("bit", _) => format!("BIN({name} + 0)"),
        ("geometry" | "point" | "polygon" | "multipoint" | "geomcollection", _)
        | ("geometrycollection", _) => {
            format!("CONCAT(ST_SRID({name}), ' ', HEX(ST_AsBinary({name})))")
        }
        ("json", _) => format!("CAST({name} AS CHAR)"),
        ("uuid" | "inet4" | "inet6", _) => format!("HEX(CAST({name} AS BINARY))"),
        (_, Some(charset)) if !converted(charset) => format!("CAST({name} AS BINARY)"),
        (_, Some(_)) => format!("CONVERT({name} USING utf8mb4)"),
        _ => name.clone(),
    }
}

fn of_server(kind: &str, value: mysql_async::Value) -> Result<Option<String>> {
    let bytes = match value {
        mysql_async::Value::NULL => return Ok(None),
        mysql_async::Value::Bytes(bytes) => bytes,
        other => bail!("{other:?}"),
    };
    let text = || String::from_utf8_lossy(&bytes).into_owned();
    Ok(Some(match kind {
        "float" => format!("{:?}", text().parse::<f64>()? as f32),
        "double" => format!("{:?}", text().parse::<f64>()?),
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" | "vector" => {
            STANDARD.encode(&bytes)
        }
        _ => match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) => hex(error.as_bytes()),
        },
    }))
}

fn hex(bytes: &[u8]) -> String {
    hex::encode_upper(bytes)
}

/// The same text from a line, which must have the shape that the page promises.
fn of_line(kind: &str, charset: Option<&str>, value: &Value) -> Result<Option<String>> {
    if value.is_null() {
        return Ok(None);
    }
    let decoded = |name: &str| -> Result<Vec<u8>> {
        let text = value[name].as_str().with_context(|| format!("{value}"))?;
        Ok(STANDARD.decode(text)?)
    };
    let base64 = || value["base64"].as_str().map(str::to_owned).with_context(|| format!("{value}"));
    let number = || value.as_f64().with_context(|| format!("{kind} {value}"));
    let text = || value.as_str().map(str::to_owned).with_context(|| format!("{kind} {value}"));
    Ok(Some(match kind {
        "tinyint" | "smallint" | "mediumint" | "int" => {
            value.as_i64().with_context(|| format!("{kind} {value}"))?.to_string()
        }
        "year" => format!("{:04}", value.as_i64().with_context(|| format!("{kind} {value}"))?),
        "float" => format!("{:?}", value.to_string().parse::<f32>()?),
        "double" => format!("{:?}", number()?),
        "bit" => {
            let digits = text()?;
            let short = digits.trim_start_matches('0');
            if short.is_empty() { "0".to_owned() } else { short.to_owned() }
        }
        "geometry" | "point" | "polygon" | "multipoint" | "geomcollection"
        | "geometrycollection" => format!("{} {}", value["srid"], hex(&decoded("wkb")?)),
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => base64()?,
        "uuid" | "inet4" | "inet6" => hex(&decoded("base64")?),
        // MariaDB's.
        "vector" if value.is_object() => base64()?,
        "vector" => {
            let numbers = value.as_array().with_context(|| format!("{value}"))?;
            let mut bytes = Vec::new();
            for number in numbers {
                bytes.extend_from_slice(&number.to_string().parse::<f32>()?.to_le_bytes());
            }
            STANDARD.encode(bytes)
        }
        _ => match charset.filter(|charset| !converted(charset)) {
            Some(charset) => {
                ensure!(value["charset"] == charset, "{value}");
                let bytes = decoded("base64")?;
                String::from_utf8(bytes).unwrap_or_else(|error| hex(error.as_bytes()))
            }
            None => text()?,
        },
    }))
}
