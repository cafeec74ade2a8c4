//! The types of a mirror's columns: those that it remembers, those of the command line, and those chosen for a new copy.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::sql::quoted;
use plimsoll_mysql_backend::feed::matches;
use plimsoll_mysql_backend::schema::{TableName, is_system_database};
use plimsoll_mysql_to_postgres::layout::{DJANGO_MIGRATIONS, Selection};
use plimsoll_node::config::{PostgresConfig, TypeOverride, UnfitValues};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::Error as NameError;

use crate::explain::{Code, Coded};
use crate::server::{Session, text};
use crate::setup::external::Source;
use crate::setup::external::state_dir::Remembered;
use crate::terminal::escape::clean;
use crate::terminal::output::note;

const BOOL: &str = "tinyint(1)";
const FOR_ALL: [(&str, TypeOverride); 2] =
    [(BOOL, TypeOverride::Boolean), ("bit(1)", TypeOverride::Boolean)];
/// What Django's fields are on MySQL and MariaDB, and what they must be on PostgreSQL.
const FOR_DJANGO: [(&str, TypeOverride); 6] = [
    ("char(32)", TypeOverride::Uuid),
    ("char(39)", TypeOverride::Inet),
    ("datetime", TypeOverride::Timestamptz),
    ("time", TypeOverride::Time),
    ("json", TypeOverride::Jsonb),
    ("bigint unsigned", TypeOverride::Bigint),
];
/// Rows of each table that show whether a `tinyint(1)` holds other numbers. Reading all would hold up the source's DDL.
const SAMPLE_ROWS: u32 = 100_000;

#[derive(Debug, clap::Args)]
#[group(id = "type_options")]
pub(super) struct Options {
    /// Store a column, or every column of a source type, as another type: `shop.notes.body=bytea`,
    /// `shop.*.is_*=boolean` or `datetime=timestamptz`. `=default` removes an entry. Can be repeated, and is
    /// remembered. A table whose types change is copied again.
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = entry)]
    types: Vec<Entry>,
    /// What happens to a NUL character in text and to a date that does not exist: `stop` stops that table, and
    /// `replace` stores U+FFFD or -infinity. It is remembered. Default: stop.
    #[arg(long, value_name = "ACTION", value_parser = unfit_values)]
    unfit_values: Option<UnfitValues>,
}

#[derive(Debug, Clone)]
struct Entry {
    /// A pattern for columns, or a source type.
    key: String,
    is_column: bool,
    /// `None` removes it.
    wanted: Option<TypeOverride>,
}

fn by_name<'a, T: Deserialize<'a>>(name: &'a str) -> Result<T, String> {
    T::deserialize(name.into_deserializer())
        .map_err(|error: NameError| error.to_string().replace("unknown variant", "unknown value"))
}

fn unfit_values(text: &str) -> Result<UnfitValues, String> {
    by_name(text)
}

fn entry(text: &str) -> Result<Entry, String> {
    const FORM: &str = "write DATABASE.TABLE.COLUMN=TYPE or SOURCE_TYPE=TYPE";
    let (key, wanted) = text.rsplit_once('=').ok_or(FORM)?;
    let wanted: Option<TypeOverride> =
        (wanted != "default").then(|| by_name(wanted)).transpose()?;
    let is_column = key.contains('.');
    let key = match is_column {
        true if key.split('.').filter(|part| !part.is_empty()).count() < 3 => Err(FORM.to_owned()),
        true => Ok(key.to_owned()),
        false if wanted == Some(TypeOverride::Bytea) => {
            Err("bytea cannot be chosen by type; write DATABASE.TABLE.COLUMN=bytea".to_owned())
        }
        false => PostgresConfig::source_type(key),
    };
    Ok(Entry { key: key?, is_column, wanted })
}

/// The columns of the tables that a mirror selects, each with its `COLUMN_TYPE`.
type Columns = BTreeMap<TableName, Vec<(String, String)>>;

impl Options {
    /// Gives `config` its types. `is_new`: the database has no copy yet. Returns whether the choice stays open.
    pub async fn settle(
        &self,
        config: &mut PostgresConfig,
        (source, remembered): (&Source, &Remembered),
        (is_new, allows_missing): (bool, bool),
    ) -> anyhow::Result<bool> {
        if let Some(last) = &remembered.target {
            config.types.clone_from(&last.types);
            config.source_types.clone_from(&last.source_types);
            config.unfit_values = last.unfit_values;
        }
        config.unfit_values = self.unfit_values.unwrap_or(config.unfit_values);
        let is_added = |entry: &&Entry| entry.is_column && !config.types.contains_key(&entry.key);
        let added: Vec<&Entry> =
            self.types.iter().filter(is_added).filter(|_| !allows_missing).collect();
        let mut is_open = is_new || remembered.has_open_types;
        if is_open || !added.is_empty() {
            let mut session = source.session().await?;
            let (columns, djangos) = columns(&mut session, config).await?;
            added.into_iter().try_for_each(|entry| refuse_unmatched(&entry.key, &columns))?;
            if is_open {
                self.choose(config, &mut session, (&columns, &djangos)).await?;
                is_open = columns.is_empty();
            }
            session.close().await;
        }
        for Entry { key, is_column, wanted } in &self.types {
            let all = if *is_column { &mut config.types } else { &mut config.source_types };
            match wanted {
                Some(wanted) => all.insert(key.clone(), *wanted),
                None => all.remove(key),
            };
        }
        Ok(is_open)
    }

