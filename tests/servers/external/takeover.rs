//! `mirror --from`, after the loss of the state directory.

use std::fs;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_one_flavor};

on_one_flavor!(mariadb, Mariadb, a_copy_goes_on_only_where_it_ends);

/// Without a key, so that a repeated change would show.
const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (n INT, flag BOOL, note TEXT); \
                    INSERT INTO shop.t VALUES (1, 1, 'a')";

async fn insert(server: &Server, n: u32) -> Result<String> {
    server.run(&format!("INSERT INTO shop.t (n, flag) VALUES ({n}, 0)")).await?;
    Ok(server.rows("SELECT @@gtid_binlog_pos").await?.concat())
}

async fn a_copy_goes_on_only_where_it_ends(_: Flavor) -> Result<()> {
    let (server, postgres) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let mut mirror = Job::mirror(server.port, &postgres)?;
    let command = mirror.arguments.clone();
    mirror.says("applying").await?;
    mirror.stop(Signal::Kill).await?;
    mirror.restart_with(&command, "--type shop.t.note=bytea")?;
    has(&postgres, "SELECT note::text FROM shop.t", &[r"\x61"]).await?;
    let (earlier, exact) = (insert(&server, 2).await?, insert(&server, 3).await?);
    let all = "SELECT n::text FROM shop.t ORDER BY n";
    has(&postgres, all, &["1", "2", "3"]).await?;
    mirror.stop(Signal::Kill).await?;
    fs::remove_dir_all(mirror.state()?)?;
    let (client, file) =
        (postgres.connect(Role::Superuser).await?, "SELECT pg_relation_filenode('shop.t')");
    let copied = rows(&client, file).await?;
    let later = insert(&server, 4).await?;
    server
        .run("FLUSH LOGS; ALTER TABLE shop.t ADD more INT FIRST; DELETE FROM shop.t WHERE n = 2")
        .await?;

    for (options, words) in [
        (format!("--from {earlier}"), "could repeat changes"),
        (format!("--from {later}"), "could skip changes"),
        (
            format!("--from {exact} --schema-prefix other_ --state-dir other"),
            "has no copy to go on with",
        ),
        ("--until now".to_owned(), "state directory is lost, pass --from "),
    ] {
        mirror.restart_with(&command, &options)?;
        mirror.fails_with(words).await?;
    }
    let printed = mirror.said();
    let printed = printed.split("pass --from ").nth(1).and_then(|it| it.split_whitespace().next());
    let printed = printed.context("no position")?;
    mirror.restart_with(&command, &format!("--from {printed} --until now"))?;
    mirror.succeeds().await?;
    ensure!(rows(&client, all).await? == ["1", "3", "4"], "{}", mirror.said());
    // The same command resumes.
    let exact = insert(&server, 5).await?;
    mirror.start()?;
    mirror.succeeds().await?;
    mirror.restart_with(&command, &format!("--from {later}"))?;
    mirror.fails_with("Omit --from").await?;

    fs::remove_dir_all(mirror.state()?)?;
    insert(&server, 6).await?;
    let change = "UPDATE plimsoll.checkpoint SET source = jsonb_set(source, '{last,commit_micros}', \
                  to_jsonb(-(source #>> '{last,commit_micros}')::bigint))";
    rows(&client, change).await?;
    mirror.restart_with(&command, &format!("--from {exact} --until now"))?;
    mirror.fails_with("has another transaction").await?;
    rows(&client, change).await?;
    mirror.start()?;
    mirror.succeeds().await?;
    ensure!(rows(&client, all).await? == ["1", "3", "4", "5", "6"], "{}", mirror.said());
    ensure!(rows(&client, file).await? == copied, "the table was copied again");
    server.only_read()
}
