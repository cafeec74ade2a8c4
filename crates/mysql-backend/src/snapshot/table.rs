//! Tables, their columns, and how to select each value without loss.

use std::collections::BTreeMap;

use plimsoll_mysql::changes::selected::{Declared, as_double};
use plimsoll_mysql::server::{Row, Session, text};
use serde::{Deserialize, Serialize};

use super::definition::{Blob, Contents, show_create, unless_gone};
use super::privileges::Readable;
use super::{Error, SYSTEM_DATABASES, Zone, quoted};
use crate::apply::ddl::own_schema;
use crate::catalog;
use crate::table_sql::key::{KeyColumn, KeyKind};

/// Where a table keeps its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Storage {
    /// InnoDB: the snapshot shows the rows as of its LSN.
    Transactional,
    /// MyISAM, Aria, MEMORY, CSV or ARCHIVE: the current rows are read.
    NonTransactional,
    /// A MariaDB sequence. Its current state is read; each later change in the log overwrites it whole.
    Sequence,
    /// MERGE, FEDERATED or BLACKHOLE: it has no rows of its own.
    Elsewhere,
    /// It cannot be read, for this reason.
    Unsupported(String),
}

/// A column whose values are read. Generated columns are not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    /// Such as `int`.
    pub data_type: String,
    /// Such as `int(10) unsigned`.
    pub column_type: String,
    /// The character set of its values, which are not converted.
    pub charset: Option<String>,
    /// It is the AUTO_INCREMENT column.
    pub auto_increment: bool,
    /// What is selected. ENUM and SET are read as numbers, FLOAT as DOUBLE, TIMESTAMP in UTC, and BIT and spatial
    /// values as the server's bytes. A reader may replace it, except for a column of the key.
    pub expression: String,
}

/// A table or sequence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    pub database: String,
    pub name: String,
    /// `CREATE TABLE` or `CREATE SEQUENCE`.
    pub definition: Blob,
    /// Where its rows are.
    pub storage: Storage,
    /// In the order of a row's values.
    pub columns: Vec<Column>,
    /// The primary key, if the table can be read in ranges of it.
    pub key: Vec<KeyColumn>,
    /// The history of a system-versioned table is read too, with the period's columns.
    pub versioned: bool,
    /// It has generated columns.
    pub generated: bool,
    /// What to select for each stored generated column.
    #[serde(skip)]
    pub stored_generated: Vec<String>,
    /// The time zone in which it is read.
    #[serde(skip)]
    pub zone: Zone,
    /// What follows the columns in each row. Nothing, unless [`super::Contents::Everything`] is read.
    #[serde(default)]
    pub checks: Checks,
    /// The server's estimate of its size, without secondary indexes.
    pub bytes: u64,
}

/// Further values of each row, after the columns: one for each of `json`, then the checksum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// The positions of MySQL's JSON columns. The further value lists what the text does not preserve, or is NULL.
    pub json: Vec<usize>,
    /// An expression for a row's checksum, if the target computes any of its values.
    pub checksum: Option<String>,
    /// The donor has no JSON_TABLE.
    #[serde(skip)]
    pub is_mysql_5_7: bool,
}

impl Table {
    /// `database`.`name`, for statements and messages.
    pub fn quoted(&self) -> String {
        format!("{}.{}", quoted(&self.database), quoted(&self.name))
    }

    /// # Errors
    /// Its rows cannot be read.
    pub(crate) fn check_supported(&self) -> Result<(), Error> {
        match &self.storage {
            Storage::Unsupported(why) => {
                Err(Error::Refused(format!("table {} cannot be copied: {why}", self.quoted())))
            }
            _ => Ok(()),
        }
    }

