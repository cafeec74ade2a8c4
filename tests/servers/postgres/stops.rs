//! What stops the replica, how it says so, and how it goes on.
//!
//! Ten failures that users of other tools report, and their cases:
//!
//! 1. Zero dates lose rows: "Zero dates" in values.txt, and [`impossible_date`].
//! 2. NUL is stripped from text: [`nul_in_text`].
//! 3. Unsigned values overflow: "Integers, signed and unsigned" in values.txt.
//! 4. DDL is missed: ddl.txt.
//! 5. Cascades are lost: cascades.txt.
//! 6. gh-ost goes unseen: "gh-ost" in ddl.txt.
//! 7. Hours of lag: [`backlog_while_postgres_is_down`]. The benchmark measures the speed.
//! 8. Dead but "running", with rows missing: [`backlog_while_postgres_is_down`], [`local_write`], and random.rs.
//! 9. The copy blocks writers: [`copy_beside_writers`]. The benchmark measures its memory.
//! 10. MySQL 8's login fails: [`caching_sha2_login`].

use mysql_async::prelude::Queryable;

use super::{pause, script};
use crate::support::postgres::{Replica, Role, expect, rows};
use crate::support::{
    Flavor, Playground, Result, Signal, bail, ensure, http, on_both_flavors, operator, sql, wait,
};

