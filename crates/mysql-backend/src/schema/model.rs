//! The source's table definitions. They are stored in the replica as JSON, so a new field needs a default.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::snapshot::{Blob, Offsets};
use serde::{Deserialize, Serialize};

/// A table's name at the source. In lower case if [`Context::lower_case_names`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableName {
    pub database: String,
    pub name: String,
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.name)
    }
}

/// All tables of the source's user databases as of one log record, whether they are replicated or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schema {
    pub context: Context,
    pub tables: BTreeMap<TableName, Table>,
}

/// What the meaning of a statement depends on, besides the tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    pub mariadb: bool,
    /// `lower_case_table_names` is not 0.
    pub lower_case_names: bool,
    /// Each database's default character set.
    pub databases: BTreeMap<String, String>,
    /// Their default collations, where they are known.
    pub collations: BTreeMap<String, String>,
    /// The names of stored functions, in lower case and without their database.
    pub functions: BTreeSet<String>,
    /// Some trigger or stored routine contains the word SAVEPOINT.
    pub programs_set_savepoints: bool,
    /// The source's version, such as 80033 or 101114. 0 if unknown.
    pub version: u32,
    /// The global `default_storage_engine`. Empty for InnoDB.
    pub default_engine: String,
    /// Seconds east of UTC of the time zone `SYSTEM`, if that never changes: 0 where `system_time_zone` is `UTC`.
    pub system_utc_offset: Option<i32>,
    /// Another server may have become the source since that was known.
    pub system_zone_is_outdated: bool,
    /// The source's global `time_zone`, once a virtual column has needed it.
    pub default_zone: Option<Offsets>,
    /// The views of the user databases.
    pub views: BTreeSet<TableName>,
    /// Temporary tables, which only statement format logs. A name is here once for each session that has it.
    pub temporary_tables: Vec<TableName>,
    /// Column names must come from the definitions: the source logs none.
    pub lacks_row_metadata: bool,
    /// MySQL's `innodb_native_foreign_keys`.
    pub native_foreign_keys: bool,
    /// The definitions were read while the next statements ran, and may have their effects already.
    #[serde(skip)]
    pub is_ahead: bool,
}

impl Context {
    /// Whether the rows that a foreign key changes are in the binlog.
    pub fn logs_cascades(&self) -> bool {
        !self.mariadb && self.version >= 90_600 && !self.native_foreign_keys
    }

    /// Whether InnoDB queues the changes of a cascade. It then skips the delete of a row that it has just updated.
    pub fn defers_cascades(&self) -> bool {
        !self.mariadb && (50_700..50_721).contains(&self.version)
    }

    /// The name under which the schema has this table.
    pub fn table_name(&self, database: &str, name: &str) -> TableName {
        let fold =
            |name: &str| if self.lower_case_names { name.to_lowercase() } else { name.to_owned() };
        TableName { database: fold(database), name: fold(name) }
    }
}

/// Whether a database belongs to the server or to Plimsoll. Its tables are not part of a [`Schema`].
pub fn is_system_database(name: &str) -> bool {
    ["mysql", "sys", "information_schema", "performance_schema", "plimsoll"].contains(&name)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    pub name: TableName,
    /// In the source's order, with invisible and generated columns and a system-versioned table's period.
    pub columns: Vec<Column>,
    /// With those that the server creates for foreign keys.
    pub indexes: Vec<Index>,
    /// Those that the engine enforces.
    pub foreign_keys: Vec<ForeignKey>,
    /// The default character set of new columns. Empty if unknown.
    pub charset: String,
    /// Their default collation, if it is known.
    pub collation: Option<String>,
    /// System-versioned: the rows include the history, and each unique index ends with the period's end.
    pub versioned: bool,
    /// It may have triggers.
    pub has_triggers: bool,
    /// What it is, if it has no rows to replicate: `SEQUENCE`, `BLACKHOLE`, `FEDERATED`, `MERGE`, ...
    pub without_rows: Option<String>,
    /// Why the log does not determine it. A replica must read its definition again, and copy its rows.
    pub stale: Option<String>,
    /// How much of a stale table is in doubt. The default for any other.
    pub doubt: Doubt,
    /// Why only its rows must be copied again.
    pub lost: Option<Lost>,
    pub partitions: Option<Partitioning>,
    /// In lower case.
    pub engine: String,
    /// The names that users gave to CHECK constraints, in lower case.
    pub checks: BTreeSet<String>,
    /// The server may have other plain indexes than these: it silently drops those that it made for foreign keys.
    pub plain_indexes_uncertain: bool,
}

