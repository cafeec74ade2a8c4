//! `mirror --finish` leaves a database that behaves as the source did. The source and its catalog are the oracles.

use std::fs;

use mysql_async::prelude::Queryable;
use tokio_postgres::Client;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::{SOON, plimsoll};
use crate::support::postgres::{Role, Standalone, expect, rows};
use crate::support::{Context, Result, Signal, ensure, wait};

super::on_each_kind!(the_move_is_finished);
crate::support::on_one_flavor!(defaults, Mariadb, new_rows_get_the_sources_defaults);

const SHOP: &str = "CREATE DATABASE other; CREATE TABLE other.busy (n INT); CREATE VIEW other.elsewhere AS SELECT 1; \
    CREATE DATABASE shop; USE shop; \
    CREATE TABLE customers (id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(40) NOT NULL, n INT DEFAULT 3, boss INT, \
      changed DATETIME(3) NOT NULL DEFAULT '2001-01-01' ON UPDATE CURRENT_TIMESTAMP(3), \
      seen TIMESTAMP NULL DEFAULT NULL ON UPDATE CURRENT_TIMESTAMP, CONSTRAINT one_mail UNIQUE (mail), KEY by_n (n), \
      CONSTRAINT reports FOREIGN KEY (boss) REFERENCES customers (id) ON DELETE SET NULL); \
    CREATE TABLE orders (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, customer INT, line INT NOT NULL DEFAULT 0, \
      state ENUM('new', 'it''s paid'), UNIQUE (customer, line), \
      CONSTRAINT `bought \"by` FOREIGN KEY (customer) REFERENCES customers (id) ON DELETE CASCADE ON UPDATE CASCADE); \
    CREATE TABLE items (customer INT, line INT, CONSTRAINT part FOREIGN KEY (customer, line) REFERENCES orders (customer, line)); \
    CREATE TABLE notes (id INT PRIMARY KEY, customer INT, CONSTRAINT about FOREIGN KEY (customer) REFERENCES customers (id)); \
    CREATE TABLE sessions (id INT AUTO_INCREMENT PRIMARY KEY); \
    CREATE TABLE visits (session INT, CONSTRAINT during FOREIGN KEY (session) REFERENCES sessions (id)); \
    INSERT INTO customers (mail, boss) VALUES ('a', NULL), ('b', 1), ('c', 1), ('d', NULL), ('e', NULL), ('f', NULL), ('gone', NULL); \
    DELETE FROM customers WHERE id = 7; INSERT INTO orders (customer) VALUES (1), (2), (3); INSERT INTO items VALUES (2, 0); \
    SET foreign_key_checks = 0; INSERT INTO notes VALUES (1, 404); \
    CREATE VIEW buyers AS SELECT customer FROM orders; \
    CREATE TRIGGER stamped BEFORE INSERT ON notes FOR EACH ROW SET @x = 'one\rDROP TABLE shop.items --\n\\\\q'; \
    CREATE PROCEDURE tidy(days INT) DELETE FROM visits; \
    CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM visits";

/// Each is accepted by both servers, or refused by both.
const WRITES: [&str; 13] = [
    "INSERT INTO customers (mail) VALUES ('new')",
    "INSERT INTO orders (customer) VALUES (8)",
    "UPDATE customers SET n = 4 WHERE id = 4",
    "UPDATE customers SET n = n WHERE id = 5",
    "UPDATE customers SET n = 4, changed = changed WHERE id = 6",
    "UPDATE customers SET n = 5, changed = '2002-01-01', seen = NULL WHERE id = 8",
    "INSERT INTO customers (id, mail) VALUES (20, 'a')",
    "INSERT INTO orders (id, customer) VALUES (20, 404)",
    "INSERT INTO notes VALUES (2, 405)",
    "DELETE FROM customers WHERE id = 2",
    "DELETE FROM customers WHERE id = 1",
    "UPDATE customers SET id = 30 WHERE id = 3",
    "INSERT INTO items VALUES (30, 1)",
];
const RESULTS: [&str; 3] = [
    "SELECT id, mail, n, boss FROM customers ORDER BY id",
    "SELECT id, CASE WHEN changed > '2020-01-01' THEN 'now' WHEN changed > '2001-06-01' THEN 'set' END, \
     CASE WHEN seen > '2020-01-01' THEN 'now' END FROM customers WHERE id > 3 ORDER BY id",
    "SELECT id, customer, line FROM orders ORDER BY id",
];

fn has_all(text: &str, parts: &[&str]) -> Result<()> {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    ensure!(missing.is_empty(), "no {missing:?} in {text}");
    Ok(())
}

