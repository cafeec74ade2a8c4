//! `plimsoll detach NAME` leaves a database that an application can write to, and that no agent touches again.

use tokio_postgres::Client;

use crate::support::operator::{SOON, subcommand};
use crate::support::postgres::{Role, expect, rows};
use crate::support::{
    Flavor, Playground, Result, Signal, ensure, on_both_flavors, operator, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_detached_database_is_standalone;
    mariadb:
        force_detaches_a_replica_that_is_behind;
    mysql:
        force_detaches_without_the_source
}

const DATA: &[&str] = &[
    "SET sql_mode='', time_zone='+02:00'",
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE users (id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(50) UNIQUE, \
     word VARCHAR(9) NOT NULL DEFAULT 'it''s \\\\', amount DECIMAL(5,2) DEFAULT -1.5, bits BIT(3) DEFAULT 5, \
     bytes VARBINARY(4) DEFAULT 0xFF00, day DATE DEFAULT '0000-00-00', span TIME DEFAULT '-100:00:00', \
     since TIMESTAMP NULL DEFAULT '2020-01-01 02:00:00', \
     seen DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3) ON UPDATE CURRENT_TIMESTAMP(3), random DOUBLE DEFAULT (RAND()))",
    "INSERT INTO users (mail) VALUES ('a'), ('b'), ('c')",
    "DELETE FROM users WHERE id=3",
    "CREATE TABLE orders (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, buyer INT, note TEXT, n INT CHECK (n > 0), \
     twice INT AS (n*2) STORED, FULLTEXT words (note), CONSTRAINT bought FOREIGN KEY (buyer) REFERENCES users (id))",
    "INSERT INTO orders (id, buyer) VALUES (41, 1)",
    "CREATE TABLE full_up (id SMALLINT AUTO_INCREMENT PRIMARY KEY)",
    "INSERT INTO full_up VALUES (32767)",
    "CREATE TABLE skipped (id INT PRIMARY KEY)",
    "CREATE VIEW buyers AS SELECT buyer FROM orders",
    "CREATE PROCEDURE tidy() DELETE FROM skipped",
    "CREATE TRIGGER counted BEFORE UPDATE ON orders FOR EACH ROW SET NEW.n=1",
];

fn has_all(text: &str, lines: &[&str]) -> Result<()> {
    for line in lines {
        ensure!(text.contains(line), "no {line:?} in {text}");
    }
    Ok(())
}

/// Runs `detach pg1`, which writes its SQL file into the playground's directory.
async fn detach(play: &Playground, more: &[&str]) -> Result<String> {
    let file = play.home().join("left.sql").display().to_string();
    subcommand(play, &[&["detach", "pg1", "--yes", "--sql-file", &file], more].concat()).await
}

async fn takes_writes(owner: &Client) -> Result<()> {
    let insert = "SET TimeZone=UTC; INSERT INTO d.users (mail) VALUES ('new') \
        RETURNING id, word, amount, bits, bytes, day, span, since, seen IS NULL; \
        INSERT INTO d.orders DEFAULT VALUES RETURNING id";
    let new = r"4|it's \|-1.50|101|\xff00|-infinity|-100:00:00|2020-01-01 00:00:00+00|f";
    expect(owner, insert, &[new, "51"]).await?;
    let twice = rows(owner, "INSERT INTO d.users (mail) VALUES ('a')").await.err();
    let orphan = rows(owner, "INSERT INTO d.orders (buyer) VALUES (99)").await.err();
    has_all(&format!("{twice:?} {orphan:?}"), &["users_mail_key", "\"bought\""])
}

async fn follow_next_steps(play: &Playground, said: &str) -> Result<()> {
    if said.contains("`plimsoll timestamp replace pg1 --with MEMBER`") {
        subcommand(play, &["timestamp", "replace", "pg1", "--with", "witness-1"]).await?;
    }
    wait::until("pg1 is removed", SOON, async || {
        subcommand(play, &["member", "remove", "pg1"]).await
    })
    .await
    .map(drop)
}