/// What may be wrong about a stale table. Each includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// Its rows, and what neither names nor decodes a value: defaults, lengths, checks and partitions.
    Rows,
    /// Its indexes, foreign keys and engine, and which columns take NULL.
    Keys,
    /// The names, order, types or character sets of its columns.
    #[default]
    Columns,
}

/// Why PostgreSQL lacks a table's current rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lost {
    pub why: String,
    pub cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The log does not determine them.
    Unknown,
    /// PostgreSQL cannot hold one of them.
    Value,
    /// PostgreSQL had other rows than the source, or the source's cascades cannot be known. They are replaced only on
    /// request.
    Differs,
}

impl Lost {
    pub fn unknown(why: impl Into<String>) -> Lost {
        Lost { why: why.into(), cause: Cause::Unknown }
    }
}

impl Table {
    /// Whether foreign keys that refer to it have an effect.
    pub fn can_be_parent(&self) -> bool {
        self.engine == super::engine::INNODB && self.partitions.is_none()
    }

    /// Why it needs a copy, if it does.
    pub fn why_stale(&self) -> Option<&str> {
        self.lost.as_ref().map(|lost| &*lost.why).or(self.stale.as_deref())
    }

    /// Whether this much of it is in doubt.
    pub fn doubts(&self, part: Doubt) -> bool {
        self.stale.is_some() && self.doubt >= part
    }

    /// Keeps an earlier reason, unless the doubt grows.
    pub fn make_stale(&mut self, doubt: Doubt, reason: impl Into<String>) {
        if !self.doubts(doubt) {
            (self.stale, self.doubt) = (Some(reason.into()), doubt);
        }
    }

    /// The position of a column. Column names ignore case.
    pub fn position(&self, column: &str) -> Option<usize> {
        let same = |name: &str| name == column || name.to_lowercase() == column.to_lowercase();
        self.columns.iter().position(|one| same(&one.name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub kind: Kind,
    pub nullable: bool,
    pub auto_increment: bool,
    pub generated: Option<Generated>,
    pub default: Option<ColumnDefault>,
    /// `ON UPDATE CURRENT_TIMESTAMP`.
    pub on_update_now: bool,
    #[serde(default)]
    pub details: TypeDetails,
    /// The columns that a generated column is computed from, in lower case.
    #[serde(default)]
    pub inputs: BTreeSet<String>,
    /// The expression of a virtual column, if it is simple.
    #[serde(default)]
    pub formula: Option<Formula>,
    /// A virtual column that reads the clock, or is random.
    #[serde(default)]
    pub volatile: bool,
    /// Its expression has a function or variable that uses the session's time zone.
    #[serde(default)]
    pub uses_time_zone: bool,
    /// Of a [`Kind::Text`], if it is known.
    #[serde(default)]
    pub collation: Option<String>,
    /// It ends the period of a system-versioned table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_row_end: bool,
    /// The server has added it for that period, and keeps it after the declared columns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_implicit: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<LabelDetails>,
}

/// What [`Kind::Enum`] and [`Kind::Set`] do not say. Definitions that 0.3.0 has stored lack it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelDetails {
    /// Empty if unknown.
    pub charset: String,
    /// The positions of the labels whose text is only a placeholder, with their bytes if those are known.
    pub irregular: BTreeMap<usize, Option<Blob>>,
    /// The labels of a masked column, encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<String>,
}

/// What decides, besides the [`Kind`], whether a change of type keeps all values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TypeDetails {
    /// A TEXT or BLOB type, whose length counts bytes.
    pub blob: bool,
    /// An UNSIGNED DECIMAL, FLOAT or DOUBLE.
    pub unsigned: bool,
    pub zerofill: bool,
    /// `FLOAT(M,D)` or `DOUBLE(M,D)`, which round, or the dimensions of a VECTOR and 0.
    pub digits: Option<(u64, u64)>,
    /// `BOOL`, which is a signed `TINYINT(1)`.
    pub boolean: bool,
    /// MariaDB's `JSON`, which is a `LONGTEXT` with a check.
    pub json: bool,
    /// `POINT`, which is a [`Kind::Geometry`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub point: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Generated {
    Virtual,
    Stored,
}

/// A default other than NULL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnDefault {
    /// A number or string, without quotes.
    Literal(String),
    /// `CURRENT_TIMESTAMP`.
    Now,
    /// Anything else, as SQL.
    Expression(String),
}

