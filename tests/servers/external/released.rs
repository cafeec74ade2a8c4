//! `tail --source` and `mirror` resume from the state directories of a release (tests/compatibility/README.md).

use std::fs;

use serde_json::json;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::compatibility::fixture::{FOURTH, unpack};
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor};

on_one_flavor!(mariadb, Mariadb, the_commands_of_f6488349_resume);

/// The default state directory is named after the source's address.
const SOURCE: &str = "mysql://reader@127.33.0.3:13306/shop";

async fn the_commands_of_f6488349_resume(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "bind-address=127.33.0.3\nport=13306");
    let (mut server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    let stored = unpack(FOURTH, "commands")?;
    let read = |name| fs::read_to_string(stored.path().join(name));
    server
        .run(&format!("SET sql_log_bin = 0; {}", read("source.sql")?.trim_end_matches([';', '\n'])))
        .await?;
    server.replace_binlog(&stored.path().join("binlog")).await?;
    // A new copy would lose this change.
    let target = read("target.sql")?
        + "UPDATE shop.t SET n = 7 WHERE id = 1; GRANT pg_read_all_data TO player";
    postgres.connect(Role::Superuser).await?.batch_execute(&target).await?;
    server.run("INSERT INTO shop.t VALUES ('new', 5, 5)").await?;

    let (state, to) = (stored.path().join("mirror"), &postgres.address);
    let mirror =
        format!("mirror {SOURCE} postgres://plimsoll@{to}/app --state-dir {}", state.display());
    let mirror = Job::new(&mirror)?;
    let tail = Job::in_home(&format!("tail --source {SOURCE} --snapshot"), stored)?;
    tail.prints(5).await?;
    let rows: Vec<_> = tail.changes()?.into_iter().map(|change| change["after"].clone()).collect();
    let expected = [
        json!({ "note": "after", "id": 4, "n": 3_000_000_000_u32 }),
        json!(null),
        json!({ "remark": "new", "id": 5, "n": 5 }),
    ];
    ensure!(rows == expected, "{rows:?}");
    let expected = ["1 7", "2 2", "3 3 before", "4 3000000000 after", "5 5 new"];
    let query = "SELECT concat_ws(' ', id, n, remark) FROM shop.t ORDER BY id";
    has(&postgres, query, &expected).await.with_context(|| mirror.said())
}
