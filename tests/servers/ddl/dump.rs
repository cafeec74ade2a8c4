//! A replica's dump is restored at the source: its `plimsoll` schema must take effect on no server.

use std::process::Stdio;

use tokio::process::Command;

use super::*;
use crate::support::operator;

const IDENTITY: &str = "SELECT * FROM plimsoll.identity";
const ROLE: &str = "SELECT role, member FROM plimsoll.checkpoint";

/// What `mysqldump --add-drop-database --databases plimsoll` writes.
async fn dump_own_schema(server: &Server) -> Result<Vec<String>> {
    let mut script = ["DROP DATABASE plimsoll", "CREATE DATABASE plimsoll", "USE plimsoll"]
        .map(String::from)
        .to_vec();
    for table in lines(server, "SHOW TABLES FROM plimsoll").await? {
        let create: Vec<(String, String)> =
            sql::rows(server, &format!("SHOW CREATE TABLE plimsoll.{table}")).await?;
        script.push(format!("DROP TABLE IF EXISTS {table}"));
        script.extend(create.into_iter().map(|(_, create)| create));
        script.push(format!("/*!40000 ALTER TABLE {table} DISABLE KEYS */"));
        for row in sql::rows::<Row>(server, &format!("SELECT * FROM plimsoll.{table}")).await? {
            let values: Vec<String> =
                row.unwrap().iter().map(|value| value.as_sql(false)).collect();
            script.push(format!("INSERT INTO {table} VALUES ({})", values.join(",")));
        }
    }
    Ok(script)
}

fn client(program: &str, server: &Server) -> Command {
    let mut command = Command::new(program);
    command.args(["--no-defaults", "-h", &server.host, "-u", &server.user]);
    command.args([format!("-P{}", server.port), format!("-p{}", server.password)]);
    command
}

/// With the `mysql` schema, whose tables the applier itself reads.
async fn restore_all_databases(play: &Playground) -> Result<()> {
    let (source, file) = (play.source()?, play.dir().join("all.sql"));
    let mut dump = client("mariadb-dump", &source);
    dump.args(["--single-transaction", "--all-databases", "--add-drop-database", "--result-file"]);
    ensure!(dump.arg(&file).status().await?.success(), "mariadb-dump failed");
    let input = Stdio::from(std::fs::File::open(&file)?);
    ensure!(
        client("mariadb", &source).stdin(input).status().await?.success(),
        "the restore failed"
    );
    accounts::same_grants(play, Flavor::Mariadb).await
}

pub async fn restore(play: &Playground, flavor: Flavor) -> Result<()> {
    if flavor == Flavor::Mariadb {
        restore_all_databases(play).await?;
    }
    let (source, replica) = (play.source()?, play.server("s3")?);
    let request =
        |id| format!("INSERT INTO plimsoll.requests (id, digest, answer) VALUES ('{id}', '', '')");
    sql::run(&source, &[&request("dumped")]).await?;
    caught_up(play).await?;
    let script = dump_own_schema(&replica).await?;
    let identity = lines(&source, IDENTITY).await?;
    sql::run(&source, &[&request("later"), "INSERT INTO g.t VALUES (1)"]).await?;
    run(&mut sql::connect(&source).await?, &script).await?;
    sql::run(&source, &["INSERT INTO g.t VALUES (2)"]).await?;

    same(play, &["SELECT id FROM plimsoll.requests", "SELECT * FROM g.t"]).await?;
    let fed = crate::servers::changes::dumped(play).await.context("the change feed")?;
    ensure!(fed.contains("DROP DATABASE plimsoll"), "the change feed lacks the restore");
    for replica in play.replicas()? {
        let role = lines(&replica, ROLE).await?;
        ensure!(role == [format!("replica|{}", replica.name)], "{}: {role:?}", replica.name);
    }
    wait::until("the source has its own rows again", SOON, async || {
        let found = (lines(&source, ROLE).await?, lines(&source, IDENTITY).await?);
        ensure!(found.0 == ["source|s1"] && found.1 == identity, "{found:?}");
        Ok(())
    })
    .await
}

/// The source's health check must not insert its row between a dump's CREATE TABLE and INSERT.
pub async fn slow_restore(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let row = "SELECT writes FROM plimsoll.canary WHERE id = 1";
    wait::until("the check has run", SOON, async || sql::number(&source, row).await).await?;
    let script =
        ["TRUNCATE plimsoll.canary", "DO SLEEP(6)", "INSERT INTO plimsoll.canary VALUES (1, 1)"];
    sql::run(&source, &script).await
}

/// The former source applies nothing twice, even if the switchover comes right after a restore.
pub async fn switch_over(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let script = dump_own_schema(&play.server("s3")?).await?;
    sql::run(&source, &["INSERT INTO g.t VALUES (3)"]).await?;
    run(&mut sql::connect(&source).await?, &script).await?;
    operator::promotable(play, "s2").await?;
    operator::subcommand(play, &["switchover", "--to", "s2"]).await?;
    wait::until("s2 takes writes", SOON, async || {
        ensure!(play.source()?.name == "s2", "not yet");
        sql::run(&play.source()?, &["INSERT INTO g.t VALUES (4)"]).await
    })
    .await?;
    same(play, &["SELECT * FROM g.t"]).await
}
