//! A column's type, with all synonyms.

use super::Cursor;
use super::literal;
use crate::schema::charset::{self, BLOB_LENGTHS};
use crate::schema::defaults::Literal;
use crate::schema::labels::Written;
use crate::schema::session::{Session, mode};
use crate::schema::{Kind, TypeDetails};

/// The bytes of the longest VARCHAR.
const VARCHAR_MAX: u64 = 65_532;

#[derive(Debug, Clone)]
pub struct DataType {
    /// Text has no character set yet.
    pub kind: Kind,
    pub details: TypeDetails,
    /// Where the column has its own.
    pub charset: Option<String>,
    /// `TEXT(n)`: the type depends on the character set.
    sized: bool,
    /// Of an ENUM or SET.
    pub labels: Vec<Written>,
    /// One of them may be stored differently.
    pub uncertain_labels: bool,
    /// `YEAR(2)`, which shows other values than it stores.
    pub is_short_year: bool,
}

impl DataType {
    /// The type in a table with this default character set.
    pub fn resolve(&self, table_charset: &str) -> (Kind, TypeDetails) {
        let charset = self.charset.as_deref().unwrap_or(table_charset);
        let Kind::Text { mut length, fixed, .. } = self.kind else {
            return (self.kind.clone(), self.details);
        };
        let mut details = self.details;
        if self.sized {
            length = charset::blob_length(length.saturating_mul(charset::width(charset)));
        }
        fit_varchar(&mut length, &mut details, charset);
        match charset {
            "binary" => (Kind::Binary { length, fixed }, details),
            _ => (Kind::Text { length, fixed, charset: charset.to_owned() }, details),
        }
    }
}

/// Outside strict mode a VARCHAR that is too long becomes a TEXT type.
pub fn fit_varchar(length: &mut u64, details: &mut TypeDetails, charset: &str) {
    let bytes = length.saturating_mul(charset::width(charset));
    // MySQL allows a few bytes more than MariaDB, in a table of one column.
    if !details.blob && bytes > VARCHAR_MAX + 3 {
        (*length, details.blob) = (charset::blob_length(bytes), true);
    }
}

pub fn data_type(sql: &mut Cursor<'_>, session: &Session) -> Option<DataType> {
    let name = type_name(sql, session)?;
    let mut parsed = DataType {
        kind: Kind::Json,
        details: TypeDetails::default(),
        charset: None,
        sized: false,
        labels: Vec::new(),
        uncertain_labels: false,
        is_short_year: false,
    };
    if name == "ENUM" || name == "SET" {
        let labels = sql.tuple(|sql| label(sql, session, &mut parsed))?;
        parsed.kind = if name == "ENUM" { Kind::Enum(labels) } else { Kind::Set(labels) };
        return Some(parsed);
    }
    let sizes = if sql.at(b'(') { sql.tuple(Cursor::integer)? } else { Vec::new() };
    parsed.kind = match string_type(&name, sizes.first().copied(), session, &mut parsed) {
        Some(kind) => kind,
        None => other_type(&name, &sizes, session)?,
    };
    parsed.is_short_year = parsed.kind == Kind::Year && sizes == [2];
    parsed.details.digits = match (&parsed.kind, &sizes[..]) {
        (Kind::Float | Kind::Double, &[digits, scale]) => Some((digits, scale)),
        (Kind::Vector, _) => Some((sizes.first().copied().unwrap_or(2048), 0)),
        _ => None,
    };
    while sql.is_any(&["SIGNED", "UNSIGNED", "ZEROFILL"]) {
        parsed.details.zerofill |= sql.is("ZEROFILL");
        match &mut parsed.kind {
            Kind::Integer { unsigned, .. } => *unsigned |= !sql.is("SIGNED"),
            Kind::Year => parsed.details.zerofill = false,
            _ => parsed.details.unsigned |= !sql.is("SIGNED"),
        }
        sql.advance();
    }
    let is_narrow = name.starts_with("BOOL") || sizes == [1];
    parsed.details.boolean =
        is_narrow && parsed.kind == Kind::Integer { bytes: 1, unsigned: false };
    parsed.details.json = name == "JSON" && session.mariadb;
    parsed.details.point = name == "POINT";
    Some(parsed)
}

/// The type after `AS` among the options of a sequence.
pub fn sequence_type(sql: &mut Cursor<'_>, session: &Session) -> Option<Kind> {
    sql.skip_past("AS").then_some(())?;
    Some(data_type(sql, session)?.kind)
}

/// In capitals. Names of several words, and those that `sql_mode` redefines, are replaced by a synonym.
fn type_name(sql: &mut Cursor<'_>, session: &Session) -> Option<String> {
    const PHRASES: [(&str, &[&str]); 7] = [
        ("NVARCHAR", &["NATIONAL VARCHAR", "NCHAR VARCHAR", "NCHAR VARYING"]),
        ("NVARCHAR", &["NATIONAL CHAR VARYING", "NATIONAL CHARACTER VARYING"]),
        ("NCHAR", &["NATIONAL CHAR", "NATIONAL CHARACTER"]),
        ("VARCHAR", &["CHAR VARYING", "CHARACTER VARYING"]),
        ("DOUBLE", &["DOUBLE PRECISION"]),
        ("MEDIUMBLOB", &["LONG VARBINARY"]),
        ("MEDIUMTEXT", &["LONG VARCHAR", "LONG CHAR VARYING", "LONG CHARACTER VARYING", "LONG"]),
    ];
    let is_oracle = session.mariadb && session.has(mode::ORACLE);
    let schemas = ["mariadb_schema", "oracle_schema", "maxdb_schema"];
    let schema = match schemas.into_iter().find(|schema| sql.eat(schema)) {
        Some(schema) => sql.expect_symbol(b'.').map(|()| schema)?,
        None if is_oracle => "oracle_schema",
        None if session.has(mode::MAXDB) => "maxdb_schema",
        None => "",
    };
    if let Some((name, _)) = PHRASES.iter().find(|(_, phrases)| sql.eat_any(phrases)) {
        return Some((*name).to_owned());
    }
    let name = sql.name()?.to_ascii_uppercase();
    let synonym = match (name.as_str(), schema) {
        ("DATE", "oracle_schema") | ("TIMESTAMP", "maxdb_schema") => "DATETIME",
        ("BLOB", _) if is_oracle && !sql.at(b'(') => "LONGBLOB",
        ("NUMBER", _) if sql.at(b'(') => "DECIMAL",
        ("NUMBER", _) => "DOUBLE",
        ("VARCHAR2", _) => "VARCHAR",
        ("RAW", _) => "VARBINARY",
        ("CLOB", _) => "LONGTEXT",
        (other, _) => other,
    };
    Some(synonym.to_owned())
}