async fn a_detached_database_is_standalone(flavor: Flavor) -> Result<()> {
    let arguments = [
        "--witnesses",
        "1",
        "--timestamps",
        "1",
        "--postgres-agent-option",
        "exclude = ['d.skipped']",
    ];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let (source, pg) = (play.source()?, play.pg1());
    sql::run(&source, DATA).await?;
    pg.caught_up().await?;
    let refusal =
        async |arguments: &[&str]| format!("{:?}", subcommand(&play, arguments).await.err());
    has_all(&refusal(&["detach", "s1", "--yes"]).await, &["s1 is not a PostgreSQL replica"])?;
    has_all(
        &refusal(&["detach", "witness-1", "--yes"]).await,
        &["witness-1 is not a PostgreSQL replica"],
    )?;

    // The last step fails, so all are undone and the replica goes on.
    let owner = pg.connect(Role::Owner).await?;
    rows(&owner, "CREATE VIEW d.progress AS SELECT lsn FROM plimsoll.checkpoint").await?;
    has_all(
        &refusal(&["detach", "pg1", "--yes"]).await,
        &["PLM567", "nothing was changed", "d.progress"],
    )?;
    expect(&owner, "DROP VIEW d.progress; SELECT count(*) FROM pg_sequences", &["0"]).await?;

    sql::run(&source, &["INSERT INTO d.orders (id, buyer) VALUES (50, 2)"]).await?;
    let said = detach(&play, &[]).await?;
    let lines = [
        "it has every transaction that the source had committed",
        "AUTO_INCREMENT columns: d.full_up.id (",
        "defaults: d.users.random (",
        "foreign keys: 1",
        "CHECK constraints of tables: d.orders",
        "expressions of generated columns: d.orders.twice",
        "ON UPDATE CURRENT_TIMESTAMP: 1",
        "indexes: d.orders.words",
        "case-insensitive collations of tables: d.orders, d.users",
        "views: d.buyers",
        "triggers: d.counted",
        "stored routines: d.tidy",
        "excluded tables: d.skipped",
        "`plimsoll member remove pg1`",
    ];
    has_all(&said, &lines)?;
    let left = std::fs::read_to_string(play.home().join("left.sql"))?;
    has_all(&left, &["SET NEW.n=1", "DELETE FROM skipped", "FULLTEXT KEY `words`"])?;
    takes_writes(&owner).await?;
    let ours = "SELECT relname FROM pg_class WHERE relnamespace='plimsoll'::regnamespace \
                UNION ALL SELECT proname FROM pg_proc WHERE pronamespace='plimsoll'::regnamespace";
    expect(&owner, ours, &["detached"]).await?;

    pg.alarm("PLM566").await?;
    sql::run(&source, &["DELETE FROM d.orders", "CREATE TABLE d.later (id INT PRIMARY KEY)"])
        .await?;
    play.restart("pg1-agent").await?;
    pg.alarm("PLM566").await?;
    has_all(&detach(&play, &[]).await?, &["pg1 was already detached", "views: d.buyers"])?;
    expect(
        &owner,
        "SELECT id FROM d.orders ORDER BY id; SELECT to_regclass('d.later')",
        &["41", "50", "51", "NULL"],
    )
    .await?;
    follow_next_steps(&play, &said).await?;
    play.end().await
}

async fn force_detaches_without_the_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &[]).await?;
    let data = ["CREATE DATABASE d", "CREATE TABLE d.t (id SERIAL)", "INSERT INTO d.t VALUES (7)"];
    sql::run(&play.source()?, &data).await?;
    play.pg1().caught_up().await?;
    operator::stop(&play, &["s1-agent"], Signal::Kill).await?;
    let refused = subcommand(&play, &["detach", "pg1", "--yes"]).await.err();
    has_all(
        &format!("{refused:?}"),
        &["cannot tell whether the replica has caught up", "--force"],
    )?;
    has_all(&detach(&play, &["--force"]).await?, &["warning: the source did not answer"])?;
    let owner = play.pg1().connect(Role::Owner).await?;
    expect(&owner, "INSERT INTO d.t DEFAULT VALUES RETURNING id", &["8"]).await?;
    play.end().await
}

async fn force_detaches_a_replica_that_is_behind(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &[]).await?;
    let data = [
        "CREATE DATABASE d",
        "CREATE SEQUENCE d.numbers",
        "CREATE TABLE d.t (v TEXT)",
        "CREATE TABLE d.held (id INT)",
        "INSERT INTO d.t VALUES ('a')",
    ];
    sql::run(&play.source()?, &data).await?;
    play.pg1().caught_up().await?;
    let admin = play.pg1().connect(Role::Superuser).await?;
    rows(&admin, "BEGIN; LOCK d.held").await?;
    sql::run(&play.source()?, &["INSERT INTO d.held VALUES (1)"]).await?;
    let refused = detach(&play, &["--wait", "1"]).await.err();
    has_all(&format!("{refused:?}"), &["PLM567", "the replica is at LSN"])?;
    rows(&admin, "COMMIT").await?;
    sql::run(&play.source()?, &["INSERT INTO d.t VALUES (0x00)"]).await?;
    play.pg1().alarm("PLM561").await?;
    let refused = detach(&play, &["--wait", "1"]).await.err();
    has_all(&format!("{refused:?}"), &["PLM567", "tables have stopped (d.t)"])?;
    let said = detach(&play, &["--wait", "1", "--force"]).await?;
    has_all(
        &said,
        &[
            "warning: the source has later transactions",
            "sequences: d.numbers",
            "stopped tables: d.t",
        ],
    )?;
    ensure!(play.pg1().rows("SELECT v FROM d.t").await? == ["a"]);
    play.end().await
}
