//! `tail --format debezium`. The `oracle` compares it with Debezium itself.

mod differences;
mod oracle;
mod tables;

use serde_json::{Value, json};

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::{Context, Flavor, Result, ensure, on_both_flavors, wait};

on_both_flavors! { #[long_on_mysql] rows_become_messages; mariadb: each_refusal_has_a_remedy }

fn kind(flavor: Flavor) -> Kind {
    if flavor == Flavor::Mariadb { Kind::Mariadb } else { Kind::Mysql }
}

/// Waits for a message whose new row has this `id`, and returns all.
async fn messages(tail: &Job, id: u64) -> Result<Vec<Value>> {
    wait::until(&format!("row {id} is printed"), SOON, async || {
        let all = tail.changes()?;
        ensure!(all.iter().any(|it| it["value"]["after"]["id"] == id), "{}", tail.said());
        Ok(all)
    })
    .await
}

/// The types and the key are those that only a table's definition tells.
async fn rows_become_messages(flavor: Flavor) -> Result<()> {
    let server = Server::start(kind(flavor), 7, "").await?;
    let table = "(id INT, k VARCHAR(20) NOT NULL, p POINT, f FLOAT(7,3), d DATE NOT NULL, n DATE, \
                 m DECIMAL(5,2), UNIQUE (k(5)))";
    let values = "VALUES (1, 'a', POINT(1.5, 2), 1.234, 0, 0, -1.28)";
    let create =
        format!("CREATE TABLE shop.t {table}; SET sql_mode = ''; INSERT INTO shop.t {values}");
    server
        .run(&format!(
            "CREATE DATABASE shop; CREATE DATABASE other; CREATE TABLE other.t (a INT); {create}"
        ))
        .await?;
    let tail = Job::tail("reader", server.port, "--snapshot --format debezium --topic-prefix p")?;
    messages(&tail, 1).await?;
    server
        .run(&format!(
            "SET sql_mode = ''; USE shop; UPDATE t SET id = 2; UPDATE t SET k = 'b'; DELETE FROM t; \
             DROP TABLE IF EXISTS missing; DROP DATABASE other; CREATE TABLE `u ü` {table}; INSERT INTO `u ü` {values}; \
             ALTER TABLE t ADD z INT; INSERT INTO t (id, k, d) VALUES (9, 'c', '1970-01-02')"
        ))
        .await?;
    let all = messages(&tail, 9).await?;
    let row = |id: u64, k: &str| {
        let p = json!({ "x": 1.5, "y": 2.0, "wkb": "AQEAAAAAAAAAAAD4PwAAAAAAAABA", "srid": null });
        let f: Value = serde_json::from_str("1.2339999675750732").unwrap_or_default();
        json!({ "id": id, "k": k, "p": p, "f": f, "d": 0, "n": null, "m": "gA==" })
    };
    let last =
        json!({ "id": 9, "k": "c", "p": null, "f": null, "d": 1, "n": null, "m": null, "z": null });
    let expected = json!([
        ["p.shop.t", { "k": "a" }, "r", null, row(1, "a"), null],
        ["p.shop.t", { "k": "a" }, "u", row(1, "a"), row(2, "a"), true],
        ["p.shop.t", { "k": "a" }, "d", row(2, "a"), null, null],
        ["p.shop.t", { "k": "a" }, null, null, null, null],
        ["p.shop.t", { "k": "b" }, "c", null, row(2, "b"), true],
        ["p.shop.t", { "k": "b" }, "d", row(2, "b"), null, null],
        ["p.shop.t", { "k": "b" }, null, null, null, true],
        ["p.shop.u__", { "k": "a" }, "c", null, row(1, "a"), true],
        ["p.shop.t", { "k": "c" }, "c", null, last, true],
    ]);
    let short = |it: &Value| {
        let value = &it["value"];
        json!([it["topic"], it["key"], value["op"], value["before"], value["after"], it["last"]])
    };
    let found: Value = all.iter().map(short).collect();
    ensure!(found == expected, "{found}\n{expected}");
    let (read, changed) = (&all[0]["value"]["source"], &all[1]["value"]["source"]);
    ensure!(read["snapshot"] == "true" && changed["snapshot"] == "false", "{read} {changed}");
    ensure!(changed["server_id"] == 7 && changed["connector"] == flavor.to_string(), "{changed}");
    Ok(())
}

/// Each case has a feed of its own, which continues with the options in its error.
async fn each_refusal_has_a_remedy(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    let columns = "(id INT PRIMARY KEY, d DATE)";
    let cases = [
        ("a", "TRUNCATE a", "PLM728", "--from"),
        ("b", "CREATE OR REPLACE TABLE b (id INT PRIMARY KEY) SELECT 5 AS id", "PLM728", "--from"),
        ("c", "RENAME TABLE c TO old, new TO c", "PLM728", "--from"),
        (
            "k",
            "ALTER TABLE k ADD n INT NOT NULL DEFAULT 0, DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)",
            "PLM728",
            "--from",
        ),
        ("d", "SET sql_mode = ''; UPDATE d SET d = '2020-00-01'", "PLM733", "--exclude-columns"),
        ("e", "SET binlog_row_image = MINIMAL; DELETE FROM e", "PLM733", "--snapshot-tables"),
    ];
    server
        .run(&format!(
            "CREATE DATABASE shop; USE shop; CREATE TABLE new {columns}; CREATE TABLE parent {columns}"
        ))
        .await?;
    let start = async |tables: &str| -> Result<Job> {
        let tail =
            Job::tail("reader", server.port, &format!("--format debezium --tables {tables}"))?;
        tail.says("following").await?;
        Ok(tail)
    };
    for (table, statements, code, option) in cases {
        server.run(&format!("CREATE TABLE shop.{table} {columns}")).await?;
        let mut tail = start(&format!("shop.{table}")).await?;
        let insert = format!("INSERT INTO {table} (id) VALUES");
        server.run(&format!("USE shop; {insert} (1); {statements}")).await?;
        server.run(&format!("USE shop; {insert} (2)")).await?;
        tail.fails_with(code).await.context(statements)?;
        let (said, command) = (tail.said(), tail.arguments.clone());
        ensure!(tail.changes()?.len() == 1 && said.contains(&format!("shop.{table}")), "{said}");
        let advice = said[said.find(option).context(said.clone())?..].lines().next().unwrap_or("");
        let advice = advice.split(". ").next().and_then(|it| it.split(" (").next()).unwrap_or("");
        if option == "--snapshot-tables" {
            ensure!(said.contains("first run without that table"), "{said}");
            tail.restart_with(
                &command[..command.len() - 1],
                "shop.parent --change-filters --until now",
            )?;
            tail.succeeds().await?;
        }
        tail.restart_with(&command, &advice.replace('\'', ""))?;
        messages(&tail, 2).await.with_context(|| format!("{statements}: {advice}"))?;
    }
    Ok(())
}