/// A column's type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Integer {
        bytes: u8,
        unsigned: bool,
    },
    Decimal {
        precision: u8,
        scale: u8,
    },
    Float,
    Double,
    Bit(u8),
    Year,
    Date,
    /// With the digits of the fraction, as the next two.
    Time(u8),
    Datetime(u8),
    Timestamp(u8),
    /// CHAR (`fixed`), VARCHAR, the TEXT types, and MariaDB's JSON. `length` is an upper bound in characters.
    Text {
        length: u64,
        fixed: bool,
        charset: String,
    },
    /// BINARY (`fixed`), VARBINARY and the BLOB types.
    Binary {
        length: u64,
        fixed: bool,
    },
    Enum(Vec<String>),
    Set(Vec<String>),
    /// MySQL's JSON.
    Json,
    Geometry,
    Vector,
    Uuid,
    Inet4,
    Inet6,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// As the server names it. The primary key is `PRIMARY`.
    pub name: String,
    pub kind: IndexKind,
    /// Column names as they are declared, without prefix lengths.
    pub columns: Vec<String>,
    #[serde(default)]
    pub details: IndexDetails,
}

/// What decides how the server names and drops indexes. It differs between a followed and a read definition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexDetails {
    /// The server made it for a foreign key, and drops it once another index serves. `SHOW CREATE TABLE` does not tell.
    pub implicit: Option<bool>,
    /// Some column is descending, or indexed by a prefix.
    pub partial: bool,
    /// The server may have given it another number, as in `a_2`.
    pub name_uncertain: bool,
    /// `USING HASH`. For a unique index, MariaDB then adds a hidden column.
    pub hashed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IndexKind {
    Primary,
    Unique,
    Plain,
    /// FULLTEXT, SPATIAL, VECTOR, on an expression, or WITHOUT OVERLAPS.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// As the server names it.
    pub name: String,
    pub columns: Vec<String>,
    pub parent: TableName,
    pub parent_columns: Vec<String>,
    pub on_delete: Action,
    pub on_update: Action,
    /// The parent came later, and may have another collation. MariaDB then does not cascade.
    #[serde(default)]
    pub unchecked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// RESTRICT, NO ACTION or SET DEFAULT: child rows never change.
    Restrict,
    Cascade,
    SetNull,
}

impl ForeignKey {
    /// Whether it can change the child's rows.
    pub fn cascades(&self) -> bool {
        (self.on_delete, self.on_update) != (Action::Restrict, Action::Restrict)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Formula {
    /// In lower case, as the name of a function or operator is.
    Column(String),
    Integer(i64),
    Text(String),
    Call(String, Vec<Formula>),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitioning {
    /// `None` for hashes, for several columns, and for an expression that is not understood.
    pub key: Option<PartitionKey>,
    /// In the server's order. Empty without `key`.
    pub parts: Vec<Partition>,
    /// Rows have come in unchecked, as by `EXCHANGE PARTITION … WITHOUT VALIDATION`, so a row's values do not tell its partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unvalidated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionKey {
    pub function: Option<DateFunction>,
    pub column: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub name: String,
    pub values: Values,
}

/// Constants are integers, or strings as they are written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Values {
    LessThan(String),
    Maxvalue,
    /// `None` is NULL.
    In(Vec<Option<String>>),
    /// Only the server can compute them.
    Unknown,
}

/// A function of a date or time that a table is partitioned by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DateFunction {
    ToDays,
    Year,
    Month,
    UnixTimestamp,
}
