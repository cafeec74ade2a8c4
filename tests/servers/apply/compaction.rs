//! A backlog whose rows are compacted gives the source's rows, under every kind of key.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::backlog::backlog;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, operator, sql, wait,
};

on_both_flavors! { #[long] a_compacted_backlog_gives_the_same_rows }

pub const USE: &str = "USE `My-shop`";
pub const VALUES: &str = "v INT, pad BLOB, doc JSON, bits BIT(3), \
    at TIMESTAMP(6) NULL DEFAULT NOW(6) ON UPDATE NOW(6)";
/// Each has `id`, `k` and [`VALUES`].
pub const TABLES: [(&str, &str); 13] = [
    ("plain", "id INT AUTO_INCREMENT PRIMARY KEY, k INT, KEY (k))"),
    ("counted", "id INT PRIMARY KEY, k INT AUTO_INCREMENT, KEY (k))"),
    ("uniq", "id CHAR(3) PRIMARY KEY, k INT UNIQUE)"),
    ("parts", "id INT, k INT, PRIMARY KEY (k, id)) PARTITION BY HASH (k) PARTITIONS 2"),
    ("keyless", "id INT, k INT)"),
    ("computed", "id INT PRIMARY KEY, k INT, g INT AS (k + 1) VIRTUAL UNIQUE)"),
    ("`Par ent`", "id INT PRIMARY KEY, k INT UNIQUE)"),
    (
        "deleted",
        "id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES `Par ent` (id) ON DELETE CASCADE)",
    ),
    (
        "nulled",
        "id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES `Par ent` (k) ON DELETE SET NULL ON UPDATE SET NULL)",
    ),
    ("`größe`", "id INT PRIMARY KEY, k INT)"),
    (
        "moved",
        "id INT PRIMARY KEY, k INT, FOREIGN KEY (id) REFERENCES `größe` (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    ),
    ("tree", "id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES tree (id))"),
    ("late", "id INT PRIMARY KEY, k INT)"),
];

async fn a_compacted_backlog_gives_the_same_rows(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let mut schema = vec!["CREATE DATABASE `My-shop`".to_owned(), USE.to_owned()];
    schema.extend(TABLES.map(|(name, keys)| format!("CREATE TABLE {name} ({VALUES}, {keys}")));
    sql::run(&play.source()?, &schema.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    hot_row(&play).await.context("a hot row")?;
    foreign_key_in_the_backlog(&play).await.context("a new foreign key")?;
    random_changes(&play, flavor).await.context("random changes")?;
    let log = play.words("s2-agent");
    ensure!(!log.contains("one by one"), "the server has refused a batch: {log}");
    missing_row(&play).await.context("a missing row")?;
    skipped_error(&play).await.context("slave_skip_errors")?;
    play.end().await
}

async fn updates(server: &Server) -> Result<u64> {
    let found: Vec<(String, u64)> =
        sql::rows(server, "SHOW GLOBAL STATUS LIKE 'Handler_update'").await?;
    Ok(found.first().context("no counter")?.1)
}

async fn hot_row(play: &Playground) -> Result<()> {
    let replica = play.server("s2")?;
    compare::caught_up(play).await?;
    let before = updates(&replica).await?;
    let mut statements = vec![USE, "INSERT INTO plain (id, v) VALUES (1, 0), (900, 0)"];
    statements.push("DELETE FROM plain WHERE id = 900");
    statements.extend(["UPDATE plain SET v = v + 1"; 150]);
    statements.push("INSERT INTO counted (id, k) VALUES (1, 900)");
    statements.extend(["UPDATE counted SET k = k - 1"; 20]);
    backlog(play, &statements).await?;
    compare::caught_up(play).await?;
    let updated = updates(&replica).await? - before;
    ensure!(updated < 50, "{updated} rows were updated");
    for table in ["plain", "counted"] {
        let shown: Vec<(String, String)> =
            sql::rows(&replica, &format!("SHOW CREATE TABLE `My-shop`.{table}")).await?;
        ensure!(shown[0].1.contains("AUTO_INCREMENT=901"), "{shown:?}");
    }
    compare::all_equal(play).await
}

/// After the DDL, a delete and an insert are no longer an update.
async fn foreign_key_in_the_backlog(play: &Playground) -> Result<()> {
    let replace = ["DELETE FROM late", "INSERT INTO late (id) VALUES (1)"].repeat(20);
    let child = [
        "CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES late (id) ON DELETE CASCADE)",
        "INSERT INTO child VALUES (1)",
    ];
    backlog(play, &[&[USE][..], &replace, &child, &replace].concat()).await?;
    compare::all_equal(play).await
}

async fn random_changes(play: &Playground, flavor: Flavor) -> Result<()> {
    let mut choices = Choices::new(&format!("compaction on {flavor:?}"));
    let mut source = sql::connect(&play.source()?).await?;
    source.query_drop(USE).await?;
    for round in 0..6 {
        let mut gate = sql::connect(&play.server("s2")?).await?;
        gate.query_drop("LOCK TABLES plimsoll.checkpoint READ").await?;
        for number in 0..80 {
            let image = if round == 5 && number == 40 { "MINIMAL" } else { "FULL" };
            source.query_drop(format!("SET binlog_row_image = '{image}'; BEGIN")).await?;
            for statement in (0..12).flat_map(|_| change(&mut choices)) {
                match source.query_drop(&statement).await {
                    Err(mysql_async::Error::Server(error)) if error.state == "23000" => {}
                    done => done.context(statement)?,
                }
            }
            source.query_drop("COMMIT").await?;
        }
        gate.disconnect().await?;
        compare::all_equal(play).await?;
    }
    Ok(source.disconnect().await?)
}

fn change(choices: &mut Choices) -> Vec<String> {
    let table = TABLES[choices.index(TABLES.len())].0;
    change_of(table, 6, choices)
}

/// With keys below `keys`.
pub fn change_of(table: &str, keys: u64, choices: &mut Choices) -> Vec<String> {
    let (id, other, v) = (choices.pick(1..keys), choices.pick(1..keys), choices.pick(0..300));
    let values = format!(
        "v = {v}, pad = NULLIF(REPEAT('x', {v} DIV 99), ''), doc = '[{v}]', bits = {other} % 8"
    );
    let insert = |k| format!("INSERT INTO {table} SET id = {id}, k = {k}, {values}");
    let delete = format!("DELETE FROM {table} WHERE id = {id}");
    match choices.pick(0..10) {
        0 => vec![delete],
        1 => vec![delete, insert(id)],
        2 => vec![format!("UPDATE {table} SET id = {other} WHERE id = {id}")],
        3 => vec![format!("UPDATE {table} SET k = {other} WHERE id = {id}")],
        4..=6 => vec![insert(other)],
        _ => vec![format!("UPDATE {table} SET {values} WHERE id BETWEEN {id} AND {id} + 5")],
    }
}

/// The replica stops at the transaction that fails, with all before it applied (I9).
async fn missing_row(play: &Playground) -> Result<()> {
    let replica = play.server("s2")?;
    sql::run(&play.source()?, &[USE, "INSERT INTO plain (id, v) VALUES (10, 0), (11, 0)"]).await?;
    compare::caught_up(play).await?;
    sql::run(&replica, &[USE, "SET sql_log_bin = 0", "DELETE FROM plain WHERE id = 11"]).await?;
    let count = ["UPDATE plain SET v = v + 1 WHERE id = 10"; 30];
    let replace = ["DELETE FROM plain WHERE id = 11", "INSERT INTO plain (id) VALUES (11)"];
    backlog(play, &[&[USE][..], &count, &replace, &count].concat()).await?;
    wait::until("the applier stops", Duration::from_secs(60), async || {
        ensure!(play.words("s2-agent").contains("the applier has stopped"), "not yet");
        Ok(())
    })
    .await?;
    ensure!(play.words("s2-agent").contains("one by one"), "no batch was refused");
    let counted = sql::number(&replica, "SELECT v FROM `My-shop`.plain WHERE id = 10").await?;
    ensure!(counted == 30, "{counted} updates were applied");
    Ok(())
}

/// The server would ignore that error, so nothing is applied until the option is gone.
async fn skipped_error(play: &Playground) -> Result<()> {
    let file = play.dir().join("conf").join("s2.cnf");
    let options = std::fs::read_to_string(&file)?;
    std::fs::write(&file, options.clone() + "slave_skip_errors=1032\n")?;
    play.restart("s2").await?;
    play.restart("s2-agent").await?;
    operator::alarm(play, "PLM261", "_skip_errors=1032").await?;
    let config = operator::config(play, "s2-agent");
    let said = operator::plimsoll(&["doctor", "--config", &config.to_string_lossy()]).await;
    ensure!(format!("{said:?}").contains("_skip_errors=1032"), "{said:?}");
    sql::run(
        &play.server("s2")?,
        &[USE, "SET sql_log_bin = 0", "INSERT INTO plain (id, v) VALUES (11, 0)"],
    )
    .await?;
    std::fs::write(&file, options)?;
    play.restart("s2").await?;
    compare::all_equal(play).await
}