fn label(sql: &mut Cursor<'_>, session: &Session, parsed: &mut DataType) -> Option<String> {
    let quoted = sql.clone().string();
    let literal = literal::default(sql, session).literal;
    parsed.uncertain_labels |= !matches!(literal, Literal::Text(_));
    let written = match literal {
        Literal::Text(text) => Written::Text(text),
        Literal::Bytes { bytes, .. } => Written::Bytes(bytes),
        _ => Written::Text(quoted?),
    };
    let label = match &written {
        Written::Text(text) => text.clone(),
        Written::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
    };
    parsed.labels.push(written);
    Some(if session.from_show_create { label } else { label.trim_end_matches(' ').to_owned() })
}

/// Binary strings are text in the character set `binary` until they are resolved.
fn string_type(
    name: &str,
    size: Option<u64>,
    session: &Session,
    parsed: &mut DataType,
) -> Option<Kind> {
    let (length, fixed, blob) = match name {
        "CHAR" | "CHARACTER" | "NCHAR" | "BINARY" => (size.unwrap_or(1), true, false),
        "VARCHAR" | "VARCHARACTER" | "NVARCHAR" | "VARBINARY" => (size?, false, false),
        "TINYTEXT" | "TINYBLOB" => (BLOB_LENGTHS[0], false, true),
        "TEXT" | "BLOB" => {
            let size = size.filter(|&size| size > 0);
            parsed.sized = size.is_some();
            (size.unwrap_or(BLOB_LENGTHS[1]), false, true)
        }
        "MEDIUMTEXT" | "MEDIUMBLOB" => (BLOB_LENGTHS[2], false, true),
        "LONGTEXT" | "LONGBLOB" => (BLOB_LENGTHS[3], false, true),
        "JSON" if session.mariadb => (BLOB_LENGTHS[3], false, true),
        _ => return None,
    };
    parsed.details.blob = blob;
    parsed.charset = match name {
        "NCHAR" | "NVARCHAR" => Some("utf8mb3".to_owned()),
        "JSON" => Some("utf8mb4".to_owned()),
        _ => (name.ends_with("BLOB") || name.ends_with("BINARY")).then(|| "binary".to_owned()),
    };
    Some(Kind::Text { length, fixed, charset: String::new() })
}

fn other_type(name: &str, sizes: &[u64], session: &Session) -> Option<Kind> {
    let size = |at: usize| sizes.get(at).and_then(|&size| u8::try_from(size).ok());
    let integer = |bytes| Kind::Integer { bytes, unsigned: false };
    let fraction = Some(size(0).unwrap_or(0)).filter(|&digits| digits <= 6);
    Some(match name {
        "TINYINT" | "INT1" | "BOOL" | "BOOLEAN" => integer(1),
        "SMALLINT" | "INT2" => integer(2),
        "MEDIUMINT" | "MIDDLEINT" | "INT3" => integer(3),
        "INT" | "INTEGER" | "INT4" => integer(4),
        "BIGINT" | "INT8" => integer(8),
        "SERIAL" => Kind::Integer { bytes: 8, unsigned: true },
        "DECIMAL" | "DEC" | "NUMERIC" | "FIXED" => Kind::Decimal {
            precision: size(0).filter(|&digits| digits > 0).unwrap_or(10),
            scale: size(1).unwrap_or(0),
        },
        "FLOAT" | "FLOAT4" if matches!(sizes, [bits] if *bits > 24) => Kind::Double,
        "FLOAT" | "FLOAT4" => Kind::Float,
        "REAL" if session.has(mode::REAL_AS_FLOAT) => Kind::Float,
        "DOUBLE" | "FLOAT8" | "REAL" => Kind::Double,
        "BIT" => Kind::Bit(size(0).unwrap_or(1).clamp(1, 64)),
        "YEAR" | "SQL_TSI_YEAR" => Kind::Year,
        "DATE" => Kind::Date,
        "TIME" => Kind::Time(fraction?),
        "DATETIME" => Kind::Datetime(fraction?),
        "TIMESTAMP" => Kind::Timestamp(fraction?),
        "JSON" => Kind::Json,
        "GEOMETRY" | "POINT" | "LINESTRING" | "POLYGON" | "MULTIPOINT" | "MULTILINESTRING"
        | "MULTIPOLYGON" | "GEOMETRYCOLLECTION" | "GEOMCOLLECTION" => Kind::Geometry,
        "VECTOR" => Kind::Vector,
        "UUID" => Kind::Uuid,
        "INET4" => Kind::Inet4,
        "INET6" => Kind::Inet6,
        _ => return None,
    })
}
