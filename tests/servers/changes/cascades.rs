//! Foreign key cascades: the feed delivers them, or names exactly the tables for which it cannot.

use serde_json::Value;

use super::feed::{Feed, over_http, witness};
use super::model::Model;
use crate::support::{Flavor, Playground, Result, ensure, http, on_both_flavors, sql};

on_both_flavors!(cascades_arrive_or_are_reported; mysql: innodb_cascades_are_reported);

const BEFORE: &[&str] = &[
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE parent (id INT PRIMARY KEY)",
    "CREATE TABLE item (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)",
    "CREATE TABLE note (id INT PRIMARY KEY, i INT, FOREIGN KEY (i) REFERENCES item (id) ON DELETE SET NULL)",
    "CREATE TABLE strict (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id))",
    "CREATE TABLE late (id INT PRIMARY KEY, p INT)",
    "CREATE TABLE audit (id INT PRIMARY KEY)",
    "CREATE TRIGGER never AFTER DELETE ON parent FOR EACH ROW INSERT INTO audit SELECT 1 FROM DUAL WHERE OLD.id < 0",
];
const WHILE_READING: &[&str] = &[
    "USE d",
    "ALTER TABLE late ADD FOREIGN KEY (p) REFERENCES parent (id) ON UPDATE CASCADE",
    "CREATE TABLE isam (id INT, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE) ENGINE=MyISAM",
    "INSERT INTO parent VALUES (1), (2), (3)",
    "INSERT INTO item VALUES (1, 1), (3, 3)",
    "INSERT INTO note VALUES (1, 1)",
    "INSERT INTO late VALUES (1, 2)",
    "INSERT INTO isam VALUES (1)",
    "DELETE FROM isam",
    "DELETE FROM parent WHERE id = 1",
    "UPDATE parent SET id = 20 WHERE id = 2",
];

/// The tables in the lines' warnings.
fn reported(lines: &[Value]) -> Vec<&str> {
    let warnings = lines.iter().filter_map(|line| line["warnings"].as_array()).flatten();
    let tables = warnings.flat_map(|warning| warning["tables"].as_array().into_iter().flatten());
    let mut names: Vec<_> = tables.filter_map(|table| table["name"].as_str()).collect();
    names.sort_unstable();
    names
}

async fn cascades_arrive_or_are_reported(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let logs_them = flavor == Flavor::Mysql && sql::version(&play.source()?).await? >= (9, 6);
    check(&play, logs_them).await?;
    if flavor == Flavor::Mariadb {
        a_dropped_foreign_key_is_reported(&play).await?;
    }
    play.end().await
}

async fn innodb_cascades_are_reported(flavor: Flavor) -> Result<()> {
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
    let missed: &[&str] = if logs_them { &[] } else { &["item", "late", "note"] };
    for table in ["parent", "item", "note", "strict", "late", "audit", "isam"] {
        ensure!(said.contains(&format!("d.{table}")) == missed.contains(&table), "{table}: {said}");
    }
    ensure!(said.contains("PLM555") != logs_them, "{said}");
    if logs_them {
        let mut model = Model::default();
        lines.into_iter().try_for_each(|line| model.take(line))?;
        model.compare(&source, "d").await?;
    }
    let witness = witness(play)?;
    for agent in [&source.agent.http, &play.server("s2")?.agent.http, &witness] {
        let lines = over_http(&source, agent, "from=earliest&tables=d.*").await?;
        ensure!(reported(&lines) == missed, "{agent}: {lines:#?}");
    }
    let lines = over_http(&source, &witness, "from=earliest&tables=d.parent,d.strict").await?;
    ensure!(lines.iter().all(|line| line["warnings"].is_null()), "{lines:#?}");
    // The target of a script cascades by itself, if it has the parent.
    let mut script = Feed::after(&source, &token, &["--tables=d.item,d.note", "--format=sql"])?;
    sql::run(&source, &["INSERT INTO d.item VALUES (987654, NULL)"]).await?;
    script.skip_to("987654").await?;
    let said = script.stop().await?;
    ensure!(said.contains("d.item") != logs_them && !said.contains("d.note"), "{said}");
    Ok(())
}

/// The server no longer knows the foreign key when the feed reads its cascade.
async fn a_dropped_foreign_key_is_reported(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let token = http::token(&source.agent.http).await?;
    let statements =
        ["DELETE FROM d.parent WHERE id = 3", "ALTER TABLE d.item DROP FOREIGN KEY item_ibfk_1"];
    sql::run(&source, &statements).await?;
    let lines =
        over_http(&source, &source.agent.http, &format!("from={token}&tables=d.item,d.audit"))
            .await?;
    ensure!(reported(&lines) == ["item"], "{lines:#?}");
    Ok(())
}