on_both_flavors! { #[long] the_replica_stops_visibly_and_goes_on }

/// Well-formed, with the cluster's checksum 01020304.
const FOREIGN_TOKEN: &str = "aAQIDBAAAAAEAAAAAAAAAAefmJmg";

async fn the_replica_stops_visibly_and_goes_on(flavor: Flavor) -> Result<()> {
    let arguments = ["--postgres-agent-option", "exclude = ['s.taken', 's.large']"];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    sql::run(&play.source()?, &["CREATE DATABASE s", "CREATE TABLE s.t (id INT PRIMARY KEY)"])
        .await?;
    play.pg1().caught_up().await?;
    let mut failures = Vec::new();
    macro_rules! cases {
        ($($case:ident),+) => {$(
            script::note(&mut failures, stringify!($case), Box::pin($case(&play)).await);
            let going = Box::pin(play.pg1().caught_up()).await;
            ensure!(going.is_ok(), "stopped after {}: {going:?}\n{}", stringify!($case), failures.join("\n"));
        )+};
    }
    if flavor == Flavor::Mysql {
        cases!(caching_sha2_login);
    }
    cases!(wait_for, backlog_while_postgres_is_down, nul_in_text, impossible_date);
    cases!(keys_that_are_equal_in_unicode, a_stop_ends_with_its_table);
    cases!(existing_table, local_write, copy_beside_writers);
    script::finish(play, &failures).await
}

/// Waits for an alarm with this code, whose text must have all these words.
async fn alarm(pg: Replica<'_>, code: &str, words: &[&str]) -> Result<()> {
    let alarm = pg.alarm(code).await?;
    let text = alarm["text"].as_str().unwrap_or_default();
    ensure!(words.iter().all(|word| text.contains(word)), "not all of {words:?} in {alarm}");
    Ok(())
}

/// The rows of `query` once the replica has caught up.
async fn ends_with(pg: Replica<'_>, query: &str, expected: &[&str]) -> Result<()> {
    pg.caught_up().await?;
    expect(&pg.connect(Role::Reader).await?, query, expected).await
}

async fn others_follow(play: &Playground, stopped: &str) -> Result<()> {
    sql::run(&play.source()?, &["DELETE FROM s.t", "INSERT INTO s.t VALUES (1)"]).await?;
    pause::honored_only_for(play, "s.t", stopped).await?;
    sql::run(&play.source()?, &["DELETE FROM s.t"]).await?;
    pause::honored_only_for(play, "s.t", stopped).await?;
    expect(&play.pg1().connect(Role::Reader).await?, "TABLE s.t", &[]).await
}

/// The replica has caught up, and no account could have used an older method.
async fn caching_sha2_login(play: &Playground) -> Result<()> {
    let query =
        "SELECT DISTINCT plugin FROM mysql.user WHERE account_locked = 'N' AND user <> 'root'";
    let plugins: Vec<String> = sql::rows(&play.source()?, query).await?;
    ensure!(plugins == ["caching_sha2_password"], "{plugins:?}");
    Ok(())
}

async fn wait_for(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let reader = pg.connect(Role::Reader).await?;
    let mut token = String::new();
    for id in 1..=20 {
        sql::run(&source, &[&format!("INSERT INTO s.t VALUES ({id})")]).await?;
        token = http::token(&source.agent.http).await?;
        reader.execute("CALL plimsoll.wait_for($1, '60 s')", &[&token]).await?;
        expect(&reader, "SELECT max(id) FROM s.t", &[&id.to_string()]).await?;
    }
    let call = |token: &str| format!("CALL plimsoll.wait_for('{token}')");
    let other = if token.as_bytes()[15] == b'A' { 'B' } else { 'A' };
    let damaged = format!("{}{other}{}", &token[..15], &token[16..]);
    for (statement, words) in [
        (call(""), "malformed"),
        (call(&token[..14]), "malformed"),
        (call(&damaged), "malformed"),
        ("CALL plimsoll.wait_for(NULL)".to_owned(), "malformed"),
        (call(FOREIGN_TOKEN), "another cluster"),
        (format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {}", call(&token)), "REPEATABLE READ"),
        (format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}", call(&token)), "SERIALIZABLE"),
    ] {
        let outcome = pg.connect(Role::Reader).await?.batch_execute(&statement).await;
        let Err(error) = outcome else { bail!("{statement} succeeded") };
        let has_words = error.as_db_error().is_some_and(|error| error.message().contains(words));
        ensure!(has_words, "{statement}: {error:?}");
    }
    // It times out while a lock keeps the replica behind.
    let admin = pg.connect(Role::Superuser).await?;
    rows(&admin, "BEGIN; LOCK TABLE s.t").await?;
    sql::run(&source, &["DELETE FROM s.t"]).await?;
    pause::no_token_is_honored(play).await?;
    rows(&admin, "COMMIT").await?;
    ends_with(pg, "SELECT * FROM s.t", &[]).await
}

async fn backlog_while_postgres_is_down(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let mut conn = sql::connect(&source).await?;
    conn.query_drop("CREATE TABLE s.backlog (id INT PRIMARY KEY)").await?;
    pg.caught_up().await?;
    let copied = script::tables_copied(pg).await?;
    play.signal("pg1", Signal::Kill).await?;
    for id in 1..=500 {
        conn.query_drop(format!("INSERT INTO s.backlog VALUES ({id})")).await?;
    }
    conn.disconnect().await?;
    pg.alarm("PLM560").await?;
    operator::alarm(play, "PLM560", "").await?;
    pause::agent_honors_no_token(play).await?;
    play.restart("pg1").await?;
    ends_with(pg, "SELECT count(*), sum(id) FROM s.backlog", &["500|125250"]).await?;
    ensure!(script::tables_copied(pg).await? == copied, "tables were copied again");
    Ok(())
}

async fn nul_in_text(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let table = "CREATE TABLE s.notes (id INT PRIMARY KEY, body TEXT)";
    sql::run(&source, &[table, "INSERT INTO s.notes VALUES (1, 'ok')"]).await?;
    pg.caught_up().await?;
    sql::run(&source, &["INSERT INTO s.notes VALUES (2, 'too'), (4711, 'a\\0b')"]).await?;
    let setting = r#""s.notes.body" = "bytea""#;
    alarm(pg, "PLM561", &["s.notes", "4711", "NUL", "agent.postgres.types", setting]).await?;
    pause::no_token_is_honored(play).await?;
    ensure!(pg.rows("SELECT * FROM s.notes").await? == ["1|ok"], "half a transaction is visible");
    others_follow(play, "s.notes").await?;
    pg.configure(&format!("[agent.postgres.types]\n{setting}")).await?;
    let expected = [r"1|\x6f6b", r"2|\x746f6f", r"4711|\x610062"];
    ends_with(pg, "SELECT * FROM s.notes ORDER BY id", &expected).await?;
    ensure!(script::tables_copied(pg).await? == 1, "not exactly that table was copied");
    Ok(())
}

/// After [`nul_in_text`], which starts the section of the configuration.
async fn impossible_date(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let statements = [
        "SET sql_mode = ''",
        "CREATE TABLE s.people (id INT PRIMARY KEY, born DATE)",
        "INSERT INTO s.people VALUES (1, '0000-00-00'), (4712, '2020-00-15')",
    ];
    sql::run(&source, &statements).await?;
    let setting = r#""s.people.born" = "text""#;
    alarm(pg, "PLM561", &["s.people", "4712", "2020-00-15", setting]).await?;
    pause::no_token_is_honored(play).await?;
    pg.configure(setting).await?;
    pg.caught_up().await?;
    sql::run(&source, &["SET sql_mode = ''", "INSERT INTO s.people VALUES (2, '2021-02-00')"])
        .await?;
    let expected = ["1|0000-00-00", "2|2021-02-00", "4712|2020-00-15"];
    ends_with(pg, "SELECT * FROM s.people ORDER BY id", &expected).await
}

/// After [`nul_in_text`] too.
async fn keys_that_are_equal_in_unicode(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let table = "CREATE TABLE s.signs (a VARCHAR(4) CHARSET cp932 COLLATE cp932_bin PRIMARY KEY)";
    sql::run(&source, &[table, "INSERT INTO s.signs VALUES (x'81E0'), (x'8790')"]).await?;
    alarm(pg, "PLM561", &["s.signs", "equal in PostgreSQL", "bytea"]).await?;
    pg.configure(r#""s.signs.a" = "bytea""#).await?;
    ends_with(pg, "SELECT * FROM s.signs ORDER BY a", &[r"\x81e0", r"\x8790"]).await
}

async fn a_stop_ends_with_its_table(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    for column in ["earlier", "later"] {
        let table = format!("CREATE TABLE s.reused (id INT PRIMARY KEY, {column} TEXT)");
        sql::run(&source, &[&table, "INSERT INTO s.reused VALUES (1, 'a\\0')"]).await?;
        alarm(pg, "PLM561", &[column]).await?;
        // Its copy fails meanwhile, and the pause before the next one grows.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        sql::run(&source, &["DROP TABLE s.reused"]).await?;
        wait::until("the alarm ends", operator::SOON, async || {
            ensure!(pg.alarms().await?.is_empty(), "it is still there");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Neither a CREATE TABLE in the log nor a copy replaces a user's table.
async fn existing_table(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let owner = pg.connect(Role::Owner).await?;
    for name in ["fresh", "taken"] {
        rows(&owner, &format!("CREATE TABLE s.{name} AS SELECT 7 AS id")).await?;
        let create = format!("CREATE TABLE s.{name} (id INT PRIMARY KEY)");
        sql::run(&source, &[&create, &format!("INSERT INTO s.{name} VALUES (1)")]).await?;
        if name == "taken" {
            pg.reconfigure("'s.taken', ", "").await?;
        }
        alarm(pg, "PLM564", &[name]).await?;
        others_follow(play, &format!("s.{name}")).await?;
        pause::no_token_is_honored(play).await?;
        rows(&owner, &format!("ALTER TABLE s.{name} RENAME TO kept_{name}")).await?;
        ends_with(pg, &format!("SELECT * FROM s.{name}, s.kept_{name}"), &["1|7"]).await?;
    }
    Ok(())
}

async fn local_write(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let table = "CREATE TABLE s.edited (id INT PRIMARY KEY, n INT)";
    sql::run(&source, &[table, "INSERT INTO s.edited VALUES (1, 1), (2, 2)"]).await?;
    pg.caught_up().await?;
    rows(&pg.connect(Role::Owner).await?, "UPDATE s.edited SET id = 9 WHERE id = 1").await?;
    sql::run(&source, &["UPDATE s.edited SET n = n + 10"]).await?;
    alarm(pg, "PLM562", &["edited", "member rebuild pg1 --table s.edited"]).await?;
    others_follow(play, "s.edited").await?;
    pause::no_token_is_honored(play).await?;
    operator::subcommand(play, &["member", "rebuild", "pg1", "--yes"]).await?;
    ends_with(pg, "SELECT * FROM s.edited ORDER BY id", &["1|11", "2|12"]).await
}

async fn copy_beside_writers(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let table = "CREATE TABLE s.large (id INT PRIMARY KEY, pad TEXT)";
    let fill = "INSERT INTO s.large SELECT id, REPEAT('x', 20000) FROM s.backlog";
    sql::run(&source, &[table, fill]).await?;
    pg.caught_up().await?;
    pause::next_copy(pg).await?;
    pg.reconfigure("'s.large'", "").await?;
    pause::reached(pg).await?;
    // The copy cannot end before these have committed.
    let writes = [
        "SET lock_wait_timeout = 30, innodb_lock_wait_timeout = 30",
        "UPDATE s.large SET pad = 'y' WHERE id IN (1, 500)",
        "DELETE FROM s.large WHERE id = 2",
        "INSERT INTO s.large VALUES (501, 'z')",
    ];
    let written = sql::run(&source, &writes).await;
    let refused = pause::no_token_is_honored(play).await;
    pause::resume(pg).await?;
    written.and(refused)?;
    let query = "SELECT count(*), sum(id), sum(length(pad)) FROM s.large";
    ends_with(pg, query, &["500|125749|9940003"]).await
}
