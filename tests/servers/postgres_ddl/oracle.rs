//! Runs a statement, follows what the server logs for it, and compares the result with the server's tables.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, SeekFrom};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use plimsoll_mysql::binlog::{self, Checksum, EventKind, QueryEvent};
use plimsoll_mysql::changes::{self, Changes, Dialect, Value};
use plimsoll_mysql_backend::schema::{
    Change, Column, Doubt, IndexDetails, IndexKind, Kind, Origin, Outcome, Partitioning, Schema,
    Statement, Table, TableName, follow, read_definition,
};

type Rows = Vec<Vec<Value>>;

/// The tests' databases have names that start with `ddl`.
const TABLES: &str = "SELECT table_schema, table_name, table_type = 'SEQUENCE' \
    FROM information_schema.tables WHERE table_schema LIKE 'ddl%' AND table_type <> 'VIEW'";

pub struct Oracle {
    /// Runs the statements.
    client: Conn,
    /// Has the default settings for `SHOW CREATE TABLE`, and reads rows.
    observer: Conn,
    pub schema: Schema,
    rows: BTreeMap<TableName, Rows>,
    binlog: std::fs::File,
    faults: Vec<String>,
}

/// What following a statement has asked for.
#[derive(Debug, Default)]
pub struct Followed {
    /// The server's error.
    pub error: Option<String>,
    /// The reasons, by the names of the tables without their database.
    pub stale: BTreeMap<String, String>,
    pub incomplete: bool,
}

impl Oracle {
    pub async fn new(client: Conn, mut observer: Conn) -> Result<Oracle> {
        let settings = "SELECT VERSION(), @@log_bin_index, @@datadir, \
                        TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW())";
        let (version, index, data, offset): (String, String, String, i32) =
            observer.query_first(settings).await?.context("no settings")?;
        let mut schema = Schema::default();
        schema.context.mariadb = version.contains("MariaDB");
        schema.context.system_utc_offset = Some(offset);
        let numbers = version.split(['.', '-']).take(3).map(|part| part.parse().unwrap_or(0));
        schema.context.version = numbers.fold(0, |sum, number: u32| sum * 100 + number);
        for setup in [
            "SET GLOBAL binlog_row_metadata = FULL, GLOBAL max_binlog_size = 1073741824",
            "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00', \
             binlog_format = ROW /*M! , check_constraint_checks = 0 */",
            "CREATE DATABASE IF NOT EXISTS probe",
            "FLUSH BINARY LOGS",
        ] {
            observer.query_drop(setup).await?;
        }
        let data = std::path::Path::new(&data);
        let files = std::fs::read_to_string(data.join(index))?;
        let mut binlog =
            std::fs::File::open(data.join(files.lines().last().context("no binlog")?))?;
        binlog.seek(SeekFrom::Start(4))?;
        Ok(Oracle { client, observer, schema, rows: BTreeMap::new(), binlog, faults: Vec::new() })
    }

    pub fn fault(&mut self, sql: &str, what: impl std::fmt::Display) {
        self.faults.push(format!("{sql}\n    {what}"));
    }

    pub fn finish(self) -> Result<()> {
        ensure!(
            self.faults.is_empty(),
            "{} faults:\n{}",
            self.faults.len(),
            self.faults.join("\n")
        );
        Ok(())
    }

    /// Starts over with a default session and an empty database `ddl`.
    pub async fn reset(&mut self) -> Result<()> {
        for sql in [
            "SET NAMES utf8mb4, binlog_format = ROW, foreign_key_checks = 0, time_zone = '+00:00', \
             sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION'",
            "DROP DATABASE IF EXISTS ddl2",
            "DROP DATABASE IF EXISTS ddl",
            "CREATE DATABASE ddl CHARACTER SET utf8mb4",
            "USE ddl",
            "SET foreign_key_checks = 1",
        ] {
            let followed = self.run(sql).await?;
            ensure!(followed.error.is_none(), "{sql}: {followed:?}");
        }
        Ok(())
    }

    /// The events since the last call.
    fn logged(&mut self) -> Result<Bytes> {
        let mut bytes = Vec::new();
        self.binlog.read_to_end(&mut bytes)?;
        // MariaDB writes a checkpoint event in the background, which may be cut off here.
        let bytes = Bytes::from(bytes);
        let whole: usize = binlog::events(&bytes).map_while(Result::ok).map(|e| e.raw.len()).sum();
        self.binlog.seek_relative(-i64::try_from(bytes.len() - whole)?)?;
        Ok(bytes.slice(..whole))
    }

