//! Holding every replica against the source: definitions, rows, accounts, and the servers' own checksums.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, from_value};

use super::playground::{Playground, Server};
use super::{http, sql, wait};

/// Schemas that are each server's own.
const OWN: &str = "'mysql','information_schema','performance_schema','sys','plimsoll'";
/// Accounts that each server has created for itself.
const OWN_USERS: &str = "'root','mysql','mariadb.sys','mysql.sys','mysql.session','mysql.infoschema','player','plimsoll','PUBLIC'";
/// A replica that is not there by then is stuck.
const CATCH_UP_MAX: Duration = Duration::from_secs(25);
/// Attempts of that length: slow machines, long backlogs.
const CATCH_UP_TRIES: usize = 6;

/// Returns when every replica has applied all that was acknowledged so far.
pub async fn caught_up(play: &Playground) -> Result<()> {
    // The playground notices a switchover a moment after the command returns.
    let token = wait::until("the source issues a token", CATCH_UP_MAX, async || {
        http::token(&play.source()?.agent.http).await
    })
    .await?;
    let path = format!("/v1/wait?after={token}&timeout={}s", CATCH_UP_MAX.as_secs());
    for Server { name, agent, .. } in play.replicas()? {
        for attempt in 1..=CATCH_UP_TRIES {
            match http::get(&agent.http, &path).await.with_context(|| name.clone())? {
                (200, _) => break,
                // The wait timed out while the replica served no reads yet, or was behind.
                (503 | 504, _) if attempt < CATCH_UP_TRIES => {}
                (status, body) => bail!("{name} does not catch up: {status} {body}"),
            }
        }
    }
    Ok(())
}

/// Every replica equals the source, once it has applied what was acknowledged.
pub async fn all_equal(play: &Playground) -> Result<()> {
    caught_up(play).await?;
    let source = play.source()?;
    for replica in play.replicas()? {
        equal(&source, &replica).await?;
    }
    Ok(())
}

/// Two servers have the same data and the same accounts.
pub async fn equal(source: &Server, replica: &Server) -> Result<()> {
    same_data(source, replica).await?;
    let ours = accounts(&mut sql::connect(source).await?).await?;
    let theirs = accounts(&mut sql::connect(replica).await?).await?;
    let (lacking, mut extra) = (&ours - &theirs, &theirs - &ours);
    // MariaDB's binlog does not say who created a routine, so there a native replica too grants this to the definer.
    extra.retain(|grant| !grant.starts_with("GRANT EXECUTE, ALTER ROUTINE ON "));
    ensure!(
        lacking.is_empty() && extra.is_empty(),
        "{} lacks {lacking:?}, and has {extra:?}",
        replica.name
    );
    Ok(())
}

/// Two servers have the same tables with the same rows, and the same definitions.
pub async fn same_data(source: &Server, replica: &Server) -> Result<()> {
    let name = &replica.name;
    let (mut at_source, mut at_replica) =
        (sql::connect(source).await?, sql::connect(replica).await?);
    let (ours, theirs) = (tables(&mut at_source).await?, tables(&mut at_replica).await?);
    ensure!(theirs == ours, "{name} has tables {theirs:?}, the source {ours:?}");
    for table in &ours {
        same_table(&mut at_source, &mut at_replica, table, replica).await?;
    }
    let (ours, theirs) = (definitions(&mut at_source).await?, definitions(&mut at_replica).await?);
    for (ours, theirs) in ours.iter().zip(&theirs) {
        ensure!(ours == theirs, "{name} has {theirs:?}, the source {ours:?}");
    }
    ensure!(ours.len() == theirs.len(), "{name}: views, routines, triggers differ in number");
    Ok(())
}

/// Each account and role: how it logs in, and its own grants.
async fn accounts(conn: &mut Conn) -> Result<BTreeSet<String>> {
    let users = format!("SELECT user, host FROM mysql.user WHERE user NOT IN ({OWN_USERS})");
    let quoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    let mut all = BTreeSet::new();
    for (user, host) in conn.query::<(String, String), _>(users).await? {
        // A MariaDB role has no host, and its list includes what it inherits.
        let (account, queries) = match host.is_empty() {
            true => (quoted(&user), &["SHOW GRANTS FOR"][..]),
            false => {
                let account = format!("{}@{}", quoted(&user), quoted(&host));
                (account, &["SHOW GRANTS FOR", "SHOW CREATE USER"][..])
            }
        };
        for query in queries {
            let lines: Vec<Vec<u8>> = conn.query(format!("{query} {account}")).await?;
            let lines = lines.iter().map(|line| line.escape_ascii().to_string());
            all.extend(
                lines.filter(|line| !host.is_empty() || line.contains(&format!("TO {account}"))),
            );
        }
    }
    Ok(all)
}

async fn tables(conn: &mut Conn) -> Result<Vec<String>> {
    let query = format!(
        "SELECT CONCAT('`', table_schema, '`.`', table_name, '`') FROM information_schema.tables \
         WHERE table_type = 'BASE TABLE' AND table_schema NOT IN ({OWN}) ORDER BY 1"
    );
    Ok(conn.query(query).await?)
}

