//! Compares a table's columns in PostgreSQL's own catalog with those that the source's definition calls for.

use plimsoll_mysql::changes::Value;
use plimsoll_mysql::changes::selected::Selected;
use plimsoll_mysql_backend::feed::snapshot::export::ExportedTable;
use tokio_postgres::Client;

use super::canonical::{Form, selected_values};
use super::message::Difference;
use super::tally::{Column, Focus, Tally};
use crate::Error;
use crate::layout::{Layout, Selection};
use crate::schema::Table;

const COLUMNS: &str = "SELECT c.oid, c.relfilenode, a.attnum, a.attname::text, \
    replace(replace(format_type(a.atttypid, a.atttypmod), ' without time zone', ''), ' with time zone', 'tz') \
    FROM pg_class c JOIN pg_namespace n ON n.oid=c.relnamespace JOIN pg_attribute a ON a.attrelid=c.oid \
    WHERE n.nspname=$1 AND c.relname=$2 AND c.relkind IN ('r','p') AND a.attnum>0 AND NOT a.attisdropped ORDER BY a.attnum";

/// A column that both sides have.
pub(super) struct Pair {
    pub form: Form,
    /// Its first value in a row of the source.
    pub offset: usize,
    /// Its number in PostgreSQL.
    pub number: i16,
    /// Its index in a row of the source, if it is hashed.
    pub hashed: Option<usize>,
    /// Its index in the layout.
    at: usize,
    name: String,
}

/// How to read a table, as of PostgreSQL's snapshot.
pub(super) struct Plan {
    layout: Layout,
    pub oid: u32,
    /// Changes when the table is rewritten or truncated.
    pub file: u32,
    pub pairs: Vec<Pair>,
    /// Reads the source's values as the copy does, and has the key, if a column is hashed.
    pub hashing: Option<(Selected, Selection)>,
}

/// Whether PostgreSQL's snapshot has the table.
pub(super) async fn exists(client: &Client, layout: &Layout) -> Result<bool, Error> {
    Ok(!client.query(COLUMNS, &[&layout.schema, &layout.name]).await?.is_empty())
}

impl Plan {
    /// No plan if there is no column to compare. Takes no lock on the table.
    pub async fn read(
        client: &Client,
        (table, exported): (&Table, &ExportedTable),
        layout: Layout,
        (mariadb, replaces): (bool, bool),
    ) -> Result<(Option<Plan>, Vec<Difference>), Error> {
        let rows = client.query(COLUMNS, &[&layout.schema, &layout.name]).await?;
        let Some(first) = rows.first() else { return Ok((None, vec![Difference::Missing])) };
        let mut found: Vec<(i16, String, String)> = Vec::new();
        for row in &rows {
            found.push((row.try_get(2)?, row.try_get(3)?, row.try_get(4)?));
        }
        let (mut pairs, mut differences, mut next) = (Vec::new(), Vec::new(), 0);
        for (index, declared) in exported.columns.iter().enumerate() {
            let offset = next;
            next += selected_values(declared);
            let unknown = || {
                Error::Refused(format!(
                    "the definition of {} lacks its column {}",
                    table.name, declared.name
                ))
            };
            let at = table.position(&declared.name).ok_or_else(unknown)?;
            if !layout.columns[at].is_stored() {
                continue;
            }
            let (name, stored) = (&layout.columns[at].name, layout.columns[at].kind);
            let found = match found.extract_if(.., |one| one.1 == *name).next() {
                Some((number, _, kind)) if kind == stored.to_string() => {
                    let hashed = layout.columns[at].masked.is_some().then_some(index);
                    let form = Form::new(declared, stored, mariadb)
                        .replacing(replaces && !layout.key.contains(&at));
                    let form = if hashed.is_some() { form.hashed() } else { form };
                    let pair =
                        Pair { form, offset, number, hashed, at, name: declared.name.clone() };
                    // The source shows another value each time.
                    pairs.extend((!table.columns[at].volatile).then_some(pair));
                    continue;
                }
                Some((_, _, kind)) => format!("column {name} {kind}"),
                None => format!("no column {name}"),
            };
            differences
                .push(Difference::Column { expected: format!("column {name} {stored}"), found });
        }
        differences.extend(found.into_iter().map(|(_, name, kind)| Difference::Column {
            expected: format!("no column {name}"),
            found: format!("column {name} {kind}"),
        }));
        let plan =
            Plan { layout, oid: first.try_get(0)?, file: first.try_get(1)?, pairs, hashing: None };
        Ok((Some(plan).filter(|plan| !plan.pairs.is_empty()), differences))
    }

    /// Puts their hashes in place of the values of hashed columns.
    pub fn hash(&self, values: &mut [Option<Vec<u8>>]) -> Result<(), Error> {
        let Some((reader, selection)) = &self.hashing else { return Ok(()) };
        let unreadable = |what: &str| Error::Refused(format!("cannot read {what}"));
        let row = reader.row(values.iter().cloned()).map_err(unreadable)?;
        for (pair, (_, value)) in
            self.pairs.iter().filter_map(|it| Some((it, row.values.get(it.hashed?)?)))
        {
            if let Some(cell) = values.get_mut(pair.offset).filter(|_| *value != Value::Null) {
                *cell = Some(
                    selection.hash(value).map_err(|unfit| unreadable(&unfit.why))?.into_bytes(),
                );
            }
        }
        Ok(())
    }

    pub fn select(&self) -> String {
        format!(
            "SELECT {} FROM {}",
            self.layout.list(self.pairs.iter().map(|pair| pair.at)),
            self.layout.quoted()
        )
    }

    pub fn tally(&self, focus: Option<Focus>) -> Tally {
        let column =
            |pair: &Pair| Column { name: pair.name.clone(), is_number: pair.form.is_number() };
        let key =
            self.layout.key.iter().map(|at| self.pairs.iter().position(|pair| pair.at == *at));
        Tally::new(
            self.pairs.iter().map(column).collect(),
            key.collect::<Option<_>>().unwrap_or_default(),
            focus,
        )
    }
}