    pub async fn run(&mut self, sql: &str) -> Result<Followed> {
        let error = self.client.query_drop(sql).await.err().map(|error| error.to_string());
        let mut followed = Followed { error, ..Followed::default() };
        let (mut touched, mut has_rows, mut has_statements) = (BTreeSet::new(), false, false);
        for event in binlog::events(&self.logged()?) {
            let event = event?;
            has_rows |= event.header.kind == EventKind::TABLE_MAP;
            if event.header.kind != EventKind::QUERY {
                continue;
            }
            let query = QueryEvent::decode(event.body(Checksum::Crc32)?)?;
            has_statements |= !matches!(query.text, b"BEGIN" | b"COMMIT");
            let statement = Statement {
                text: &String::from_utf8_lossy(query.text),
                database: str::from_utf8(query.database)?,
                session: query.session()?,
                seconds: event.header.timestamp,
                error: query.error_code,
            };
            let Outcome { changes, incomplete, .. } = follow(&mut self.schema, &statement);
            // postgres/ddl.txt checks which rows those are.
            has_rows |= changes.iter().any(|change| change.removed.is_some());
            followed.incomplete |= incomplete.is_some();
            touched.extend(
                changes.iter().filter_map(|change| Some(change.after.as_ref()?.name.clone())),
            );
            self.apply(&changes);
        }
        if has_statements || has_rows {
            let words: BTreeSet<_> =
                sql.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
            let named = self.schema.tables.keys().filter(|table| words.contains(&*table.name));
            touched.extend(named.cloned());
            self.compare(sql, &touched, has_rows, &mut followed).await.context(sql.to_owned())?;
        }
        Ok(followed)
    }

    /// Does to the rows what a replica would.
    fn apply(&mut self, changes: &[Change]) {
        let mut take = |change: &Change| self.rows.remove(&change.before.as_ref()?.name);
        let before: Vec<_> = changes.iter().map(&mut take).collect();
        for (change, rows) in changes.iter().zip(before) {
            let Some(after) = &change.after else { continue };
            let value = |row: &[Value], (origin, at): (&Origin, usize)| match origin {
                Origin::Column(old) => widened(&row[*old], &after.columns[at].kind),
                Origin::Cut { column, length, trimmed } => cut(&row[*column], *length, *trimmed),
                Origin::Filled(value) => value.clone(),
            };
            let rows = rows.filter(|_| !change.emptied).unwrap_or_default().into_iter();
            let rows =
                rows.map(|row| change.origins.iter().zip(0..).map(|o| value(&row, o)).collect());
            self.rows.insert(after.name.clone(), rows.collect());
        }
    }

    /// Compares all definitions, and the rows of `touched`. A stale table is read again.
    async fn compare(
        &mut self,
        sql: &str,
        touched: &BTreeSet<TableName>,
        has_rows: bool,
        followed: &mut Followed,
    ) -> Result<()> {
        let mut unseen = std::mem::take(&mut self.schema.tables);
        for (database, name, sequence) in
            self.observer.query::<(String, String, bool), _>(TABLES).await?
        {
            let name = TableName { database, name };
            let mut table = self.definition(&name, sequence).await?;
            let ours = unseen.remove(&name);
            let stale = ours.as_ref().and_then(Table::why_stale).map(str::to_owned);
            let fresh = ours.is_some() && stale.is_none();
            followed.stale.extend(stale.map(|reason| (name.name.clone(), reason)));
            table.has_triggers = ours.as_ref().is_some_and(|ours| ours.has_triggers);
            match ours {
                Some(ours) if ours.stale.is_none() => match difference(&ours, &table) {
                    Some(difference) => self.fault(sql, format!("{name}: {difference}")),
                    None => table = Table { lost: None, ..ours },
                },
                Some(ours) if !ours.doubts(Doubt::Columns) => {
                    let (ours, theirs) = (row_format(&ours), row_format(&table));
                    if ours != theirs {
                        self.fault(
                            sql,
                            format!("{name} has columns\n      {theirs:?}, not\n      {ours:?}"),
                        );
                    }
                }
                None if !followed.incomplete => self.fault(sql, format!("{name} is missing")),
                _ => {}
            }
            if (touched.contains(&name) || !fresh)
                && table.without_rows.is_none()
                && !table.versioned
            {
                let rows = self.read_rows(&table).await?;
                let ours = self.rows.insert(name.clone(), rows.clone()).unwrap_or_default();
                let (ours, theirs) = (printed(&ours), printed(&rows));
                if fresh && !has_rows && ours != theirs {
                    self.fault(
                        sql,
                        format!("{name} has rows\n      {theirs:?}, not\n      {ours:?}"),
                    );
                }
            }
            self.schema.tables.insert(name, table);
        }
        if !unseen.is_empty() && !followed.incomplete {
            self.fault(sql, format!("the server lacks {:?}", unseen.keys()));
        }
        Ok(())
    }

