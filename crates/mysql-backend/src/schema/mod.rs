//! Follows the source's DDL, to know each table's definition as of any log record. Pure.
//!
//! Table maps lack defaults, renames and foreign keys, and a server shows only today's definitions. Whatever is not
//! understood here with certainty makes a table [stale](Table::stale), so that it is copied again. Its row events can
//! still be read, unless the [`Doubt`] reaches its columns.

mod alter;
mod alter_columns;
mod alter_keys;
mod charset;
mod collated;
mod collation;
mod conversion;
mod create;
mod databases;
mod defaults;
mod dml;
mod edit;
mod encoding;
mod engine;
mod export;
mod formula;
mod keys;
mod labels;
mod misleading;
mod model;
mod parse;
mod partitions;
mod session;
mod statements;
mod summary;
mod tables;
mod table_map;
mod temporal;
#[cfg(test)]
mod tests;

pub use export::{Export, ExportedTable, context_of, from_record, is_record, table_of, to_record};
pub use labels::{
    StoredLabel, has_unknown_labels, labels_of, missing_labels, restore_labels, reveal_labels,
    withhold_labels,
};
pub use misleading::Misleading;
pub(crate) use misleading::depends_on_zone;
pub use model::{
    Action, Cause, Column, ColumnDefault, Context, DateFunction, Doubt, ForeignKey, Generated,
    Index, IndexDetails, IndexKind, Kind, LabelDetails, Lost, Partitioning, Schema, Table,
    TableName, TypeDetails, Values, is_system_database,
};
pub(crate) use model::{Formula, Partition, PartitionKey};
pub use partitions::{Removed, Span};
use plimsoll_mysql::binlog::{Checksum, Event, QueryEvent, StatusVars};
use plimsoll_mysql::changes::statement::query_body;
use plimsoll_mysql::changes::{self, Value};
pub(crate) use summary::{Ddl, Effect};
pub use table_map::{RowDefinition, has_type};

use edit::Edit;
use parse::Cursor;
use session::Session;

/// A statement of the log: DDL, account management, or DML in statement format.
#[derive(Debug, Clone)]
pub struct Statement<'a> {
    /// Converted to Unicode.
    pub text: &'a str,
    /// The default database. Empty for none.
    pub database: &'a str,
    /// As logged. Its character set is that of the original text.
    pub session: StatusVars<'a>,
    /// When it started, in seconds since 1970. The fraction is in `session`.
    pub seconds: u32,
    /// The error that it ended with at the source, or 0.
    pub error: u16,
}

/// What a statement has done to one table. The changes of a statement take effect together, as in a swap by RENAME.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Change {
    /// `None`: the table is new, and empty.
    pub before: Option<Table>,
    /// `None`: the table is dropped.
    pub after: Option<Table>,
    /// If both exist and `after` needs no copy: for each of its columns, where the values come from.
    pub origins: Vec<Origin>,
    /// All rows are deleted, as by TRUNCATE.
    pub emptied: bool,
    /// These rows are deleted.
    pub removed: Option<Removed>,
    /// Rows may have come from elsewhere.
    pub adds_rows: bool,
}

/// The values of a column in the rows that a table had before a statement.
#[derive(Debug, Clone, PartialEq)]
pub enum Origin {
    /// Exactly the values of this column of the old definition, though the type may be wider.
    Column(usize),
    /// The text of this column, cut to so many characters. With `trimmed`, also without trailing spaces.
    Cut { column: usize, length: u64, trimmed: bool },
    /// This value in every row, in the form that a row event would give it.
    Filled(Value),
}

/// The result of [`follow`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcome {
    /// Each table whose definition, rows or staleness has changed, once.
    pub changes: Vec<Change>,
    /// Why tables may exist that the schema lacks, or the reverse. The definitions must be read from the source again.
    pub incomplete: Option<String>,
    /// Nothing is wrong, but reading the definitions again may spare a later copy.
    pub imprecise: bool,
}

/// Updates `schema` for a statement that the source has run. Its context may change even if no table does.
pub fn follow(schema: &mut Schema, statement: &Statement<'_>) -> Outcome {
    // The first half of MariaDB's two-phase ALTER, or its rollback.
    if statement.session.announces_alter() {
        return Outcome::default();
    }
    let session = Session::of(&schema.context, statement);
    let mut edit = Edit::new(schema);
    statements::follow(&mut edit, &session, statement.text);
    edit.finish()
}

/// As [`follow`], for a [`changes::Change::Statement`].
///
/// # Errors
/// The event is malformed.
pub(crate) fn follow_event(
    schema: &mut Schema,
    (database, text): (&str, &str),
    event: &Event,
) -> Result<Outcome, changes::Error> {
    // A checksum only lengthens the event's own text, which is not used.
    let body = query_body(event, Checksum::None)?.unwrap_or_default();
    let query = QueryEvent::decode(&body)?;
    let (seconds, error) = (event.header.timestamp, query.error_code);
    Ok(follow(schema, &Statement { text, database, session: query.session()?, seconds, error }))
}

/// The pairs of a RENAME TABLE on MariaDB, which logs it for temporary tables too, and does not mark those.
pub fn ambiguous_renames(
    context: &Context,
    statement: &Statement<'_>,
) -> Vec<(TableName, TableName)> {
    let session = Session::of(context, statement);
    let mut sql = Cursor::new(session.lexer(statement.text));
    let is_rename = context.mariadb && sql.eat_any(&["RENAME TABLE", "RENAME TABLES"]);
    sql.eat("IF EXISTS");
    is_rename.then(|| tables::renamed_pairs(&session, &mut sql)).flatten().unwrap_or_default()
}

/// Reads the result of `SHOW CREATE TABLE` or `SHOW CREATE SEQUENCE`.
///
/// # Errors
/// Where it is not understood. The text is not quoted, since it may have the defaults or labels of a masked column.
pub fn read_definition(context: &Context, name: TableName, sql: &[u8]) -> Result<Table, String> {
    let text = String::from_utf8_lossy(sql);
    let session = Session::showing(context);
    let mut sql = Cursor::new(session.lexer(&text));
    if sql.eat("CREATE SEQUENCE") {
        return Ok(create::sequence(name, parse::sequence_type(&mut sql, &session)));
    }
    let named = sql.eat("CREATE TABLE") && sql.qualified_name().is_some();
    let Some(body) = named.then(|| parse::table_body(&mut sql, &session)).flatten() else {
        let line = 1 + text.bytes().take(sql.offset()).filter(|byte| *byte == b'\n').count();
        return Err(format!(
            "cannot read the definition of {name}, at line {line} of SHOW CREATE TABLE"
        ));
    };
    let mut table = create::table(&Schema::default(), &session, name, body);
    // What is in doubt about a statement is settled in the server's own text.
    (table.stale, table.doubt) = (None, Doubt::default());
    Ok(table)
}
