//! After a switchover, no direct client commits at the former source, whatever its privileges.

use mysql_async::prelude::Queryable;

use crate::support::operator::{SOON, subcommand};
use crate::support::{Flavor, Playground, Result, compare, ensure, on_both_flavors, sql, wait};

on_both_flavors! { #[long_on_mysql] no_session_commits_at_a_former_source }

/// What a session has done before the switchover, and what it tries afterwards. `?` is its row.
const SESSIONS: [(&str, &str); 4] = [
    ("BEGIN; INSERT INTO d.t VALUES (?)", "COMMIT"),
    ("BEGIN; SELECT * FROM d.t", "INSERT INTO d.t VALUES (?); COMMIT"),
    ("XA START 'x?'; INSERT INTO d.t VALUES (?); XA END 'x?'", "XA COMMIT 'x?' ONE PHASE"),
    ("DO 1", "INSERT INTO d.t VALUES (?)"),
];

async fn no_session_commits_at_a_former_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let accounts = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "CREATE ROLE dba",
        "GRANT ALL ON *.* TO dba",
        "CREATE USER by_role IDENTIFIED BY 'pw', ordinary IDENTIFIED BY 'pw'",
        "GRANT dba TO by_role",
        "GRANT ALL ON d.* TO ordinary",
    ];
    sql::run(&play.source()?, &accounts).await?;
    for (mode, from, to) in [("on", "s1", "s2"), ("off", "s2", "s1")] {
        subcommand(&play, &["protect", mode]).await?;
        let old = play.server(from)?;
        let login = |user| sql::open(sql::options(&old.host, old.port, user, "pw"));
        let mut open = Vec::new();
        for (before, after) in SESSIONS {
            let mut by_role = login("by_role").await?;
            by_role.query_drop("SET ROLE dba").await?;
            for mut conn in [sql::connect(&old).await?, by_role, login("ordinary").await?] {
                let id = open.len().to_string();
                conn.query_drop(before.replace('?', &id)).await?;
                open.push((conn, after.replace('?', &id)));
            }
        }
        let mut reader = login("ordinary").await?;
        wait::until("the switchover", SOON, async || {
            subcommand(&play, &["switchover", "--to", to]).await
        })
        .await?;
        // The former source applies again, so its COMMITs wait for nobody.
        sql::run(&play.server(to)?, &[&format!("CREATE TABLE d.after_{from} (id INT)")]).await?;
        compare::caught_up(&play).await?;
        for (mut conn, after) in open {
            ensure!(
                conn.query_drop(&after).await.is_err(),
                "protection {mode}: {after} has succeeded"
            );
        }
        ensure!(
            reader.query_first("SELECT COUNT(*) FROM d.t").await? == Some(0),
            "a row was committed"
        );
    }
    play.end().await
}