    /// For a reader that selects the generated columns too. TIMESTAMP values still come in UTC.
    pub(crate) fn read_virtual_columns_as_shown(&mut self) {
        self.zone.is_default = self.zone.matters();
        for (name, digits) in self.zone.timestamps.iter().filter(|_| self.zone.is_default) {
            let column = quoted(name);
            let utc = format!(
                "CAST(TIMESTAMP'1970-01-01 00:00:00'+INTERVAL UNIX_TIMESTAMP({column}) SECOND AS DATETIME{digits})"
            );
            for one in self.columns.iter_mut().filter(|one| one.expression == column) {
                one.expression = format!(
                    "IF(UNIX_TIMESTAMP({column})>0,CAST({utc} AS CHAR),CAST({column} AS CHAR))"
                );
            }
            // A local time can be ambiguous, so it cannot be the bound of a range.
            if self.key.iter().any(|part| part.name == *name) {
                self.key.clear();
            }
        }
    }

    fn add_column(&mut self, column: catalog::Column) {
        let catalog::Column { declared, extra, generation, .. } = column;
        let Declared { name, data_type, column_type, charset } = declared;
        let period = matches!(generation.as_str(), "ROW START" | "ROW END");
        if period && data_type != "timestamp" {
            self.storage = Storage::Unsupported("its history is kept by transaction id".to_owned());
        }
        let expression = match data_type.as_str() {
            "float" | "double" => as_double(&quoted(&name)),
            // The label '' can be a member, or the mark of an invalid value.
            "enum" | "set" => format!("CAST({} AS UNSIGNED)", quoted(&name)),
            _ => quoted(&name),
        };
        self.zone.note_column(
            &name,
            &column_type,
            extra.contains("VIRTUAL GENERATED").then_some(&generation),
        );
        if !period && (extra.contains("VIRTUAL GENERATED") || extra.contains("STORED GENERATED")) {
            self.generated = true;
            self.stored_generated.extend(extra.contains("STORED GENERATED").then_some(expression));
            return;
        }
        let auto_increment = extra.contains("auto_increment");
        self.columns.push(Column {
            name,
            data_type,
            column_type,
            charset,
            auto_increment,
            expression,
        });
    }

    /// `information_schema` omits the period's columns unless they were declared.
    fn add_implicit_period(&mut self) {
        self.columns.extend(["row_start", "row_end"].map(|name| Column {
            name: name.to_owned(),
            data_type: "timestamp".to_owned(),
            column_type: "timestamp(6)".to_owned(),
            charset: None,
            auto_increment: false,
            expression: name.to_owned(),
        }));
    }

    /// `parts`: the primary key's columns; `None` for a prefix, a descending or a hashed one.
    fn set_key(&mut self, parts: &[Option<String>]) {
        let part = |name: &Option<String>| {
            let column = self.columns.iter().find(|column| Some(&column.name) == name.as_ref())?;
            let kind = KeyKind::of(&column.data_type, column.charset.as_deref())?;
            Some(KeyColumn { name: column.name.clone(), kind })
        };
        let key: Option<Vec<KeyColumn>> = parts.iter().map(part).collect();
        self.key = key.filter(|_| !self.versioned).unwrap_or_default();
    }
}

fn storage(table_type: &str, engine: &str) -> Storage {
    match engine.to_ascii_lowercase().as_str() {
        _ if table_type == "SEQUENCE" => Storage::Sequence,
        "innodb" => Storage::Transactional,
        "myisam" | "aria" | "memory" | "csv" | "archive" => Storage::NonTransactional,
        "mrg_myisam" | "federated" | "blackhole" => Storage::Elsewhere,
        "" => Storage::Unsupported("the server cannot open it".to_owned()),
        _ => Storage::Unsupported(format!("the {engine} engine is not supported")),
    }
}

