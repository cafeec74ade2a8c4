//! Creates the `plimsoll` schema on a server, from `schemas/checkpoint.sql`.

use super::{Error, Session};

/// The documented statements themselves, so that page and server cannot differ.
const SCHEMA: &str = include_str!("checkpoint.sql");

const EXISTING: &str =
    "SELECT table_name FROM information_schema.tables WHERE table_schema = 'plimsoll'";

/// Creates the `plimsoll` schema and its tables where they do not exist yet, with the session's
/// binlog off: it belongs to this server alone, and must not wait for an ACK.
pub async fn create_schema(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    // CREATE ... IF NOT EXISTS waits for a backup's DDL lock even where there is nothing to create.
    let existing = session.rows(EXISTING).await?;
    let exists = |table: &str| existing.iter().any(|row| super::text(row, 0) == table);
    if tables().all(exists) {
        return Ok(());
    }
    // In one packet, because a new source does this before it becomes writable.
    let done = session.execute(statements(SCHEMA).join(";")).await;
    done.map(drop).map_err(|error| {
        error.or_privilege("create its schema plimsoll", "CREATE, SELECT, INSERT, UPDATE, DELETE")
    })
}

/// Whether the agent creates a table of this name in the `plimsoll` schema.
pub fn is_own_table(name: &[u8]) -> bool {
    tables().any(|table| table.as_bytes() == name)
}

/// What the `plimsoll` schema holds now: `TABLE` or `VIEW`, and the name.
pub async fn schema_objects(session: &mut Session) -> Result<Vec<(String, String)>, Error> {
    let sql = "SELECT IF(TABLE_TYPE='VIEW','VIEW','TABLE'),TABLE_NAME \
               FROM information_schema.TABLES WHERE TABLE_SCHEMA='plimsoll'";
    let rows = session.rows(sql).await?;
    Ok(rows.iter().map(|row| (super::text(row, 0), super::text(row, 1))).collect())
}

fn tables() -> impl Iterator<Item = &'static str> {
    let named = SCHEMA.split("CREATE TABLE IF NOT EXISTS plimsoll.").skip(1);
    named.filter_map(|rest| rest.split_whitespace().next())
}

/// The statements of a script: comment lines dropped, split at `;`.
fn statements(script: &str) -> Vec<String> {
    let code: Vec<&str> =
        script.lines().filter(|line| !line.trim_start().starts_with("--")).collect();
    let code = code.join("\n");
    code.split(';').map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_statement_can_be_run_again() {
        let all = statements(SCHEMA);
        assert!(all.len() >= 5, "{all:?}");
        assert_eq!(tables().count(), all.len() - 1, "all but CREATE DATABASE");
        for statement in all {
            assert!(statement.starts_with("CREATE "), "{statement}");
            assert!(statement.contains("IF NOT EXISTS"), "{statement}");
        }
    }
}