/// Views, triggers, routines and events: kind, name, text.
async fn definitions(conn: &mut Conn) -> Result<Vec<(String, String, String)>> {
    let mut all = Vec::new();
    for (kind, schema, name, text, table) in [
        ("view", "table_schema", "table_name", "view_definition", "views"),
        ("trigger", "trigger_schema", "trigger_name", "action_statement", "triggers"),
        (
            "routine",
            "routine_schema",
            "routine_name",
            "COALESCE(routine_definition, '')",
            "routines",
        ),
        ("event", "event_schema", "event_name", "event_definition", "events"),
    ] {
        let query = format!(
            "SELECT '{kind}', CONCAT({schema}, '.', {name}), {text} FROM information_schema.{table} \
             WHERE {schema} NOT IN ({OWN}) ORDER BY 2"
        );
        let found: Vec<(String, String, String)> = conn.query(query).await?;
        all.extend(found);
    }
    Ok(all)
}

async fn same_table(source: &mut Conn, replica: &mut Conn, table: &str, at: &Server) -> Result<()> {
    let name = &at.name;
    let create = format!("SHOW CREATE TABLE {table}");
    let ours: Option<(String, String)> = source.query_first(&create).await?;
    let theirs: Option<(String, String)> = replica.query_first(&create).await?;
    let (ours, theirs) = (ours.map(without_counter), theirs.map(without_counter));
    // An index on an expression is a hidden virtual column.
    let index = |line: &str| line.contains("KEY `") && line.contains("((");
    let hidden = ours.as_ref().is_some_and(|text| text.lines().any(index));
    ensure!(ours == theirs, "{name}: {table} is {theirs:?}, at the source {ours:?}");

    let (ours, theirs) = (rows(source, table).await?, rows(replica, table).await?);
    let (count, expected) = (theirs.len(), ours.len());
    ensure!(count == expected, "{name}: {table} has {count} rows, the source {expected}");
    if let Some((ours, theirs)) = ours.iter().zip(&theirs).find(|(ours, theirs)| ours != theirs) {
        bail!("{name}: {table} has {}, the source {}", shown(theirs), shown(ours));
    }

    let (ours, theirs) =
        (checksum(source, table, hidden).await?, checksum(replica, table, hidden).await?);
    ensure!(ours == theirs, "{name}: CHECKSUM of {table} is {theirs:?}, at the source {ours:?}");
    Ok(())
}

/// The server's own CHECKSUM TABLE. MariaDB 10.11 gives two servers different ones for a table with a
/// VIRTUAL column although every byte of its rows on disk is the same, also after a rebuild, and the
/// same one once that column is dropped (seen): there the stored columns are summed, in a copy. What
/// a VIRTUAL column shows was compared with the rows. MySQL 9.7 does so where a table has a `hidden`
/// virtual column, which is an index on an expression.
async fn checksum(conn: &mut Conn, table: &str, hidden: bool) -> Result<Option<u64>> {
    let stored: Vec<(String, bool)> = conn
        .query(format!(
            "SELECT CONCAT('`', column_name, '`'), extra LIKE '%VIRTUAL%' \
             FROM information_schema.columns \
             WHERE CONCAT('`', table_schema, '`.`', table_name, '`') = '{}' \
             ORDER BY ordinal_position",
            table.replace('\'', "''")
        ))
        .await?;
    let copied = hidden || stored.iter().any(|(_, is_virtual)| *is_virtual);
    let mut name = table.to_owned();
    if copied {
        let columns: Vec<&str> = stored
            .iter()
            .filter(|(_, is_virtual)| !is_virtual)
            .map(|(column, _)| column.as_str())
            .collect();
        let schema = table.split("`.`").next().unwrap_or_default();
        name = format!("{schema}`.`plimsoll_test_copy`");
        let columns = columns.join(", ");
        conn.query_drop(format!("CREATE TEMPORARY TABLE {name} AS SELECT {columns} FROM {table}"))
            .await?;
    }
    let sum: Option<(String, Option<u64>)> =
        conn.query_first(format!("CHECKSUM TABLE {name} EXTENDED")).await?;
    if copied {
        conn.query_drop(format!("DROP TEMPORARY TABLE {name}")).await?;
    }
    Ok(sum.and_then(|(_, sum)| sum))
}

/// The counter of AUTO_INCREMENT counts rolled back rows too, which never leave the source.
fn without_counter((_, text): (String, String)) -> String {
    let kept = text.split(' ').filter(|word| !word.starts_with("AUTO_INCREMENT="));
    kept.collect::<Vec<_>>().join(" ")
}

/// Each value as the server sends it in the text protocol; `None` is NULL.
async fn rows(conn: &mut Conn, table: &str) -> Result<Vec<Vec<Option<Vec<u8>>>>> {
    let rows: Vec<Row> = conn.query(format!("SELECT * FROM {table}")).await?;
    let values = |row: Row| row.unwrap().into_iter().map(from_value).collect();
    let mut rows: Vec<_> = rows.into_iter().map(values).collect();
    rows.sort_unstable();
    Ok(rows)
}

fn shown(row: &[Option<Vec<u8>>]) -> String {
    let value = |value: &Option<Vec<u8>>| match value {
        Some(bytes) => format!("'{}'", bytes[..bytes.len().min(100)].escape_ascii()),
        None => "NULL".to_owned(),
    };
    row.iter().map(value).collect::<Vec<_>>().join(",")
}
