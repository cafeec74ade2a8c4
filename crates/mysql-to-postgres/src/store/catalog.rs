//! The source's definitions as of the checkpoint, and the PostgreSQL tables that exist for them.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql_backend::feed::Masks;
use plimsoll_node::config::{PostgresConfig, TypeOverride, UnfitValues};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_postgres::types::{ToSql, Type};

use crate::Error;
use crate::connect::Session;
use crate::layout::{Counter, DJANGO_MIGRATIONS, Layout, Selection};
use crate::schema::{Context, ForeignKey, Lost, Schema, Table, TableName};

/// Tables in one statement.
const WRITTEN_TOGETHER: usize = 500;
const DELETE: &str = "DELETE FROM plimsoll.tables WHERE ctid=ANY(ARRAY(SELECT (SELECT ctid FROM plimsoll.tables \
                      WHERE source_database=d AND source_table=t) FROM unnest($1,$2) u(d,t)))";
const INSERT: &str = "INSERT INTO plimsoll.tables SELECT * FROM unnest($1,$2,$3,$4,$5,$6,$7)";

#[derive(Debug, Default)]
pub struct Catalog {
    pub schema: Schema,
    /// The tables as they are in PostgreSQL. That of a stale table may not match its definition.
    pub layouts: BTreeMap<TableName, Layout>,
    /// The tables in PostgreSQL that are still to be dropped.
    pub dropped: Vec<Layout>,
    /// Why the definitions must be read from the source again.
    pub incomplete: Option<String>,
    /// Reading them again may spare a later copy.
    pub imprecise: bool,
    pub counter: Counter,
    /// The collation of text columns. `None` is "C".
    pub collation: Option<String>,
    /// `schema_prefix`.
    pub prefix: String,
    /// Those with which the applier last ran. Releases before this field have stored none.
    pub settings: Option<Settings>,
    /// The defaults and labels of these columns are withheld.
    masks: Masks,
    /// The tables whose rows in `plimsoll.tables` are outdated.
    changed: BTreeSet<TableName>,
    is_changed: bool,
}

/// The settings that decide what the tables hold, for a mirror that has lost its state directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub types: BTreeMap<String, TypeOverride>,
    pub source_types: BTreeMap<String, TypeOverride>,
    pub replaces: bool,
    /// From [`Masks::text`].
    pub masks: String,
}

/// The row of `plimsoll.source`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    context: Context,
    dropped: Vec<Layout>,
    incomplete: Option<String>,
    imprecise: bool,
    counter: u64,
    collation: Option<String>,
    settings: Option<Settings>,
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json)
        .map_err(|error| Error::Refused(format!("the schema plimsoll is corrupt: {error}")))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data with text keys")
}

impl Catalog {
    pub async fn read(client: &Session) -> Result<Catalog, Error> {
        let state = client.query_one(&client.own("SELECT state FROM plimsoll.source"), &[]).await?;
        let State { context, dropped, incomplete, imprecise, counter, collation, settings } =
            parse(state.try_get(0)?)?;
        let schema = Schema { context, tables: BTreeMap::new() };
        let mut catalog = Catalog {
            schema,
            dropped,
            incomplete,
            imprecise,
            collation,
            settings,
            ..Catalog::default()
        };
        catalog.prefix.clone_from(&client.prefix);
        catalog.counter.raise(counter);
        for row in
            client.query(&client.own("SELECT definition, layout FROM plimsoll.tables"), &[]).await?
        {
            let table: Table = parse(row.try_get(0)?)?;
            if let Some(layout) = row.try_get(1)? {
                catalog.layouts.insert(table.name.clone(), parse(layout)?);
            }
            catalog.schema.tables.insert(table.name.clone(), table);
        }
        Ok(catalog)
    }

    /// Takes the applier's settings.
    pub(crate) fn configure(&mut self, config: &PostgresConfig, masks: &Masks) {
        let settings = Settings {
            types: config.types.clone(),
            source_types: config.source_types.clone(),
            replaces: config.unfit_values == UnfitValues::Replace,
            masks: masks.text(),
        };
        self.schema.tables.values_mut().for_each(|table| masks.reveal(table));
        if self.settings.as_ref().map_or("", |last| last.masks.as_str()) != settings.masks {
            self.changed.extend(self.schema.tables.keys().cloned());
        }
        self.is_changed |= self.settings.replace(settings.clone()) != Some(settings);
        self.masks = masks.clone();
    }

    fn stored_definition(&self, table: &Table) -> String {
        let mut stored = table.clone();
        self.masks.withhold(&mut stored);
        json(&stored)
    }

    /// Notes that a table, or with `None` only the rest, must be written.
    pub fn touch(&mut self, table: Option<&TableName>) {
        self.changed.extend(table.cloned());
        self.is_changed = true;
    }

    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Writes the changes in the open transaction, and returns the tables that had some.
    pub async fn write(&mut self, client: &Session) -> Result<BTreeSet<TableName>, Error> {
        let state = State {
            context: self.schema.context.clone(),
            dropped: self.dropped.clone(),
            incomplete: self.incomplete.clone(),
            imprecise: self.imprecise,
            counter: self.counter.get(),
            collation: self.collation.clone(),
            settings: self.settings.clone(),
        };
        client
            .execute(&client.own("UPDATE plimsoll.source SET state=$1"), &[&json(&state)])
            .await?;
        let changed = std::mem::take(&mut self.changed);
        for names in Vec::from_iter(&changed).chunks(WRITTEN_TOGETHER) {
            self.write_tables(client, names).await?;
        }
        self.is_changed = false;
        Ok(changed)
    }