    async fn definition(&mut self, name: &TableName, sequence: bool) -> Result<Table> {
        let show =
            format!("SHOW CREATE {} {}", if sequence { "SEQUENCE" } else { "TABLE" }, quoted(name));
        let (_, text): (Vec<u8>, Vec<u8>) =
            self.observer.query_first(show).await?.context("no row")?;
        read_definition(&self.schema.context, name.clone(), &text).map_err(|error| anyhow!(error))
    }

    /// The server's own tables have many types and options.
    pub async fn read_system_tables(&mut self) -> Result<()> {
        let query = "SELECT table_schema, table_name, COUNT(*) FROM information_schema.columns \
            WHERE table_schema = 'mysql' AND table_name <> 'user' GROUP BY 1, 2";
        let tables: Vec<(String, String, usize)> = self.observer.query(query).await?;
        ensure!(tables.len() > 20, "{tables:?}");
        for (database, name, columns) in tables {
            let table = self.definition(&TableName { database, name }, false).await?;
            ensure!(table.columns.len() == columns, "{table:?}");
        }
        Ok(())
    }

    /// Forgets what `SHOW CREATE TABLE` does not tell, as a replica that starts here.
    pub async fn read_again(&mut self) -> Result<()> {
        for old in self.schema.tables.clone().into_values() {
            let sequence = old.without_rows.as_deref() == Some("SEQUENCE");
            let table = self.definition(&old.name, sequence).await?;
            self.schema.tables.insert(old.name, Table { has_triggers: old.has_triggers, ..table });
        }
        Ok(())
    }

    /// The rows as row events give them, from a copy of the table.
    async fn read_rows(&mut self, table: &Table) -> Result<Rows> {
        let from = quoted(&table.name);
        if self
            .observer
            .query_first::<u8, _>(format!("SELECT 1 FROM {from} LIMIT 1"))
            .await?
            .is_none()
        {
            return Ok(Vec::new());
        }
        let columns: Vec<_> = table.columns.iter().map(|column| quote(&column.name)).collect();
        let copy = format!("CREATE TABLE probe.copy SELECT {} FROM {from}", columns.join(","));
        self.observer.query_drop(copy).await?;
        let logged = self.logged()?;
        self.observer.query_drop("DROP TABLE probe.copy").await?;
        self.logged()?;
        let dialect = Dialect {
            checksum: Checksum::Crc32,
            mariadb: self.schema.context.mariadb,
            is_5_7: false,
        };
        let mut rows = Vec::new();
        for event in Changes::in_pieces(dialect, [Ok(row_events(&logged))].into_iter()) {
            if let changes::Change::Row(change) = event? {
                let values = change.after.context("no image")?.values;
                rows.push(values.into_iter().map(|(_, value)| value).collect());
            }
        }
        ensure!(!rows.is_empty(), "the copy of {} is not logged", table.name);
        Ok(rows)
    }
}

fn row_events(logged: &Bytes) -> Bytes {
    let events = binlog::events(logged).map_while(Result::ok);
    let events = events.skip_while(|event| event.header.kind != EventKind::TABLE_MAP);
    let events = events.take_while(|event| event.header.kind != EventKind::QUERY);
    events.flat_map(|event| event.raw).collect()
}

fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn quoted(name: &TableName) -> String {
    format!("{}.{}", quote(&name.database), quote(&name.name))
}

fn printed(rows: &Rows) -> Vec<String> {
    let mut rows: Vec<_> = rows.iter().map(|row| format!("{row:?}")).collect();
    rows.sort();
    rows
}

fn cut(value: &Value, length: u64, trimmed: bool) -> Value {
    let Value::Text(text) = value else { return value.clone() };
    let text: String = text.chars().zip(0..length).map(|(letter, _)| letter).collect();
    Value::text(if trimmed { text.trim_end_matches(' ').to_owned() } else { text })
}

