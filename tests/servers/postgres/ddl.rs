//! Schema changes: followed, copied again, or blocked by a user of PostgreSQL.

use super::{pause, script};
use crate::support::postgres::{Role, expect, rows};
use crate::support::{Flavor, Playground, Result, ensure, http, on_both_flavors, sql};

on_both_flavors! { #[long_on_mysql] schema_changes_are_followed }

async fn schema_changes_are_followed(flavor: Flavor) -> Result<()> {
    let arguments = ["--postgres-agent-option", "include = ['*.t', '*.u']"];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let cases = script::cases(include_str!("ddl.txt"), "d", &play.source()?, flavor).await?;
    let mut failures = Vec::new();
    script::follow(&play, &cases, &mut failures).await?;
    script::note(&mut failures, "another owner's view", Box::pin(foreign_view(&play)).await);
    script::note(&mut failures, "a user's column", Box::pin(added_column(&play)).await);
    script::note(&mut failures, "a reader's transaction", Box::pin(long_reader(&play)).await);
    script::note(&mut failures, "a postponed drop", Box::pin(postponed_drop(&play)).await);
    script::note(&mut failures, "a postponed rename", Box::pin(postponed_rename(&play)).await);
    script::note(&mut failures, "tokens during a copy", Box::pin(stale_table(&play)).await);
    script::finish(play, &failures).await
}

/// Creates `database.t` with the row (1, 1).
async fn table(play: &Playground, database: &str) -> Result<()> {
    let (create, enter) = (format!("CREATE DATABASE {database}"), format!("USE {database}"));
    let table = "CREATE TABLE t (id INT PRIMARY KEY, n INT)";
    sql::run(&play.source()?, &[&create, &enter, table, "INSERT INTO t VALUES (1, 1)"]).await?;
    play.pg1().caught_up().await
}

async fn foreign_view(play: &Playground) -> Result<()> {
    table(play, "v").await?;
    let (source, pg) = (play.source()?, play.pg1());
    let admin = pg.connect(Role::Superuser).await?;
    admin.batch_execute("CREATE VIEW public.theirs AS SELECT n FROM v.t").await?;
    sql::run(&source, &["ALTER TABLE v.t MODIFY n BIGINT", "UPDATE v.t SET n = 5000000000"])
        .await?;
    let alarm = pg.alarm("PLM563").await?;
    ensure!(alarm["text"].to_string().contains("theirs"), "{alarm}");
    pause::no_token_is_honored(play).await?;
    expect(&admin, "SELECT * FROM public.theirs", &["1"]).await?;
    sql::run(&source, &["CREATE TABLE v.u (id INT)"]).await?;
    pause::honored_only_for(play, "v.u", "v.t").await?;
    admin.batch_execute("DROP VIEW public.theirs").await?;
    pg.caught_up().await?;
    expect(&admin, "SELECT * FROM v.t", &["1|5000000000"]).await
}

async fn added_column(play: &Playground) -> Result<()> {
    table(play, "own").await?;
    let (source, pg) = (play.source()?, play.pg1());
    let admin = pg.connect(Role::Superuser).await?;
    admin.batch_execute("ALTER TABLE own.t ADD note text; UPDATE own.t SET note = 'mine'").await?;
    sql::run(&source, &["ALTER TABLE own.t MODIFY n VARCHAR(9), ADD m DOUBLE DEFAULT (SIN(id))"])
        .await?;
    let alarm = pg.alarm("PLM563").await?;
    ensure!(alarm["text"].to_string().contains("column note"), "{alarm}");
    expect(&admin, "SELECT note FROM own.t", &["mine"]).await?;
    admin.batch_execute("ALTER TABLE own.t DROP note").await?;
    pg.caught_up().await
}

async fn long_reader(play: &Playground) -> Result<()> {
    table(play, "l").await?;
    let (source, pg) = (play.source()?, play.pg1());
    let (reader, other) = (pg.connect(Role::Reader).await?, pg.connect(Role::Reader).await?);
    expect(&reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM l.t", &["1|1"]).await?;
    // Rows are applied beside it; only DDL waits.
    sql::run(&source, &["UPDATE l.t SET n = 2"]).await?;
    pg.caught_up().await?;
    sql::run(&source, &["ALTER TABLE l.t ADD m INT DEFAULT 3"]).await?;
    pg.alarm("PLM563").await?;
    pause::no_token_is_honored(play).await?;
    // Other readers do not queue up behind the waiting ALTER TABLE.
    expect(&other, "SET statement_timeout = '60s'; SELECT * FROM l.t", &["1|2"]).await?;
    expect(&reader, "SELECT * FROM l.t; COMMIT", &["1|1"]).await?;
    pg.caught_up().await?;
    expect(&reader, "SELECT * FROM l.t", &["1|2|3"]).await
}

async fn postponed_drop(play: &Playground) -> Result<()> {
    table(play, "gone").await?;
    let (source, pg) = (play.source()?, play.pg1());
    let admin = pg.connect(Role::Superuser).await?;
    admin.batch_execute("CREATE VIEW public.report AS SELECT n FROM gone.t").await?;
    sql::run(&source, &["DROP DATABASE gone", "INSERT INTO v.u VALUES (1)"]).await?;
    pg.alarm("public.report").await?;
    play.restart("pg1-agent").await?;
    pg.alarm("public.report").await?;
    pause::no_token_is_honored(play).await?;
    let token = http::token(&source.agent.http).await?;
    pg.rows(&format!("CALL plimsoll.wait_for_tables('{token}', '{{v.u}}', '60s')")).await?;
    expect(&admin, "SELECT * FROM v.u, public.report", &["1|1"]).await?;
    admin.batch_execute("DROP VIEW public.report").await?;
    pg.caught_up().await?;
    expect(&admin, "SELECT to_regclass('gone.t')", &["NULL"]).await?;

    // The operator drops it by hand, and a new table takes its name.
    table(play, "gone").await?;
    admin.batch_execute("CREATE VIEW public.report AS SELECT n FROM gone.t").await?;
    sql::run(&source, &["DROP TABLE gone.t"]).await?;
    pg.alarm("public.report").await?;
    admin.batch_execute("DROP TABLE gone.t CASCADE").await?;
    sql::run(&source, &["CREATE TABLE gone.t SELECT 2 AS n"]).await?;
    pg.caught_up().await?;
    expect(&admin, "TABLE gone.t", &["2"]).await
}

/// As an online schema change ends.
async fn postponed_rename(play: &Playground) -> Result<()> {
    table(play, "r").await?;
    let (source, pg) = (play.source()?, play.pg1());
    sql::run(&source, &["CREATE TABLE r.u (id INT PRIMARY KEY, n INT)"]).await?;
    pg.caught_up().await?;
    let copied = script::tables_copied(pg).await?;
    rows(&pg.connect(Role::Owner).await?, "CREATE VIEW r.own AS SELECT n FROM r.t").await?;
    let reader = pg.connect(Role::Reader).await?;
    expect(&reader, "BEGIN; SELECT * FROM r.t", &["1|1"]).await?;
    let statements = [
        "RENAME TABLE r.t TO r.old, r.u TO r.t",
        "INSERT INTO r.t VALUES (2, 2)",
        "DROP TABLE r.old",
        "INSERT INTO v.u VALUES (2)",
    ];
    sql::run(&source, &statements).await?;
    pause::honored_only_for(play, "v.u", "r.t").await?;
    pause::no_token_is_honored(play).await?;
    pg.alarm("not dropped or renamed yet").await?;
    expect(&reader, "SELECT count(*) FROM v.u; COMMIT", &["2"]).await?;
    pg.caught_up().await?;
    let query = "SELECT *, to_regclass('r.u'), to_regclass('r.old') FROM r.t, r.own";
    expect(&pg.connect(Role::Owner).await?, query, &["2|2|2|NULL|NULL"]).await?;
    ensure!(script::tables_copied(pg).await? == copied, "a table was copied");
    Ok(())
}

async fn stale_table(play: &Playground) -> Result<()> {
    table(play, "s").await?;
    let (source, pg) = (play.source()?, play.pg1());
    pause::next_copy(pg).await?;
    sql::run(&source, &["SET binlog_format = 'STATEMENT'", "UPDATE s.t SET n = n + 1"]).await?;
    pause::reached(pg).await?;
    let alarm = pg.alarm("PLM565").await?;
    ensure!(alarm["text"].to_string().contains("s.t"), "{alarm}");
    pause::no_token_is_honored(play).await?;
    let reader = pg.connect(Role::Reader).await?;
    expect(&reader, "SELECT * FROM s.t", &["1|1"]).await?;
    let copied = pg.status().await?["postgres"]["tables_copied"].as_u64();
    // Neither these nor the other table's changes start the copy again.
    let meanwhile = [
        "ALTER TABLE l.t DROP m",
        "UPDATE l.t SET n = 7",
        "INSERT INTO s.t VALUES (2, 2)",
        "UPDATE s.t SET n = n * 10",
    ];
    sql::run(&source, &meanwhile).await?;
    pause::honored_only_for(play, "l.t", "s.t").await?;
    expect(&reader, "SELECT * FROM l.t", &["1|7"]).await?;
    pause::resume(pg).await?;
    pg.caught_up().await?;
    ensure!(
        Some(script::tables_copied(pg).await? - 1) == copied,
        "not exactly that table was copied"
    );
    expect(&reader, "SELECT * FROM s.t ORDER BY id", &["1|20", "2|20"]).await
}
