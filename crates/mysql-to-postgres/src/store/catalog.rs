//! The source's definitions as of the checkpoint, and the PostgreSQL tables that exist for them.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use crate::Error;
use crate::layout::{Layout, Selection};
use crate::schema::{Context, ForeignKey, Schema, Table, TableName};

#[derive(Debug, Default)]
pub struct Catalog {
    pub schema: Schema,
    /// The tables as they are in PostgreSQL. That of a stale table may not match its definition.
    pub layouts: BTreeMap<TableName, Layout>,
    /// Why the definitions must be read from the source again.
    pub incomplete: Option<String>,
    /// The last number in the name of an index.
    pub counter: u64,
    /// The tables whose rows in `plimsoll.tables` are outdated.
    changed: BTreeSet<TableName>,
    is_changed: bool,
}

/// The row of `plimsoll.source`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    context: Context,
    incomplete: Option<String>,
    counter: u64,
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json)
        .map_err(|error| Error::Refused(format!("the schema plimsoll is corrupt: {error}")))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data with text keys")
}

impl Catalog {
    pub async fn read(client: &Client) -> Result<Catalog, Error> {
        let state = client.query_one("SELECT state FROM plimsoll.source", &[]).await?;
        let State { context, incomplete, counter } = parse(state.try_get(0)?)?;
        let schema = Schema { context, tables: BTreeMap::new() };
        let mut catalog = Catalog { schema, incomplete, counter, ..Catalog::default() };
        for row in client.query("SELECT definition, layout FROM plimsoll.tables", &[]).await? {
            let table: Table = parse(row.try_get(0)?)?;
            if let Some(layout) = row.try_get(1)? {
                catalog.layouts.insert(table.name.clone(), parse(layout)?);
            }
            catalog.schema.tables.insert(table.name.clone(), table);
        }
        Ok(catalog)
    }

    /// Notes that a table, or with `None` only the rest, must be written.
    pub fn touch(&mut self, table: Option<&TableName>) {
        self.changed.extend(table.cloned());
        self.is_changed = true;
    }

    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Writes the changes in the open transaction.
    pub async fn write(&mut self, client: &Client) -> Result<(), Error> {
        let state = State {
            context: self.schema.context.clone(),
            incomplete: self.incomplete.clone(),
            counter: self.counter,
        };
        client.execute("UPDATE plimsoll.source SET state=$1", &[&json(&state)]).await?;
        for name in std::mem::take(&mut self.changed) {
            let delete = "DELETE FROM plimsoll.tables WHERE source_database=$1 AND source_table=$2";
            client.execute(delete, &[&name.database, &name.name]).await?;
            let Some(table) = self.schema.tables.get(&name) else { continue };
            let layout = self.layouts.get(&name);
            let (schema, own) =
                (layout.map(|layout| &layout.schema), layout.map(|layout| &layout.name));
            let (stale, layout) =
                (table.stale.as_ref().map(|why| why.replace('\0', "")), layout.map(json));
            let insert = "INSERT INTO plimsoll.tables VALUES ($1,$2,$3,$4,$5,$6,$7)";
            client
                .execute(
                    insert,
                    &[&name.database, &name.name, &schema, &own, &stale, &json(table), &layout],
                )
                .await?;
        }
        self.is_changed = false;
        Ok(())
    }

    /// A table's definition and layout, if its rows are up to date.
    pub fn current(&self, name: &TableName) -> Option<(&Table, &Layout)> {
        self.schema
            .tables
            .get(name)
            .filter(|table| table.stale.is_none())
            .zip(self.layouts.get(name))
    }

    /// The replicated tables that wait for a copy.
    pub fn stale<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a Table> {
        self.schema
            .tables
            .values()
            .filter(|table| table.stale.is_some() && selection.replicates(table))
    }

    /// The foreign keys that can change rows, with their child tables.
    pub fn cascades(&self) -> impl Iterator<Item = (&Table, &ForeignKey)> {
        let all = self
            .schema
            .tables
            .values()
            .flat_map(|child| child.foreign_keys.iter().map(move |key| (child, key)));
        all.filter(|(_, key)| key.cascades())
    }

    /// Marks one table, and returns whether it was current. [`Catalog::spread_staleness`] must follow.
    pub fn mark_stale(&mut self, name: &TableName, why: &str) -> bool {
        let Some(table) = self.schema.tables.get_mut(name).filter(|table| table.stale.is_none())
        else {
            return false;
        };
        table.stale = Some(why.to_owned());
        self.touch(Some(name));
        true
    }

    /// The changes of a stale table are not read, so nothing cascades from them: its children are stale too.
    pub fn spread_staleness(&mut self) {
        loop {
            let is_stale =
                |name| self.schema.tables.get(name).is_some_and(|table| table.stale.is_some());
            let found = self
                .cascades()
                .filter(|(child, key)| child.stale.is_none() && is_stale(&key.parent));
            let found: Vec<_> =
                found.map(|(child, key)| (child.name.clone(), key.parent.clone())).collect();
            if found.is_empty() {
                return;
            }
            for (child, parent) in found {
                self.mark_stale(
                    &child,
                    &format!("a foreign key cascades from {parent}, whose changes are not known"),
                );
            }
        }
    }
}