/// Writes until `work` ends.
async fn during<T>(
    server: &Server,
    writes: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let write = async {
        let mut conn = server.root().await?;
        loop {
            conn.query_drop(writes).await?;
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        done = Box::pin(work) => done,
        failed = Box::pin(write) => failed,
    }
}

async fn the_move_is_finished(kind: Kind) -> Result<()> {
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run(SHOP).await?;
    // Only MySQL 5.7 keeps the least privileges.
    if kind != Kind::Mysql57 {
        server.run("GRANT SHOW VIEW, TRIGGER, EVENT ON shop.* TO reader").await?;
    }
    let line = format!(
        "mirror mysql://reader@127.0.0.1:{}/shop postgres://plimsoll@{}/app --exclude shop.sessions",
        server.port, postgres.address
    );
    let mut mirror = Job::new(&line)?;
    mirror.says("applying").await?;
    let (state, command) = (mirror.state()?, mirror.arguments.clone());
    let config = state.join("plimsoll.toml").display().to_string();
    for subcommand in ["status", "verify"] {
        mirror.says(&format!("`plimsoll {subcommand} --config {config}`")).await?;
        plimsoll(&[subcommand, "--config", &config]).await?;
    }

    // Beside the running mirror.
    let finish =
        |more| Job::new(&format!("{line} --state-dir {} --finish {more}", state.display()));
    finish("--type datetime=text")?.fails_with("Pass the same options").await?;
    let owner = postgres.connect(Role::Owner).await?;
    if kind == Kind::Mariadb {
        let refusal = async {
            has(&postgres, "SELECT count(*) > 0 FROM shop.visits", &["t"]).await?;
            finish("--quiet 5 --wait 0")?.fails_with("still takes writes").await
        };
        during(&server, "INSERT INTO shop.visits VALUES (NULL)", refusal).await?;
        rows(&owner, "UPDATE shop.customers SET n = 0 WHERE id = 5").await?;
        finish("--quiet 1")?.fails_with("not proven equal").await?;
        plimsoll(&[
            "member",
            "rebuild",
            "target",
            "--table",
            "shop.customers",
            "--yes",
            "--config",
            &config,
        ])
        .await?;
    }
    mirror.stop(Signal::Kill).await?;
    if kind == Kind::Mariadb {
        is_killed_in_its_transaction(&mut mirror, &command, &postgres).await?;
        server.run("INSERT INTO shop.notes VALUES (3, 4)").await?;
    }

    // Other databases and excluded tables may go on.
    mirror.restart_with(&command, "--finish --quiet 1")?;
    let others = "BEGIN; INSERT INTO other.busy VALUES (1); SAVEPOINT s; INSERT INTO shop.sessions VALUES (NULL); COMMIT";
    let said = during(&server, others, mirror.finishes()).await?;
    let left = fs::read_to_string(mirror.path("app-remaining.sql"))?;
    lists_what_is_left(kind, &said, &left)?;
    server.only_read()?;
    let app = postgres.connect(Role::Owner).await?;
    has_the_keys(&server, &app).await?;
    behaves_alike(&server, &app).await?;
    // The file is SQL, and its only statement validates the key.
    rows(&app, &format!("DELETE FROM notes WHERE customer = 404; {left}")).await?;
    expect(
        &app,
        "SELECT count(*) FROM pg_constraint WHERE NOT convalidated; SELECT count(*) FROM items",
        &["0", "1"],
    )
    .await?;

    is_only_repeated(&mut mirror, &command, server, &postgres).await
}

/// Also without the source, and an edited file is kept.
async fn is_only_repeated(
    mirror: &mut Job,
    command: &[String],
    server: Server,
    postgres: &Standalone,
) -> Result<()> {
    let file = mirror.path("app-remaining.sql");
    let left = fs::read_to_string(&file)?;
    mirror.arguments = command.to_vec();
    mirror.start()?;
    mirror.fails_with("the move is finished").await?;
    drop(server);
    fs::write(&file, "edited")?;
    mirror.restart_with(command, "--finish")?;
    has_all(&mirror.finishes().await?, &["was already detached", "app-remaining.2.sql"])?;
    ensure!(fs::read_to_string(file)? == "edited");
    ensure!(fs::read_to_string(mirror.path("app-remaining.2.sql"))? == left);
    has(postgres, "SELECT has_table_privilege('plimsoll.detached', 'SELECT')", &["f"]).await
}

/// A reader's lock holds it up after it has changed other tables.
async fn is_killed_in_its_transaction(
    mirror: &mut Job,
    command: &[String],
    postgres: &Standalone,
) -> Result<()> {
    let (reader, admin) =
        (postgres.connect(Role::Reader).await?, postgres.connect(Role::Superuser).await?);
    rows(&reader, "BEGIN; SELECT FROM shop.orders").await?;
    mirror.restart_with(command, "--finish --quiet 1")?;
    let waits =
        "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'shop.orders'::regclass";
    let blocked = wait::until("it waits", SOON, async || expect(&admin, waits, &["1"]).await);
    blocked.await.with_context(|| mirror.said())?;
    mirror.stop(Signal::Kill).await?;
    rows(&reader, "COMMIT").await?;
    expect(&admin, "SELECT count(*) FROM pg_sequences", &["0"]).await
}

fn lists_what_is_left(kind: Kind, said: &str, left: &str) -> Result<()> {
    has_all(
        said,
        &[
            "EQUAL",
            "is detached",
            "foreign keys: 4",
            "shop.notes.about (",
            "its parent shop.sessions is not copied",
        ],
    )?;
    has_all(
        left,
        &[
            "shop.buyers",
            "`tidy`(days INT)",
            "CONSTRAINT `during` FOREIGN KEY",
            "IN (E'new', E'it''s paid')",
        ],
    )?;
    ensure!(!left.contains("other."), "{left}");
    if kind == Kind::Mysql57 {
        let warnings = [
            "triggers (it lacks TRIGGER), events (it lacks EVENT)",
            "cannot read the definitions of some views",
        ];
        return has_all(said, &warnings).and(has_all(left, &warnings));
    }
    ensure!(!said.contains("warning:"), "{said}");
    has_all(left, &["VIEW `shop`.`buyers` AS select", "SET @x = 'one", "EVERY 1 DAY"])
}

async fn has_the_keys(server: &Server, app: &Client) -> Result<()> {
    let keys = |schema: &str| {
        format!(
            "SELECT constraint_name, REPLACE(update_rule, 'RESTRICT', 'NO ACTION'), REPLACE(delete_rule, 'RESTRICT', 'NO ACTION') \
             FROM information_schema.{schema} WHERE constraint_schema = 'shop' AND constraint_name <> 'during' ORDER BY 1"
        )
    };
    let (own, theirs) = (
        rows(app, &keys("referential_constraints")).await?,
        server.rows(&keys("REFERENTIAL_CONSTRAINTS")).await?,
    );
    ensure!(own == theirs && own.len() == 4, "{own:?}, and at the source {theirs:?}");
    let rest = "SELECT conname FROM pg_constraint WHERE NOT convalidated OR condeferrable; \
                SELECT indexname FROM pg_indexes WHERE indexname IN ('one_mail', 'by_n') ORDER BY 1";
    expect(app, rest, &["about", "by_n", "one_mail"]).await
}

/// Neither session names the schema.
async fn behaves_alike(server: &Server, app: &Client) -> Result<()> {
    let mut differences = Vec::new();
    for write in WRITES {
        let (theirs, own) =
            (server.run(&format!("USE shop; {write}")).await, rows(app, write).await);
        if theirs.is_ok() != own.is_ok() {
            differences.push(format!("{write}: {own:?}, and at the source {theirs:?}"));
        }
    }
    for query in RESULTS {
        let (theirs, own) =
            (server.rows(&query.replace("FROM ", "FROM shop.")).await?, rows(app, query).await?);
        if theirs != own {
            differences.push(format!("{query}: {own:?}, and at the source {theirs:?}"));
        }
    }
    ensure!(differences.is_empty(), "{differences:#?}");
    Ok(())
}

/// The second zone has daylight saving time, and only the source's host knows its name.
async fn new_rows_get_the_sources_defaults(_: crate::support::Flavor) -> Result<()> {
    let (mut server, postgres) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(&[]))?;
    for (database, zone) in [("fixed", "-03:30"), ("summer", "SYSTEM")] {
        if zone == "SYSTEM" {
            server.environment.push(("TZ", "AEST-10AEDT,M10.1.0,M4.1.0/3"));
            server.restart().await?;
        }
        server.run(&format!(
            "SET GLOBAL time_zone = '{zone}'; CREATE DATABASE {database} CHARSET utf8mb4; CREATE TABLE {database}.t (id INT PRIMARY KEY, \
             n INT, state ENUM('new', 'done') NOT NULL, icon VARCHAR(9) DEFAULT '👍', made DATETIME DEFAULT CURRENT_TIMESTAMP, \
             zoned DATETIME(1) DEFAULT CURRENT_TIMESTAMP(1), changed DATETIME NULL ON UPDATE CURRENT_TIMESTAMP, \
             stamp TIMESTAMP NULL DEFAULT CURRENT_TIMESTAMP)"
        )).await?;
        let line = format!(
            "mirror mysql://reader@127.0.0.1:{}/{database} postgres://plimsoll@{}/app --schema-prefix {database}_ \
             --type {database}.t.zoned=timestamptz --finish --quiet 1",
            server.port, postgres.address
        );
        let said = Job::new(&line)?.finishes().await?;
        has_all(&said, &[&format!("{database}.t.icon (")])?;
        let (app, now) = (postgres.connect(Role::Owner).await?, "SELECT CONCAT(NOW(6))");
        let table = format!("{database}_{database}.t");
        // In the second half of a second, rounding gives the next one.
        rows(&app, "SET TimeZone = 'Asia/Tokyo'; SELECT pg_sleep(1.55 - extract(epoch FROM clock_timestamp()) % 1)").await?;
        let before = server.rows(now).await?.concat();
        rows(&app, &format!("INSERT INTO {table} (id) VALUES (1); UPDATE {table} SET n = 1"))
            .await?;
        let after = server.rows(now).await?.concat();
        let between = format!("BETWEEN date_trunc('second', timestamp '{before}') AND '{after}'");
        let checks = format!(
            "SELECT state, made {between}, zoned AT TIME ZONE 'UTC' {between}, changed {between}, \
             stamp BETWEEN now() - interval '1 minute' AND now() FROM {table}"
        );
        expect(&app, &checks, &["new|t|t|t|t"]).await?;
    }
    Ok(())
}
