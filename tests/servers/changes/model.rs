//! Tables as the changes say.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::cascade_line::{self, Tables, table_name};
use super::selected::{self, Row};
use crate::support::playground::Server;
use crate::support::{Context, Result, bail, ensure, schema, sql};

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../schemas/change.schema.json")).expect("JSON")
});

/// A reader's copy of the tables.
#[derive(Debug)]
pub struct Model {
    tables: Tables,
    keys: HashMap<String, Value>,
    pub created: usize,
    converts: bool,
}

/// Checks a line against the JSON Schema.
pub fn check_schema(line: &Value) -> Result<()> {
    schema::check(&SCHEMA, line)
}

impl Default for Model {
    fn default() -> Model {
        Model { tables: HashMap::new(), keys: HashMap::new(), created: 0, converts: true }
    }
}

impl Model {
    /// For lines that have legacy character sets, UUIDs and addresses in base64.
    pub fn unconverted() -> Model {
        Model { converts: false, ..Model::default() }
    }

    pub fn rows(&self, table: &str) -> &[Row] {
        self.tables.get(table).map(Vec::as_slice).unwrap_or_default()
    }

    /// Replaces the copy of a table.
    pub fn set_rows(&mut self, table: &str, rows: Vec<Row>) {
        self.tables.insert(table.to_owned(), rows);
    }

    /// Takes one line of a feed.
    pub fn take(&mut self, line: Value) -> Result<()> {
        if line.get("kind").is_some() {
            return Ok(());
        }
        check_schema(&line)?;
        ensure!(line["metadata"].is_null(), "not all metadata");
        if line["op"] == "snapshot_start" || line["op"] == "snapshot_end" {
            return Ok(());
        }
        if line["op"] == "ddl" {
            let statement = line["statement"].as_str().context("a statement")?;
            self.created += usize::from(statement.starts_with("CREATE TABLE"));
            return Ok(());
        }
        if line["op"] == "cascade" {
            return cascade_line::apply(&mut self.tables, &line);
        }
        let table = table_name(&line["table"]);
        self.keys.insert(table.clone(), line["key"].clone());
        let rows = self.tables.entry(table).or_default();
        let image = |which: &str| line[which].as_object().cloned();
        match (line["op"].as_str(), image("before"), image("after")) {
            (Some("insert"), None, Some(after)) => rows.push(after),
            (Some("update"), Some(before), Some(after)) => {
                let at = find(rows, &before)?;
                rows[at] = after;
            }
            (Some("delete"), Some(before), None) if line["cascade"] == true => {
                let count = rows.len();
                rows.retain(|row| before.iter().any(|(name, value)| row.get(name) != Some(value)));
                ensure!(rows.len() + 1 == count, "{} rows have these values", count - rows.len());
            }
            (Some("delete"), Some(before), None) => {
                let at = find(rows, &before)?;
                rows.remove(at);
            }
            other => bail!("{other:?}"),
        }
        Ok(())
    }

    /// Both have the same tables, with the same keys and exactly the same JSON values.
    pub fn equals(&self, other: &Model) -> Result<()> {
        ensure!(!self.tables.is_empty(), "no rows");
        for name in self.tables.keys().chain(other.tables.keys()) {
            let [ours, theirs] = [self, other].map(|model| model.rows(name));
            ensure!(ours.len() == theirs.len(), "{name}: {} rows, {}", ours.len(), theirs.len());
            ensure!(
                ours.is_empty() || self.keys[name] == other.keys[name],
                "{name}: key {}",
                self.keys[name]
            );
            for row in ours.iter().filter(|row| !theirs.contains(row)) {
                let same = |one: &&Row| {
                    one.iter().filter(|(name, value)| row.get(*name) == Some(value)).count()
                };
                let nearest = theirs.iter().max_by_key(same).context("no row")?;
                selected::same(row, nearest).with_context(|| name.clone())?;
            }
        }
        Ok(())
    }

    /// Compares all tables of a database with the server's; how many values they have.
    pub async fn compare(&self, server: &Server, database: &str) -> Result<usize> {
        let mut conn = sql::connect(server).await?;
        let mut values = 0;
        for (name, table) in selected::tables(&mut conn, database, self.converts).await? {
            let rows: Result<Vec<Row>> =
                self.rows(&name).iter().map(|row| table.texts(row)).collect();
            values += rows.and_then(|rows| table.equals(&rows)).context(name)?;
        }
        conn.disconnect().await?;
        Ok(values)
    }
}

/// Where the row of a before image is.
fn find(rows: &[Row], before: &Row) -> Result<usize> {
    if let Some(at) = rows.iter().position(|row| row == before) {
        return Ok(at);
    }
    if let Some(row) = rows.iter().find(|row| row.get("id") == before.get("id")) {
        selected::same(before, row).context("the before image differs")?;
    }
    bail!("no such row before")
}