/// The target computes stored generated columns again, in UTC. From a TIMESTAMP, another time zone gave other values.
/// The checksum would show that too, but only after the copy.
pub(super) async fn check_time_zone(session: &mut Session, tables: &[Table]) -> Result<(), Error> {
    let depends = |table: &&Table| {
        let definition = String::from_utf8_lossy(&table.definition.0);
        let mut stored = definition.lines().filter_map(|line| {
            line.split_once(" GENERATED ALWAYS AS (")?.1.rsplit_once(") STORED")
        });
        let timestamps = || table.columns.iter().filter(|column| column.data_type == "timestamp");
        stored.any(|(expression, _)| {
            timestamps().any(|column| expression.contains(&quoted(&column.name)))
        })
    };
    let Some(table) = tables.iter().filter(|table| table.generated).find(depends) else {
        return Ok(());
    };
    let row = session.row("SELECT @@GLOBAL.time_zone, @@GLOBAL.system_time_zone").await?;
    let zone = text(&row, usize::from(text(&row, 0) == "SYSTEM"));
    if ["+00:00", "UTC", "Etc/UTC"].contains(&zone.as_str()) {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "table {} has a stored column that is generated from a TIMESTAMP, and the time zone is {zone}: a copy would \
         compute other values. Restore a physical backup instead",
        table.quoted()
    )))
}

/// All tables, by name.
pub(super) async fn read(
    session: &mut Session,
    contents: Contents,
    readable: &Readable,
) -> Result<Vec<Table>, Error> {
    let theirs =
        format!("TABLE_SCHEMA NOT IN {SYSTEM_DATABASES} AND TABLE_SCHEMA NOT LIKE '#mysql50#%'");
    let name_of = |row: &Row| (text(row, 0), text(row, 1));
    let mut tables = BTreeMap::new();
    let list = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,TABLE_TYPE,ENGINE,DATA_LENGTH FROM information_schema.TABLES \
         WHERE TABLE_TYPE IN ('BASE TABLE','SEQUENCE','SYSTEM VERSIONED') AND {theirs} \
         AND TABLE_NAME NOT LIKE '#mysql50#%'"
    );
    for row in session.catalog_rows(list).await? {
        let (database, name) = name_of(&row);
        if !readable.has(&database) || own_schema::is_local(database.as_bytes(), name.as_bytes()) {
            continue;
        }
        let mut table = Table {
            database,
            name,
            definition: Blob::default(),
            storage: storage(&text(&row, 2), &text(&row, 3)),
            columns: Vec::new(),
            key: Vec::new(),
            versioned: text(&row, 2) == "SYSTEM VERSIONED",
            generated: false,
            stored_generated: Vec::new(),
            zone: Zone::default(),
            checks: Checks::default(),
            bytes: text(&row, 4).parse().unwrap_or(0),
        };
        if !matches!(table.storage, Storage::Unsupported(_)) {
            let kind = if table.storage == Storage::Sequence { "SEQUENCE" } else { "TABLE" };
            let shown = show_create(session, kind, &table.quoted(), 1).await;
            let Some((_, definition)) = unless_gone(shown, contents)? else { continue };
            table.definition = definition;
        } else if contents == Contents::ChangingTables {
            // A feed needs it for the table's row events. The server may be unable to open the table.
            let shown = show_create(session, "TABLE", &table.quoted(), 1).await;
            table.definition = shown.map(|(_, definition)| definition).unwrap_or_default();
        }
        tables.insert(name_of(&row), table);
    }
    let mut columns = catalog::columns(session, &theirs).await?;
    let keys = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,COLUMN_NAME,SUB_PART IS NULL AND COLLATION='A' AND INDEX_TYPE='BTREE' \
         FROM information_schema.STATISTICS WHERE INDEX_NAME='PRIMARY' AND {theirs} ORDER BY SEQ_IN_INDEX"
    );
    let part = |row: &Row| (text(row, 3) == "1").then(|| text(row, 2));
    let parts = catalog::by_table(session, keys, part).await?;
    for (name, table) in &mut tables {
        let columns = columns.remove(name).unwrap_or_default();
        let declares_period = columns.iter().any(|column| column.generation == "ROW START");
        columns.into_iter().for_each(|column| table.add_column(column));
        table.set_key(parts.get(name).map_or(&[], Vec::as_slice));
        if table.versioned && !declares_period {
            table.add_implicit_period();
        }
    }
    Ok(tables.into_values().collect())
}