    /// Adds the types that applications expect of PostgreSQL, where the user has not chosen others.
    async fn choose(
        &self,
        config: &mut PostgresConfig,
        session: &mut Session,
        (columns, djangos): (&Columns, &BTreeSet<String>),
    ) -> anyhow::Result<()> {
        let count = columns.keys().filter(|table| djangos.contains(&table.database)).count();
        // A source type applies to all databases, and a `char(32)` of another application is no UUID.
        let is_django = count > 0 && count == columns.len();
        if is_django {
            note("the source belongs to a Django project, so the copy gets Django's types");
        } else if count > 0 {
            note(
                "warning: only some of the databases belong to a Django project, so none gets Django's types. To move \
                 such a project, mirror its database alone",
            );
        }
        for (name, wanted) in FOR_ALL.iter().chain(FOR_DJANGO.iter().filter(|_| is_django)) {
            config.source_types.entry((*name).to_owned()).or_insert(*wanted);
        }
        if self.types.iter().any(|entry| entry.key == BOOL) {
            return Ok(());
        }
        for (table, columns) in columns {
            for column in other_than_boolean(session, table, columns).await? {
                let column = format!("{table}.{column}");
                note(clean(&format!(
                    "{column} has other numbers than 0 and 1, so it is a smallint"
                )));
                config.types.entry(column).or_insert(TypeOverride::Smallint);
            }
        }
        Ok(())
    }
}

/// Also returns the databases of Django projects.
pub(super) async fn columns(
    session: &mut Session,
    config: &PostgresConfig,
) -> anyhow::Result<(Columns, BTreeSet<String>)> {
    let only = session.wanted_database().map(crate::server::quote);
    let only = only.map(|name| format!(" AND TABLE_SCHEMA={name}")).unwrap_or_default();
    let views = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE='VIEW'{only}"
    );
    let all = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,COLUMN_NAME,LEFT(COLUMN_TYPE,40) \
         FROM information_schema.COLUMNS WHERE TRUE{only}"
    );
    let name = |row: &_| TableName { database: text(row, 0), name: text(row, 1) };
    let views: BTreeSet<TableName> = session.catalog_rows(views).await?.iter().map(name).collect();
    let (selection, mut columns, mut djangos) =
        (Selection::new(config), Columns::new(), BTreeSet::new());
    for row in session.catalog_rows(all).await? {
        let table = name(&row);
        if table.name == DJANGO_MIGRATIONS {
            djangos.insert(table.database.clone());
        }
        if selection.wants(&table)
            && !is_system_database(&table.database)
            && !views.contains(&table)
        {
            columns.entry(table).or_default().push((text(&row, 2), text(&row, 3)));
        }
    }
    Ok((columns, djangos))
}

fn refuse_unmatched(pattern: &str, columns: &Columns) -> Result<(), Coded> {
    let mut names = columns
        .iter()
        .flat_map(|(table, own)| own.iter().map(move |(column, _)| format!("{table}.{column}")));
    if names.any(|name| matches(pattern, &name)) {
        return Ok(());
    }
    let text = format!(
        "--type {pattern} matches no column of the selected tables (names are case-sensitive). Correct it, or pass \
         --allow-missing"
    );
    Err(Coded::new(Code::FEED_FILTER, clean(&text)))
}

/// The table's `tinyint(1)` columns that have other numbers than 0 and 1 in its first rows.
async fn other_than_boolean<'a>(
    session: &mut Session,
    table: &TableName,
    columns: &'a [(String, String)],
) -> anyhow::Result<Vec<&'a str>> {
    let names: Vec<&str> =
        columns.iter().filter(|(_, kind)| kind == BOOL).map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return Ok(names);
    }
    let list: Vec<String> = names.iter().copied().map(quoted).collect();
    let tests: Vec<String> = list.iter().map(|name| format!("MAX({name} NOT IN (0,1))")).collect();
    let sql = format!(
        "SELECT {} FROM (SELECT {} FROM {}.{} LIMIT {SAMPLE_ROWS}) sample",
        tests.join(","),
        list.join(","),
        quoted(&table.database),
        quoted(&table.name)
    );
    let found = match session.row(sql).await {
        // The table has just changed, or cannot be read. Its copy checks every value.
        Err(error) if error.number().is_some() => return Ok(Vec::new()),
        found => found?,
    };
    let numbered = names.into_iter().enumerate();
    Ok(numbered.filter(|(at, _)| text(&found, *at) == "1").map(|(_, name)| name).collect())
}
