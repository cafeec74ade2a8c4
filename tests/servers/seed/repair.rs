//! `agent.auto_repair`, and copies that keep the rows that are right. The oracle is a client that reads both servers.

use std::io::Write;
use std::time::Duration;

use super::{rebuild, seeding};
use crate::servers::failover::former::is_source;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long] a_former_source_returns_with_any_tail,
    #[long] only_the_rows_that_differ_are_copied,
    #[long] no_table_is_dropped_for_one_that_the_source_cannot_read,
}

/// Of `d.large`, and of `d.keyless`.
const BYTES: u64 = 10_000 * 500;
const SCHEMA: [&str; 18] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE digits (n INT PRIMARY KEY)",
    "INSERT INTO digits VALUES (0),(1),(2),(3),(4),(5),(6),(7),(8),(9)",
    "CREATE VIEW numbers AS SELECT 1+a.n+10*b.n+100*c.n+1000*d.n n FROM digits a JOIN digits b JOIN digits c JOIN digits d",
    "CREATE TABLE large (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, k INT, pad TEXT, KEY (k))",
    "INSERT INTO large SELECT n, n, n, REPEAT('x', 500) FROM numbers",
    "CREATE TABLE carts (id INT PRIMARY KEY)",
    "INSERT INTO carts SELECT n FROM numbers WHERE n <= 2000",
    "CREATE TABLE items (cart INT PRIMARY KEY, FOREIGN KEY (cart) REFERENCES carts (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "INSERT INTO items SELECT id FROM carts",
    "CREATE TABLE words (word VARCHAR(9), n INT, v DOUBLE, doc JSON, twice DOUBLE AS (2*v) STORED, PRIMARY KEY (word, n))",
    "INSERT INTO words (word, n, v, doc) SELECT ELT(1+n%3, 'a', 'B', 'é'), n, n/7, JSON_ARRAY(n) FROM numbers WHERE n <= 2000",
    "CREATE TABLE audit (n INT)",
    "CREATE TRIGGER audited AFTER DELETE ON words FOR EACH ROW INSERT INTO audit VALUES (OLD.n)",
    "CREATE TABLE plain (n INT) ENGINE=MyISAM",
    "CREATE PROCEDURE p() SELECT 1",
    "ANALYZE TABLE large",
];
/// `$` is a number from 1 to 2000.
const ROW_CHANGES: [&str; 9] = [
    "DELETE FROM carts WHERE id = $",
    "UPDATE IGNORE carts SET id = -id WHERE id = $",
    "UPDATE large SET u = NULL WHERE u = $; UPDATE large SET u = $ WHERE id = 10000 - $",
    "INSERT INTO large (pad) VALUES ('$')",
    "DELETE FROM words WHERE n BETWEEN $ AND $ + 40",
    "UPDATE words SET word = UPPER(word) WHERE n = $",
    "UPDATE words SET v = NULL, doc = '{}' WHERE n = $",
    "INSERT IGNORE INTO words (word, n) VALUES ('', $), ('z', $)",
    "INSERT INTO plain VALUES ($)",
];
const OTHER_CHANGES: [&str; 7] = [
    "CREATE TABLE IF NOT EXISTS t$ (id INT PRIMARY KEY)",
    "CREATE DATABASE IF NOT EXISTS d$; CREATE OR REPLACE VIEW d$.v AS SELECT 1",
    "ALTER TABLE carts COMMENT '$'",
    "TRUNCATE items",
    "CREATE USER IF NOT EXISTS u$; GRANT SELECT ON d.large TO u$",
    "XA START '$'; UPDATE large SET k = 0 WHERE id = $; XA END '$'; XA PREPARE '$'; XA COMMIT '$'",
    "SET binlog_format = STATEMENT; UPDATE large SET k = -k WHERE id = $; SET binlog_format = ROW",
];

fn generate(choices: &mut Choices, kinds: &[&str]) -> String {
    let one =
        |_| kinds[choices.index(kinds.len())].replace('$', &choices.pick(1..2001).to_string());
    (0..24).map(one).collect::<Vec<_>>().join(";")
}

