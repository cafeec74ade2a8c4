//! Users' views in PostgreSQL when the columns under them get other types.

use crate::support::postgres::{Role, rows};
use crate::support::{Context, Flavor, Playground, Result, ensure, on_one_flavor, sql};

on_one_flavor!(mariadb, Mariadb, a_view_gives_what_its_query_gives_or_is_refused);

/// Old type, new type, and a value that only the new one holds.
const CHANGES: [(&str, &str, &str); 4] = [
    ("SMALLINT", "DECIMAL(8,2)", "19.99"),
    ("SMALLINT", "BIGINT", "5000000000"),
    ("SMALLINT", "INT", "70000"),
    ("INT", "DOUBLE", "0.5"),
];
const EXPRESSIONS: [&str; 3] = ["coalesce(x, 0)", "greatest(x, 0::bigint)", "x"];

async fn a_view_gives_what_its_query_gives_or_is_refused(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &[]).await?;
    sql::run(&play.source()?, &["CREATE DATABASE d"]).await?;
    Box::pin(no_old_cast_is_kept(&play)).await.context("casts")?;
    let swap = "CREATE TABLE new_@ LIKE @; ALTER TABLE new_@ MODIFY x TEXT; INSERT INTO new_@ SELECT * FROM @; \
                RENAME TABLE @ TO old_@, new_@ TO @";
    for change in ["ALTER TABLE @ MODIFY x TEXT", swap, &format!("{swap}; DROP TABLE old_@")] {
        Box::pin(a_union_follows_once_all_have_changed(&play, change))
            .await
            .context(change.to_owned())?;
    }
    play.end().await
}

/// The oracle is the view's own text, run again.
async fn no_old_cast_is_kept(play: &Playground) -> Result<()> {
    let (source, pg, mut refused) = (play.source()?, play.pg1(), 0);
    let owner = pg.connect(Role::Owner).await?;
    for (old, new, value) in CHANGES {
        for expression in EXPRESSIONS {
            let create = format!("CREATE OR REPLACE TABLE d.t (x {old}) SELECT 1 AS x");
            sql::run(&source, &[&create]).await?;
            pg.caught_up().await?;
            let query = format!("SELECT ({expression})::text AS v FROM d.t");
            owner.batch_execute(&format!("CREATE VIEW d.v AS {query}")).await?;
            let change = format!("ALTER TABLE d.t MODIFY x {new}");
            sql::run(&source, &[&change, &format!("UPDATE d.t SET x = {value}")]).await?;
            tokio::select! {
                caught_up = pg.caught_up() => {
                    caught_up?;
                    let (shown, right) = (rows(&owner, "TABLE d.v").await?, rows(&owner, &query).await?);
                    ensure!(shown == right, "{expression}, {old} to {new}: {shown:?}, not {right:?}");
                }
                alarm = pg.alarm("would cast a column back") => refused += alarm.map(|_| 1)?,
            }
            owner.batch_execute("DROP VIEW d.v").await?;
            pg.caught_up().await?;
        }
    }
    ensure!((1..=6).contains(&refused), "{refused} views were refused");
    Ok(())
}

/// `change` gives the table `@` a new type.
async fn a_union_follows_once_all_have_changed(play: &Playground, change: &str) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let run = async |script: &str, table| {
        sql::run(&source, &["USE d", &script.replace('@', table)]).await
    };
    let owner = pg.connect(Role::Owner).await?;
    for table in ["a", "b"] {
        run("DROP TABLE IF EXISTS @, old_@; CREATE TABLE @ (id INT PRIMARY KEY, x INT); INSERT INTO @ VALUES (1, 1)", table).await?;
    }
    pg.caught_up().await?;
    owner.batch_execute("CREATE VIEW d.every AS TABLE d.a UNION ALL TABLE d.b").await?;
    let change = format!("{change}; INSERT INTO @ VALUES (2, 'two')");
    run(&change, "a").await?;
    pg.alarm("view d.every does not fit").await?;
    ensure!(rows(&owner, "SELECT x FROM d.every").await? == ["1", "1"]);
    run(&change, "b").await?;
    pg.caught_up().await?;
    let found = rows(&owner, "SELECT x FROM d.every ORDER BY x").await?;
    ensure!(found == ["1", "1", "two", "two"], "{found:?}");
    crate::support::operator::subcommand(play, &["verify"]).await?;
    Ok(owner.batch_execute("DROP VIEW d.every").await?)
}
