//! Foreign key cascades: the feed has their rows or a `cascade` line, or names exactly the tables for which it has neither.

use serde_json::{Value, json};

use super::feed::{Feed, over_http, witness};
use super::model::Model;
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Result, ensure, http, on_both_flavors, sql};

on_both_flavors!(cascades_arrive_or_are_reported; mysql: innodb_cascades_have_lines);

const BEFORE: &[&str] = &[
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE parent (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, n INT)",
    "CREATE TABLE item (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)",
    "CREATE TABLE note (id INT PRIMARY KEY, i INT, FOREIGN KEY (i) REFERENCES item (id) ON DELETE SET NULL)",
    "CREATE TABLE tag (id INT PRIMARY KEY, c VARCHAR(9), \
     FOREIGN KEY (c) REFERENCES parent (code) ON DELETE SET NULL ON UPDATE SET NULL)",
    "CREATE TABLE strict (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id))",
    "CREATE TABLE late (id INT PRIMARY KEY, p INT)",
    "CREATE TABLE audit (id INT PRIMARY KEY)",
    "CREATE TRIGGER never AFTER DELETE ON parent FOR EACH ROW INSERT INTO audit SELECT 1 FROM DUAL WHERE OLD.id < 0",
];
const WHILE_READING: &[&str] = &[
    "USE d",
    "ALTER TABLE late ADD FOREIGN KEY (p) REFERENCES parent (id) ON UPDATE CASCADE",
    "CREATE TABLE isam (id INT, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE) ENGINE=MyISAM",
    "INSERT INTO parent (id, code) VALUES (1, NULL), (2, 'b'), (3, NULL), (4, 'd')",
    "INSERT INTO item VALUES (1, 1), (3, 3), (4, 4)",
    "INSERT INTO note VALUES (1, 1), (4, 4)",
    "INSERT INTO tag VALUES (2, 'b'), (4, 'd')",
    "INSERT INTO late VALUES (1, 2)",
    "INSERT INTO isam VALUES (1)",
    "DELETE FROM parent WHERE id = 1",
    "UPDATE parent SET id = 20 WHERE id = 2",
    "UPDATE parent SET code = 'x' WHERE id = 20",
    "UPDATE parent SET n = 1",
    "SET foreign_key_checks = 0",
    "DELETE FROM parent WHERE id = 4",
];

fn table(name: &str) -> Value {
    json!({ "database": "d", "name": name })
}

/// What [`cascades`] gives for [`WHILE_READING`].
fn expected() -> [Value; 3] {
    let note = json!({
        "table": table("note"), "columns": ["i"], "parent": table("item"), "parent_columns": ["id"],
        "on_delete": "set_null", "on_update": "restrict",
    });
    [
        json!([table("item"), "delete", { "p": 1 }, null, [note]]),
        json!([table("late"), "update", { "p": 2 }, { "p": 20 }, null]),
        json!([table("tag"), "set_null", { "c": "b" }, { "c": null }, null]),
    ]
}

/// The `cascade` lines, without the fields of their transactions.
fn cascades(lines: &[Value]) -> Vec<Value> {
    let fields = ["table", "action", "before", "after", "foreign_keys"];
    let lines = lines.iter().filter(|line| line["op"] == "cascade");
    lines.map(|line| fields.iter().map(|field| line[*field].clone()).collect()).collect()
}

/// The tables in the lines' warnings.
fn reported(lines: &[Value]) -> Vec<&str> {
    let warnings = lines.iter().filter_map(|line| line["warnings"].as_array()).flatten();
    let tables = warnings.flat_map(|warning| warning["tables"].as_array().into_iter().flatten());
    tables.filter_map(|table| table["name"].as_str()).collect()
}

async fn cascades_arrive_or_are_reported(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let logs_them = flavor == Flavor::Mysql && sql::version(&play.source()?).await? >= (9, 6);
    check(&play, logs_them).await?;
    play.end().await
}

