//! Passwords in statements, and statements outside the table filter.

use serde_json::Value;

use super::feed::Feed;
use crate::support::playground::Server;
use crate::support::{Result, ensure, http, operator, sql};

const WITH_PASSWORD: [&str; 5] = [
    "CREATE USER app IDENTIFIED BY 'Secret-1', second IDENTIFIED BY 'it''s Secret-2'",
    "ALTER USER app IDENTIFIED BY 'Secret-3\\', second IDENTIFIED BY 'Secret-4'",
    "SET PASSWORD FOR app = '*5EC2E75EC2E75EC2E75EC2E75EC2E75EC2E75EC2'",
    "CREATE TABLE r.remote (a INT) CONNECTION='mysql://u:Secret-5@localhost/d/t'",
    "CREATE PROCEDURE r.reset() ALTER USER app IDENTIFIED BY 'Secret-6'",
];
const SELECTED: [&str; 2] = [
    "CREATE TABLE r.selected (identified INT, password CHAR(9) DEFAULT 'none')",
    "RENAME TABLE r.selected TO r.old, r.remote TO r.selected",
];

/// Needs the database `r`.
pub async fn are_hidden_and_statements_filtered(source: &Server) -> Result<()> {
    let token = http::token(&source.agent.http).await?;
    let mode = ["SET sql_mode = NO_BACKSLASH_ESCAPES"];
    sql::run(source, &[&mode[..], &WITH_PASSWORD, &SELECTED].concat()).await?;

    let lines = Feed::after(source, &token, &["--tables=r.selected"])?.read().await?;
    ensure!(lines.iter().map(|line| &line["statement"]).eq(&SELECTED), "{lines:#?}");

    let all = Feed::after(source, &token, &[])?.read().await?;
    let (log, from) = (source.agent.log.to_string_lossy(), format!("--from={}", all[0]["lsn"]));
    for output in [
        Value::from(all).to_string(),
        operator::plimsoll(&["log", "dump", &log, &from]).await?,
        operator::plimsoll(&["log", "dump", &log, &from, "--json"]).await?,
        operator::plimsoll(&["log", "find", &log, "--statement", "e"]).await?,
    ] {
        // The last is the start of MySQL's hashes.
        let shown = ["Secret-", "5EC2E7", "$A$0"].iter().any(|secret| output.contains(secret));
        ensure!(!shown && output.matches("'<hidden>'").count() >= WITH_PASSWORD.len(), "{output}");
    }
    Ok(())
}
