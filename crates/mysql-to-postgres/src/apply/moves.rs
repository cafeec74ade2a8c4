//! Creates, renames, alters and drops tables, all as if at once.

use std::collections::BTreeSet;

use tokio_postgres::Client;

use super::dependents::Dependents;
use super::reshape::Steps;
use super::waiting;
use crate::Error;
use crate::layout::names::quoted;
use crate::layout::{Counter, Layout};

/// Tables in one transaction, which holds several of the server's limited locks for each.
pub(super) const TOGETHER: usize = 50;

/// What becomes of one table in PostgreSQL.
#[derive(Debug, Default)]
pub(super) struct Move {
    /// `None`: `steps` create it.
    pub from: Option<Layout>,
    /// `None`: it is dropped.
    pub to: Option<Layout>,
    /// They run when it has its new name.
    pub steps: Steps,
}

impl Move {
    /// An empty table.
    pub fn create(mut layout: Layout, counter: &Counter) -> Move {
        let mut sql = vec![layout.create()];
        for at in 0..layout.indexes.len() {
            layout.number_index(at, counter);
            sql.push(layout.create_index(&layout.indexes[at]));
        }
        Move { from: None, to: Some(layout), steps: Steps { sql, retypes: false } }
    }

    pub fn drop(layout: Layout) -> Move {
        Move { from: Some(layout), ..Move::default() }
    }

    fn changes_name(&self) -> bool {
        self.from.as_ref().map(Layout::quoted) != self.to.as_ref().map(Layout::quoted)
    }
}

pub(super) async fn create_schema(client: &Client, schema: &str) -> Result<(), Error> {
    let sql = format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(schema));
    client
        .batch_execute(&sql)
        .await
        .map_err(|error| Error::from(error).during(format_args!("create schema {schema}")))
}

/// Runs in the open transaction.
pub(super) async fn run(client: &Client, moves: &[Move]) -> Result<(), Error> {
    let run = async |table: &Layout, sql: String| {
        let failed =
            |error| Error::from(error).during(format_args!("change table {}", table.quoted()));
        client.batch_execute(&sql).await.map_err(failed)
    };
    // The end of a first copy, for each table.
    if let [Move { from: Some(old), to: Some(new), steps }] = moves
        && old.schema == new.schema
        && old.name != new.name
        && steps.sql.is_empty()
    {
        return run(new, format!("ALTER TABLE {} RENAME TO {}", old.quoted(), quoted(&new.name)))
            .await;
    }
    let moving = || moves.iter().filter(|one| one.changes_name());
    let successor = |old: &Layout| {
        moving().filter_map(|one| one.to.as_ref()).find(|new| new.quoted() == old.quoted())
    };
    let replaced: Vec<_> = moving()
        .filter_map(|one| one.from.as_ref())
        .filter_map(|old| Some((old, successor(old)?)))
        .collect();
    let retyped = moves.iter().filter(|one| one.steps.retypes).filter_map(|one| one.from.as_ref());
    let dependents =
        Box::pin(Dependents::take(client, &replaced, retyped.map(Layout::quoted).collect()))
            .await?;
    let schemas: BTreeSet<&str> =
        moving().filter_map(|one| Some(one.to.as_ref()?.schema.as_str())).collect();
    for schema in schemas {
        create_schema(client, schema).await?;
    }
    // Each table first gives up its name.
    for (number, one) in moving().enumerate() {
        let Some(old) = &one.from else { continue };
        run(
            old,
            match &one.to {
                Some(_) => {
                    format!("ALTER TABLE {} RENAME TO \"plimsoll$move${number}\"", old.quoted())
                }
                None => format!("DROP TABLE IF EXISTS {}", old.quoted()),
            },
        )
        .await?;
    }
    for (number, one) in moving().enumerate() {
        let (Some(old), Some(new)) = (&one.from, &one.to) else { continue };
        let (from, to, aside) =
            (quoted(&old.schema), quoted(&new.schema), format!("\"plimsoll$move${number}\""));
        let name = quoted(&new.name);
        run(new, format!("ALTER TABLE {from}.{aside} SET SCHEMA {to}; ALTER TABLE {to}.{aside} RENAME TO {name}")).await?;
    }
    for one in moves {
        if let Some(new) = one.to.as_ref().filter(|_| !one.steps.sql.is_empty()) {
            run(new, one.steps.sql.join(";")).await?;
        }
    }
    Box::pin(dependents.restore(client)).await
}

/// Gives `table` the rows of `loaded`, and drops that. Slower than a move, but users' views stay as they are.
pub(super) async fn refill(client: &Client, table: &Layout, loaded: &Layout) -> Result<(), Error> {
    let (to, from, names) = (table.quoted(), loaded.quoted(), table.list(table.stored()));
    let sql = format!(
        "TRUNCATE {to}; INSERT INTO {to} ({names}) SELECT {names} FROM {from}; DROP TABLE {from}; {}",
        waiting::retract(table)
    );
    client
        .batch_execute(&sql)
        .await
        .map_err(|error| Error::from(error).during(format_args!("refill table {to}")))
}

/// Drops the schema of a dropped database, unless it holds users' objects or privileges.
pub(super) async fn drop_schema(client: &Client, schema: &str) -> Result<(), Error> {
    let unused = "SELECT FROM pg_namespace n WHERE nspname::text=$1 AND nspacl IS NULL AND pg_has_role(nspowner,'USAGE') \
                  AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid='pg_namespace'::regclass AND refobjid=n.oid)";
    if client.query_opt(unused, &[&schema]).await?.is_some() {
        client.batch_execute(&format!("DROP SCHEMA {}", quoted(schema))).await?;
    }
    Ok(())
}
