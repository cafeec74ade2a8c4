//! The statements that change one table's rows, and the check of how many rows they have changed.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_postgres::{Client, Statement};

use super::arrays::{Arrays, Unnest};
use super::large;
use super::pending::{Folded, Pending};
use crate::Error;
use crate::layout::{Layout, names};
use crate::schema::{Generated, Table};

/// Prepared statements by their text.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    known: Mutex<HashMap<String, Statement>>,
    /// Held while large cells are sent.
    large: tokio::sync::Mutex<()>,
}

impl Prepared {
    fn known(&self) -> MutexGuard<'_, HashMap<String, Statement>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn get(&self, client: &Client, sql: &str) -> Result<Statement, Error> {
        if let Some(statement) = self.known().get(sql) {
            return Ok(statement.clone());
        }
        let statement = client.prepare(sql).await?;
        self.known().insert(sql.to_owned(), statement.clone());
        Ok(statement)
    }

    /// Returns the number of changed rows.
    async fn execute(&self, client: &Client, sql: &str, arrays: &Arrays) -> Result<u64, Error> {
        if arrays.large.is_empty() {
            return Ok(client.execute(&self.get(client, sql).await?, &arrays.parameters()).await?);
        }
        let _alone = self.large.lock().await;
        Ok(Box::pin(large::execute(client, sql, arrays)).await?)
    }
}

#[derive(Debug)]
pub(super) struct Statements {
    table: String,
    /// All columns.
    pub all: Vec<usize>,
    /// The columns that find a row: the key, or else all that the source stores.
    pub identity: Vec<usize>,
    insert: String,
    update: String,
    delete: String,
    /// The table may lack a changed row, or have a new one already.
    overwrites: bool,
}

impl Statements {
    pub fn new(table: &Table, layout: &Layout, is_partial: bool) -> Statements {
        let (name, all) = (layout.quoted(), layout.stored().collect::<Vec<_>>());
        let is_stored = |at: &usize| table.columns[*at].generated != Some(Generated::Virtual);
        let identity = match layout.key.is_empty() {
            true => all.iter().copied().filter(is_stored).collect(),
            false => layout.key.clone(),
        };
        let (row, key) = (Unnest { layout, columns: &all }, Unnest { layout, columns: &identity });
        let values = row.each(&all, ",", |_, value| value);
        let insert = format!(
            "INSERT INTO {name} ({}) SELECT {values} FROM {}",
            layout.list(all.clone()),
            row.relation(0)
        );
        let set = row.each(&all, ",", |name, value| format!("{name}={value}"));
        let update = format!(
            "UPDATE {name} t SET {set} FROM {} WHERE t.ctid=x.ctid",
            row.lookup(&identity, "x.ctid")
        );
        let delete = match layout.key.is_empty() {
            true => delete_keyless(&key),
            false => format!(
                "DELETE FROM {name} t USING {} WHERE t.ctid=x.ctid",
                key.lookup(&identity, "x.ctid")
            ),
        };
        let overwrites = is_partial && !layout.key.is_empty();
        Statements {
            table: table.name.to_string(),
            all,
            identity,
            insert,
            update,
            delete,
            overwrites,
        }
    }

    /// Sends the changes, and checks that each has found its row.
    pub async fn send(
        &self,
        client: &Client,
        prepared: &Prepared,
        pending: Pending,
    ) -> Result<(), Error> {
        let run = async |verb: &str, sql: &str, arrays: &Arrays, expected: u64| {
            if expected == 0 {
                return Ok(());
            }
            let found = prepared.execute(client, sql, arrays).await.map_err(|error: Error| {
                error.during(format_args!("{verb} rows of {}", self.table))
            })?;
            match found == expected || self.overwrites {
                true => Ok(()),
                false => Err(Error::Diverged(format!(
                    "table {} has {found} of the {expected} rows to {verb}",
                    self.table
                ))),
            }
        };
        if self.overwrites {
            let (keys, rows) = pending.overwrite();
            run("delete", &self.delete, &keys, keys.rows()).await?;
            return run("insert", &self.insert, &rows, rows.rows()).await;
        }
        let Folded { deletes, updates, inserts, keyless_deletes, keyless_total } = &pending.fold();
        let done = tokio::join!(
            run("delete", &self.delete, deletes, deletes.rows()),
            run("update", &self.update, updates, updates.rows()),
            run("insert", &self.insert, inserts, inserts.rows()),
        );
        Error::first(<[_; 3]>::from(done))?;
        if *keyless_total > 0 {
            client
                .batch_execute(
                    "SET LOCAL enable_seqscan=on; SET LOCAL plan_cache_mode=force_custom_plan",
                )
                .await?;
            run("delete", &self.delete, keyless_deletes, *keyless_total).await?;
            client
                .batch_execute(
                    "SET LOCAL enable_seqscan=off; SET LOCAL plan_cache_mode=force_generic_plan",
                )
                .await?;
        }
        Ok(())
    }
}

/// One join for all rows. Comparing their text tells NULL, -0 and 1.0 from their equals; an indexed column that is never
/// NULL is compared too, so that a few rows need no scan.
fn delete_keyless(rows: &Unnest<'_>) -> String {
    let Unnest { layout, columns } = rows;
    let own = rows.each(columns, ",", |name, _| format!("x.{name}"));
    let wanted = rows.each(columns, ",", |_, value| value);
    let leading = layout.indexes.iter().filter_map(|index| index.columns.first());
    let indexed = leading.filter(|at| layout.columns[**at].not_null && columns.contains(at));
    let hints: String = indexed
        .map(|at| {
            format!(" AND x.{}={}", names::quoted(&layout.columns[*at].name), rows.value(*at))
        })
        .collect();
    format!(
        "DELETE FROM {table} WHERE ctid=ANY(ARRAY(SELECT id FROM (SELECT x.ctid AS id, u.wanted, \
         row_number() OVER (PARTITION BY u.whole) AS copy FROM (SELECT DISTINCT ON (whole) u.*, \
         sum(u.e0::bigint) OVER (PARTITION BY whole) AS wanted FROM (SELECT u.*, ROW({wanted})::text COLLATE \"C\" AS whole \
         FROM {relation}) u) u JOIN {table} x ON ROW({own})::text COLLATE \"C\"=u.whole{hints}) found WHERE copy<=wanted))",
        table = layout.quoted(),
        relation = rows.relation(1),
    )
}