async fn start(flavor: Flavor) -> Result<Playground> {
    let play = Playground::start_with_witness(flavor, &["--promote", "auto"]).await?;
    sql::run(&play.source()?, &SCHEMA).await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

/// Waits for the member's copy with this number, checks the result, and returns how many bytes its last attempt took.
async fn copied(play: &Playground, (name, number): (&str, usize), source: &str) -> Result<u64> {
    let bytes = wait::until("the copy ends", SOON, async || {
        let log = play.words(&format!("{name}-agent"));
        let rest = log.split("copied_bytes=").nth(number).context("not logged")?;
        Ok(rest.split_whitespace().next().unwrap_or_default().parse()?)
    })
    .await?;
    operator::promotable(play, name).await?;
    let (source, replica) = (play.server(source)?, play.server(name)?);
    // A repair keeps the replica's own accounts, so only the source's are compared.
    compare::same_data(&source, &replica).await?;
    for query in [
        "SHOW DATABASES",
        "SELECT User FROM mysql.tables_priv UNION ALL SELECT User FROM mysql.user WHERE User LIKE 'u%' ORDER BY 1",
    ] {
        ensure!(
            sql::rows::<String>(&source, query).await?
                == sql::rows::<String>(&replica, query).await?,
            "{query}"
        );
    }
    Ok(bytes)
}

/// `old` answers OK for `tail` while no agent watches, and crashes. Then `new` runs `later`.
pub(super) async fn replace_source(
    play: &Playground,
    flavor: Flavor,
    (old, tail): (&str, &str),
    (new, later): (&str, &str),
) -> Result<()> {
    let (old_agent, new_agent, server) =
        (format!("{old}-agent"), format!("{new}-agent"), play.server(old)?);
    operator::protected(play, new).await?;
    operator::promotable(play, new).await?;
    play.signal(&new_agent, Signal::Stop).await?;
    play.signal(&old_agent, Signal::Kill).await?;
    // Past the half second in which a server counts as having died with its agent.
    tokio::time::sleep(Duration::from_secs(2)).await;
    sql::unprotect(&server, flavor).await?;
    sql::run(&server, &["USE d", tail]).await?;
    play.signal(old, Signal::Kill).await?;
    if flavor == Flavor::Mariadb {
        // A full disk leaves part of an event, which only MySQL's recovery removes.
        let directory = play.dir().join(old);
        let index = std::fs::read_to_string(directory.join("binlog.index"))?;
        let last = directory.join(index.lines().last().context("no binlog")?);
        let header = [&[0, 0, 0, 0, 2, 1, 0, 0, 0, 200][..], &[0; 14]].concat();
        std::fs::OpenOptions::new().append(true).open(last)?.write_all(&header)?;
    }
    play.signal(&new_agent, Signal::Continue).await?;
    is_source(play, new).await?;
    sql::run(&play.server(new)?, &["USE d", later]).await
}

async fn no_alarm(play: &Playground) -> Result<()> {
    operator::status(play, "PLM755 ends", |now| !now.to_string().contains("PLM755")).await.map(drop)
}

async fn a_former_source_returns_with_any_tail(flavor: Flavor) -> Result<()> {
    let (play, mut choices) = (start(flavor).await?, Choices::new("tails"));
    let s2 = play.server("s2")?;
    // It has no key to compare by, so only the binlog and the log can show that it is unchanged.
    sql::run(&play.source()?, &["CREATE TABLE d.keyless SELECT pad FROM d.large"]).await?;
    let later = generate(&mut choices, &ROW_CHANGES[2..]);
    // MySQL 9 logs the cascade, so there only the partial row keeps the tail from being undone.
    let tail = "DELETE FROM carts WHERE id = 7; SET binlog_row_image = MINIMAL; INSERT INTO large (id) VALUES (-1)";
    replace_source(&play, flavor, ("s1", tail), ("s2", &later)).await?;
    operator::start(&play, &["s1", "s1-agent"]).await?;
    let bytes = copied(&play, ("s1", 1), "s2").await?;
    ensure!(bytes < BYTES / 4, "{bytes} bytes were copied");

    play.restart("s1-agent").await?;
    operator::promotable(&play, "s1").await?;
    operator::alarm(&play, "PLM755", "s1").await?;
    let password = play.dir().join("replay-password");
    std::fs::write(&password, &s2.password)?;
    let login = ["--user", &s2.user, "--password-file", password.to_str().context("a path")?];
    let item = "SELECT COUNT(*) FROM d.items WHERE cart = 7";
    ensure!(sql::number(&s2, item).await? == 1, "the tail has reached the log");
    subcommand(&play, &[&["rejoin", "--replica", "s1", "--replay", "--yes"][..], &login].concat())
        .await?;
    ensure!(sql::number(&s2, item).await? == 0, "the tail is not replayed");
    no_alarm(&play).await?;

    let kinds = [&ROW_CHANGES[..], &OTHER_CHANGES].concat();
    let tail = generate(&mut choices, &kinds)
        + "; DROP PROCEDURE p; XA START 'open'; DELETE FROM digits; XA END 'open'; XA PREPARE 'open'";
    let later = generate(&mut choices, &kinds) + "; DROP TABLE keyless";
    replace_source(&play, flavor, ("s2", &tail), ("s1", &later)).await?;
    operator::start(&play, &["s2", "s2-agent"]).await?;
    let bytes = copied(&play, ("s2", 1), "s1").await?;
    ensure!(bytes < BYTES / 2, "{bytes} bytes were copied");
    operator::alarm(&play, "PLM755", "s2").await?;
    let shown = subcommand(&play, &["rejoin", "--replica", "s2", "--drop", "--yes"]).await?;
    ensure!(shown.contains("DROP PROCEDURE"), "{shown}");
    no_alarm(&play).await?;
    play.end().await
}

async fn only_the_rows_that_differ_are_copied(flavor: Flavor) -> Result<()> {
    let (play, mut choices) = (start(flavor).await?, Choices::new("differences"));
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    rebuild(&play, "s2", &["--max-rate", "400K", "--no-wait"]).await?;
    seeding(&play, "a third is copied", |now| now["bytes"].as_u64() > Some(BYTES / 3)).await?;
    play.signal("s2-agent", Signal::Kill).await?;
    let lacking = BYTES - sql::number(&s2, "SELECT SUM(LENGTH(pad)) FROM d.large").await?;
    sql::run(&s1, &["USE d", &generate(&mut choices, &ROW_CHANGES)]).await?;
    play.restart("s2-agent").await?;
    let bytes = copied(&play, ("s2", 1), "s1").await?;
    ensure!(bytes < lacking + BYTES / 5, "{bytes} bytes were copied, and {lacking} were lacking");

    subcommand(&play, &["pause"]).await?;
    let damage = generate(&mut choices, &ROW_CHANGES);
    sql::run(
        &s2,
        &[
            "SET sql_log_bin=0; USE d; CREATE USER backup",
            &damage,
            "DELETE FROM digits; CREATE TABLE own SELECT 1 n",
        ],
    )
    .await?;
    sql::run(&s1, &["DELETE FROM d.digits WHERE n = 9"]).await?;
    operator::alarm(&play, "PLM501", "No automatic repair: failover is paused").await?;
    subcommand(&play, &["resume"]).await?;
    operator::alarm(&play, "PLM501", "holds data in `d`.`own`").await?;
    sql::run(&s2, &["SET sql_log_bin=0", "DROP TABLE d.own"]).await?;
    let bytes = copied(&play, ("s2", 2), "s1").await?;
    ensure!(bytes < BYTES / 4, "{bytes} bytes were copied");
    ensure!(
        sql::number(&s2, "SELECT COUNT(*) FROM mysql.user WHERE User = 'backup'").await? == 1,
        "its own account is gone"
    );

    sql::run(&s2, &["INSERT INTO d.digits VALUES (9)"]).await?;
    sql::run(&s1, &["INSERT INTO d.digits VALUES (9)"]).await?;
    operator::alarm(&play, "PLM501", "No automatic repair: it has errant transactions").await?;
    play.end().await
}

async fn no_table_is_dropped_for_one_that_the_source_cannot_read(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    sql::run(&s1, &["CREATE TABLE d.keyless SELECT pad FROM d.large"]).await?;
    compare::caught_up(&play).await?;
    let stays = async |table: &str| {
        let refusal = rebuild(&play, "s2", &[]).await.err().context("it was rebuilt")?.to_string();
        ensure!(refusal.contains(&format!("at s1: cannot read table `d`.`{table}`")), "{refusal}");
        let rows = sql::number(&s2, &format!("SELECT COUNT(*) FROM d.{table}")).await?;
        ensure!(rows == 10_000, "{table} has {rows} rows");
        Ok(())
    };
    sql::run(&s1, &["SET sql_log_bin=0", "ALTER TABLE d.keyless DISCARD TABLESPACE"]).await?;
    stays("keyless").await?;
    operator::promotable(&play, "s2").await?;

    // A repair compares this one, and would copy everything in its last attempt.
    let damage = [
        "SET sql_log_bin=0; USE d; DROP TABLE keyless; CREATE TABLE keyless SELECT pad FROM large",
        "ALTER TABLE large DISCARD TABLESPACE",
    ];
    sql::run(&s1, &damage).await?;
    sql::run(&s2, &["SET sql_log_bin=0", "DELETE FROM d.digits"]).await?;
    sql::run(&s1, &["DELETE FROM d.digits WHERE n = 9"]).await?;
    operator::alarm(&play, "PLM544", "seeding has stopped").await?;
    stays("large").await?;
    play.end().await
}

#[test]
fn a_table_without_its_file_is_copied_again() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = start(flavor).await?;
        operator::stop(&play, &["s2"], Signal::Terminate).await?;
        std::fs::remove_file(play.dir().join("s2/d/digits.ibd"))?;
        operator::start(&play, &["s2"]).await?;
        // A grant table has crashed too.
        sql::run(
            &play.server("s2")?,
            &["SET GLOBAL aria_recover_options = 'OFF'", "FLUSH LOCAL TABLES"],
        )
        .await?;
        let index = std::fs::OpenOptions::new()
            .write(true)
            .open(play.dir().join("s2/mysql/tables_priv.MAI"))?;
        index.set_len(8192)?;
        sql::run(&play.source()?, &["DELETE FROM d.digits WHERE n = 9"]).await?;
        copied(&play, ("s2", 1), "s1").await?;
        play.end().await
    });
}

#[test]
fn an_applier_goes_on_when_its_servers_error_has_passed() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = start(flavor).await?;
        let obstacle = play.dir().join("s2/d/later.ibd");
        std::fs::create_dir_all(obstacle.join("file"))?;
        sql::run(&play.source()?, &["CREATE TABLE d.later (id INT PRIMARY KEY)"]).await?;
        operator::alarm(&play, "PLM206", "the applier has stopped").await?;
        std::fs::remove_dir_all(obstacle)?;
        compare::all_equal(&play).await?;
        ensure!(!play.words("s2-agent").contains("copied_bytes"), "a retry would have done");
        play.end().await
    });
}

#[test]
fn a_table_that_nothing_writes_is_copied_again_long() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = start(flavor).await?;
        sql::run(&play.server("s2")?, &["SET sql_log_bin=0", "DROP TABLE d.words"]).await?;
        operator::alarm(&play, "PLM533", "words").await?;
        // The agent leaves a finding alone for so long.
        tokio::time::sleep(Duration::from_secs(25)).await;
        let bytes = copied(&play, ("s2", 1), "s1").await?;
        ensure!(bytes < BYTES / 4, "{bytes} bytes were copied");
        play.end().await
    });
}
