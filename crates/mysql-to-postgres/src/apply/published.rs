//! Keeps the applier going where a publication has its tables.

use tokio_postgres::Client;

use super::moves::{self, Move};
use super::reshape::Steps;
use super::waiting;
use crate::Error;
use crate::connect::Session;
use crate::layout::names::quoted;
use crate::layout::{Column, Layout};

/// A statement for each table that an earlier release has created without a replica identity, once that matters.
const UNIDENTIFIED: &str = "SELECT format('ALTER TABLE %s REPLICA IDENTITY FULL', c.oid::regclass) \
    FROM plimsoll.tables JOIN pg_namespace n ON nspname::text=table_schema \
    JOIN pg_class c ON relnamespace=n.oid AND relname::text=table_name \
    WHERE EXISTS (SELECT FROM pg_publication) AND relreplident='d' \
    AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid=c.oid AND indisprimary)";

/// Gives those tables a replica identity.
pub(super) async fn identify_rows(session: &Session) -> Result<(), Error> {
    for row in session.query(&session.own(UNIDENTIFIED), &[]).await? {
        // If a reader is in the way, the table's next update fails, and the next session tries again.
        let _ = session.batch_execute(row.try_get(0)?).await;
    }
    Ok(())
}

/// Gives `table` the definition and the rows of `loaded`, and drops that. `new` is `loaded` under the table's name.
///
/// A publication that names the table would lose it in a swap. This way, its subscribers get the new rows too.
pub(super) async fn reload(
    client: &Client,
    (table, loaded): (&Layout, &Layout),
    new: &Layout,
) -> Result<(), Error> {
    let steps = steps(table, loaded, new);
    let reload = Move { from: Some(table.clone()), to: Some(new.clone()), steps };
    moves::run(client, &[reload]).await.map_err(|error| match error {
        // A user's unique index or constraint.
        Error::Server { text, state } if state.starts_with("23") => Error::Blocked(text),
        other => other,
    })
}

fn stored(layout: &Layout) -> impl Iterator<Item = &Column> {
    layout.stored().map(|at| &layout.columns[at])
}

fn steps(old: &Layout, loaded: &Layout, new: &Layout) -> Steps {
    let table = new.quoted();
    let (mut sql, mut retypes) = (vec![format!("TRUNCATE {table}")], false);
    for layout in [old, loaded] {
        sql.extend(layout.indexes.iter().map(|index| layout.drop_index(index)));
    }
    let is_kept = |name: &String| stored(new).any(|column| column.name == *name);
    let dropped = stored(old).filter(|column| !is_kept(&column.name));
    let mut clauses: Vec<String> =
        dropped.map(|column| format!("DROP COLUMN {}", quoted(&column.name))).collect();
    for column in stored(new) {
        let Some(before) = stored(old).find(|before| before.name == column.name) else {
            clauses.push(format!("ADD COLUMN {}", new.definition(column)));
            continue;
        };
        let alter = format!("ALTER COLUMN {}", quoted(&column.name));
        if before.kind != column.kind {
            clauses.push(format!("{alter} TYPE {} USING NULL", new.declaration(column.kind)));
            retypes = true;
        }
        clauses.push(format!("{alter} {} NOT NULL", if column.not_null { "SET" } else { "DROP" }));
    }
    sql.push(format!("ALTER TABLE {table} {}", clauses.join(",")));
    sql.extend(new.primary_key().is_none().then(|| new.identify_by_whole_row()));
    sql.extend(new.indexes.iter().map(|index| new.create_index(index)));
    let (names, from) = (new.list(new.stored()), loaded.quoted());
    sql.push(format!(
        "INSERT INTO {table} ({names}) SELECT {names} FROM {from}; DROP TABLE {from}"
    ));
    sql.push(waiting::retract(new));
    Steps { sql, retypes }
}
