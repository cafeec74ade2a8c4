//! The playground's PostgreSQL servers: their roles, their restarts, and that they follow.

use crate::support::postgres::{Role, Standalone, expect};
use crate::support::{Flavor, Playground, Result, Signal, ensure, run, sql};

#[test]
fn a_replica_follows_across_kills() {
    run(Flavor::Mysql, |flavor| follows(flavor, None));
}

pub async fn follows(flavor: Flavor, version: Option<&str>) -> Result<()> {
    let mut arguments = vec!["--postgres-agent-option", "exclude = ['shop.tmp_*']"];
    arguments.extend(version.into_iter().flat_map(|version| ["--postgres-version", version]));
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let (source, pg) = (play.source()?, play.pg1());
    let running = pg.rows("SHOW server_version").await?.concat();
    ensure!(running.starts_with(version.unwrap_or_default()), "{running} runs");
    let schema = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders (id INT PRIMARY KEY, note TEXT)",
        "CREATE TABLE shop.tmp_orders (id INT PRIMARY KEY)",
    ];
    sql::run(&source, &schema).await?;
    for (id, process) in [(1, "pg1"), (2, "pg1-agent")] {
        sql::run(&source, &[&format!("INSERT INTO shop.orders VALUES ({id}, '{process}')")])
            .await?;
        play.signal(process, Signal::Kill).await?;
        play.restart(process).await?;
    }
    pg.caught_up().await?;
    let reader = pg.connect(Role::Reader).await?;
    expect(&reader, "SELECT * FROM shop.orders ORDER BY id", &["1|pg1", "2|pg1-agent"]).await?;
    expect(&reader, "SELECT to_regclass('shop.tmp_orders')", &["NULL"]).await?;
    play.end().await
}

#[test]
fn servers_have_their_roles_and_settings_and_restart() {
    run(Flavor::Mariadb, async |flavor| {
        let arguments = ["--bare", "--postgres-option", "work_mem=5MB"];
        let play = Playground::start_with_postgres(flavor, &arguments).await?;
        let pg = play.pg1();
        let owner = pg.connect(Role::Owner).await?;
        owner.batch_execute("CREATE SCHEMA later; CREATE TABLE later.t AS SELECT 7").await?;
        expect(&owner, "SHOW is_superuser; SHOW work_mem", &["off", "5MB"]).await?;
        let scram = "SELECT count(*) FROM pg_authid WHERE rolpassword LIKE 'SCRAM-SHA-256$%'";
        expect(&pg.connect(Role::Superuser).await?, scram, &["3"]).await?;
        let wrong = pg.config(Role::Owner)?.password("wrong").clone();
        ensure!(crate::support::postgres::connect(&wrong).await.is_err());
        ensure!(pg.rows("DELETE FROM later.t").await.is_err(), "the reader can write");
        // With a client connected, and then after a crash.
        play.restart("pg1").await?;
        play.signal("pg1", Signal::Kill).await?;
        play.restart("pg1").await?;
        ensure!(pg.rows("SELECT * FROM later.t").await? == ["7"]);
        play.end().await?;

        let alone = Standalone::start(&["work_mem=6MB"]).await?;
        expect(&alone.connect(Role::Owner).await?, "SHOW work_mem", &["6MB"]).await
    });
}