async fn innodb_cascades_have_lines(flavor: Flavor) -> Result<()> {
    let native = ["--server-option", "loose_innodb_native_foreign_keys=ON"];
    let play = Playground::start_with_witness(flavor, &native).await?;
    check(&play, false).await?;
    play.end().await
}

async fn check(play: &Playground, logs_them: bool) -> Result<()> {
    let source = play.source()?;
    sql::run(&source, BEFORE).await?;
    let token = http::token(&source.agent.http).await?;
    let mut feed = Feed::after(&source, &token, &[])?;
    feed.read().await?;
    sql::run(&source, WHILE_READING).await?;
    let lines = feed.read().await?;
    let said = feed.stop().await?;
    ensure!(!said.contains("PLM555"), "{said}");
    let expected = if logs_them { Vec::new() } else { expected().to_vec() };
    ensure!(cascades(&lines) == expected, "{lines:#?}");
    let pairs = lines.iter().zip(lines.iter().skip(1));
    for (parent, line) in pairs.filter(|(_, line)| line["op"] == "cascade") {
        ensure!(parent["table"] == table("parent") && parent["lsn"] == line["lsn"], "{line}");
        ensure!(parent["last"] == false && line["index"] == 1 && line["last"] == true, "{line}");
    }
    let mut model = Model::default();
    lines.into_iter().try_for_each(|line| model.take(line))?;
    model.compare(&source, "d").await?;

    let witness = witness(play)?;
    for agent in [&source.agent.http, &play.server("s2")?.agent.http, &witness] {
        let lines = over_http(&source, agent, "from=earliest&tables=d.*").await?;
        ensure!(cascades(&lines) == expected && reported(&lines).is_empty(), "{agent}: {lines:#?}");
    }
    filters_leave_out_tables(&source, &witness, logs_them).await?;
    // The target of a script cascades by itself, if it has the parent.
    let mut script = Feed::after(&source, &token, &["--tables=d.item,d.note", "--format=sql"])?;
    sql::run(&source, &["INSERT INTO d.item VALUES (987654, NULL)"]).await?;
    script.skip_to("987654").await?;
    let said = script.stop().await?;
    ensure!(said.contains("in d.item, d.note,") != logs_them, "{said}");
    if logs_them { Ok(()) } else { a_dropped_foreign_key_has_its_line(&source).await }
}

async fn filters_leave_out_tables(source: &Server, agent: &str, logs_them: bool) -> Result<()> {
    let [item, ..] = expected();
    for (tables, mut expected, mut missed) in [
        ("d.parent,d.strict", vec![], vec![]),
        // The line takes the place of the parent's.
        ("d.item,d.note", vec![item], vec![]),
        // Only the rows of `item` would tell which notes change.
        ("d.parent,d.note", vec![], vec!["note"]),
    ] {
        if logs_them {
            expected.clear();
            missed.clear();
        }
        let lines = over_http(source, agent, &format!("from=earliest&tables={tables}")).await?;
        ensure!(cascades(&lines) == expected && reported(&lines) == missed, "{tables}: {lines:#?}");
    }
    Ok(())
}

/// The server no longer knows the foreign key when the feed reads its cascade.
async fn a_dropped_foreign_key_has_its_line(source: &Server) -> Result<()> {
    let token = http::token(&source.agent.http).await?;
    let statements = [
        "DELETE FROM d.parent WHERE id = 3",
        "ALTER TABLE d.item DROP FOREIGN KEY item_ibfk_1",
        "DELETE FROM d.late",
        "DELETE FROM d.parent WHERE id = 20",
    ];
    sql::run(source, &statements).await?;
    let query = format!("from={token}&tables=d.item,d.audit");
    let lines = over_http(source, &source.agent.http, &query).await?;
    let parents: Vec<Value> = cascades(&lines).iter().map(|line| line[2].clone()).collect();
    ensure!(parents == [json!({ "p": 3 })] && reported(&lines).is_empty(), "{lines:#?}");
    Ok(())
}