/// The same value in a column of another type. Only zeros are added.
fn widened(value: &Value, kind: &Kind) -> Value {
    let text = match value {
        Value::Float(number) if *kind == Kind::Double => return Value::Double((*number).into()),
        Value::Integer(number) => number.to_string(),
        Value::Text(text) => text.to_string(),
        _ => return value.clone(),
    };
    let is_date = matches!(kind, Kind::Datetime(_)) && !text.contains('T');
    let text = if is_date { format!("{text}T00:00:00") } else { text };
    match *kind {
        Kind::Integer { bytes: 8, .. } => Value::text(text),
        Kind::Integer { .. } => text.parse().map_or(Value::text(text), Value::Integer),
        Kind::Decimal { scale: digits, .. }
        | Kind::Time(digits)
        | Kind::Datetime(digits)
        | Kind::Timestamp(digits) => {
            let (text, zone) = text.strip_suffix('Z').map_or((&*text, ""), |text| (text, "Z"));
            let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
            let (point, digits) = (if digits > 0 { "." } else { "" }, usize::from(digits));
            Value::text(format!("{whole}{point}{fraction:0<digits$}{zone}"))
        }
        _ => value.clone(),
    }
}

/// What it takes to read the row events of a table, even of a stale one.
fn row_format(table: &Table) -> Vec<String> {
    let shown = |Column { name, kind, .. }: &Column| match kind {
        Kind::Text { charset, .. } => format!("{name} {charset}"),
        Kind::Binary { .. } => format!("{name} binary"),
        // external/labels.rs compares the labels, which SHOW CREATE TABLE may alter.
        Kind::Enum(labels) | Kind::Set(labels) => format!("{name} with {} labels", labels.len()),
        other => format!("{name} {other:?}"),
    };
    table.columns.iter().map(shown).collect()
}

/// The first difference in what both definitions claim to know.
fn difference(ours: &Table, theirs: &Table) -> Option<String> {
    let comparable = |table: &Table| {
        let mut table = Table { plain_indexes_uncertain: false, lost: None, ..table.clone() };
        table.foreign_keys.iter_mut().for_each(|key| key.unchecked = false);
        table.partitions.iter_mut().for_each(|partitions| partitions.is_unvalidated = false);
        for labels in table.columns.iter_mut().filter_map(|column| column.labels.as_mut()) {
            labels.irregular.clear();
        }
        // A collation may be unknown on either side.
        table.collation.take_if(|_| ours.collation.is_none() || theirs.collation.is_none());
        for (column, (a, b)) in
            table.columns.iter_mut().zip(ours.columns.iter().zip(&theirs.columns))
        {
            column.collation.take_if(|_| a.collation.is_none() || b.collation.is_none());
        }
        if ours.partitions.as_ref().is_some_and(|own| own.key.is_none() || own.is_imprecise()) {
            table.partitions = table.partitions.map(|_| Partitioning::default());
        }
        // MySQL renames the checks of a table that is created LIKE another.
        table.checks.clear();
        table
            .indexes
            .retain(|index| index.kind != IndexKind::Plain || !ours.plain_indexes_uncertain);
        let uncertain = ours.indexes.iter().any(|index| index.details.name_uncertain);
        for index in &mut table.indexes {
            index.details = IndexDetails::default();
            index.name = if uncertain { String::new() } else { index.name.clone() };
        }
        table.indexes.sort_by_key(|index| format!("{index:?}"));
        for (column, own) in table.columns.iter_mut().zip(&ours.columns) {
            // The servers rewrite expressions, and show a TIMESTAMP in the session's time zone.
            use plimsoll_mysql_backend::schema::ColumnDefault::{Expression, Literal};
            if let (Some(Expression(_)), _) | (Some(Literal(_)), Kind::Timestamp(_)) =
                (&own.default, &own.kind)
            {
                column.default = column.default.take().map(|_| Expression(String::new()));
            }
        }
        table
    };
    let (ours, theirs) = (comparable(ours), comparable(theirs));
    let differ = |a: &dyn std::fmt::Debug, b: &dyn std::fmt::Debug| {
        Some(format!("followed\n      {a:?}, but the server has\n      {b:?}"))
    };
    match ours.columns.iter().zip(&theirs.columns).find(|(a, b)| a != b) {
        Some((a, b)) => differ(a, b),
        None if ours.indexes != theirs.indexes => differ(&index_list(&ours), &index_list(&theirs)),
        None if ours.foreign_keys != theirs.foreign_keys => {
            differ(&ours.foreign_keys, &theirs.foreign_keys)
        }
        None if ours != theirs => differ(&ours, &theirs),
        None => None,
    }
}

fn index_list(table: &Table) -> Vec<String> {
    let indexes = table.indexes.iter();
    indexes
        .map(|index| format!("{:?} {}({})", index.kind, index.name, index.columns.join(",")))
        .collect()
}