    async fn write_tables(&self, client: &Session, names: &[&TableName]) -> Result<(), Error> {
        let (databases, tables): (Vec<&str>, Vec<&str>) =
            names.iter().map(|name| (&*name.database, &*name.name)).unzip();
        let delete = client.own(DELETE);
        client
            .query_typed(&delete, &[(&databases, Type::TEXT_ARRAY), (&tables, Type::TEXT_ARRAY)])
            .await?;
        let mut columns: [Vec<Option<String>>; 7] = Default::default();
        for table in names.iter().filter_map(|name| self.schema.tables.get(name)) {
            let (name, layout) = (&table.name, self.layouts.get(&table.name));
            let misnamed = layout.filter(|layout| !layout.is_named(&self.prefix, name));
            let stale = table.why_stale().or(misnamed.map(|_| "it still has its old name"));
            let row = [
                Some(name.database.clone()),
                Some(name.name.clone()),
                layout.map(|layout| layout.schema.clone()),
                layout.map(|layout| layout.name.clone()),
                stale.map(|why| why.replace('\0', "")),
                Some(self.stored_definition(table)),
                layout.map(json),
            ];
            columns.iter_mut().zip(row).for_each(|(column, value)| column.push(value));
        }
        let arrays = columns.each_ref().map(|it| (it as &(dyn ToSql + Sync), Type::TEXT_ARRAY));
        Ok(client.query_typed(&client.own(INSERT), &arrays).await.map(drop)?)
    }

    /// A table's definition and layout, if its rows are up to date.
    pub fn current(&self, name: &TableName) -> Option<(&Table, &Layout)> {
        self.schema
            .tables
            .get(name)
            .filter(|table| table.why_stale().is_none())
            .zip(self.layouts.get(name))
    }

    /// Whether this database of the source is a Django project's.
    pub(crate) fn is_djangos(&self, database: &str) -> bool {
        self.schema
            .tables
            .contains_key(&self.schema.context.table_name(database, DJANGO_MIGRATIONS))
    }

    /// The tables in PostgreSQL that are still to be renamed.
    pub fn misnamed(&self) -> impl Iterator<Item = (&TableName, &Layout)> {
        self.layouts.iter().filter(|(name, layout)| !layout.is_named(&self.prefix, name))
    }

    /// The quoted names of the tables in PostgreSQL that are still to be dropped or renamed.
    pub fn postponed(&self) -> impl Iterator<Item = String> {
        self.dropped.iter().chain(self.misnamed().map(|(_, layout)| layout)).map(Layout::quoted)
    }

    /// The replicated tables that wait for a copy.
    pub fn stale<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a Table> {
        self.schema
            .tables
            .values()
            .filter(|table| table.why_stale().is_some() && selection.replicates(table))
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

    /// Marks a table's definition as uncertain. [`Catalog::spread_staleness`] must follow.
    pub(crate) fn mark_stale(&mut self, name: &TableName, why: &str) {
        if let Some(table) = self.schema.tables.get_mut(name).filter(|table| table.stale.is_none())
        {
            table.stale = Some(why.to_owned());
            self.touch(Some(name));
        }
    }

    pub(crate) fn set_lost(&mut self, name: &TableName, lost: Option<Lost>) {
        if let Some(table) = self.schema.tables.get_mut(name) {
            table.lost = lost;
            self.touch(Some(name));
        }
    }

    /// Notes that a table's rows are not followed any more. Returns whether they were.
    pub fn lose(&mut self, name: &TableName, lost: &Lost) -> bool {
        let was_followed =
            self.schema.tables.get(name).is_some_and(|table| table.why_stale().is_none());
        if was_followed {
            self.set_lost(name, Some(lost.clone()));
        }
        was_followed
    }

    /// The tables that changes of `parents` can cascade to, each with a parent of it.
    pub fn descendants<'a>(
        &'a self,
        parents: impl Iterator<Item = &'a TableName>,
    ) -> Vec<(TableName, TableName)> {
        let (mut open, mut found): (Vec<&TableName>, _) = (parents.collect(), Vec::new());
        let mut children: BTreeMap<&TableName, Vec<&TableName>> = BTreeMap::new();
        for (child, key) in self.cascades().take_while(|_| !open.is_empty()) {
            children.entry(&key.parent).or_default().push(&child.name);
        }
        while let Some(parent) = open.pop() {
            for child in children.remove(parent).unwrap_or_default() {
                found.push((child.clone(), parent.clone()));
                open.push(child);
            }
        }
        found
    }

    /// Whether the definition of one of these tables, or of one that cascades to it, is in doubt.
    pub(crate) fn depends_on_doubted(&self, names: &BTreeSet<TableName>) -> bool {
        let (mut open, mut seen) = (Vec::from_iter(names), BTreeSet::new());
        while let Some(name) = open.pop() {
            let Some(table) = self.schema.tables.get(name).filter(|_| seen.insert(name)) else {
                continue;
            };
            if table.stale.is_some() {
                return true;
            }
            let keys = table.foreign_keys.iter().filter(|key| key.cascades());
            open.extend(keys.map(|key| &key.parent));
        }
        false
    }

    /// A table whose definition is in doubt may have unknown foreign keys, so nothing is known of what it cascades to.
    pub(crate) fn spread_staleness(&mut self) {
        let doubted = self.schema.tables.values().filter(|table| table.stale.is_some());
        for (child, parent) in self.descendants(doubted.map(|table| &table.name)) {
            self.lose(
                &child,
                &Lost::unknown(format!(
                    "a foreign key cascades from {parent}, whose changes are not known"
                )),
            );
        }
    }
}
