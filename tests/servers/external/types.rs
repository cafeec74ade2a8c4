//! The types that `mirror` chooses and remembers, and its advice for a table that has stopped.

use tokio::process::Command;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_both_flavors};

on_both_flavors!(#[long_on_mysql] a_django_schema_gets_djangos_types; mariadb: advice_can_be_followed_as_printed);

fn types_of(table: &str) -> String {
    format!(
        "SELECT string_agg(format_type(atttypid, atttypmod), ', ' ORDER BY attnum) FROM pg_attribute \
         WHERE attrelid = to_regclass('shop.{table}') AND attnum > 0 AND NOT attisdropped"
    )
}

/// The text between `before` and `after`, where the job has last said it.
fn printed(job: &Job, before: &str, after: &str) -> Result<String> {
    let said = job.said();
    let found = said.rsplit_once(before).and_then(|(_, rest)| rest.split_once(after));
    Ok(found.with_context(|| format!("no {before:?} in {said}"))?.0.to_owned())
}

/// The arguments that a shell makes of `line`.
async fn words(line: &str) -> Result<Vec<String>> {
    let done = Command::new("sh").args(["-c", &format!("printf '%s\\n' {line}")]).output().await?;
    Ok(String::from_utf8(done.stdout)?.lines().map(str::to_owned).collect())
}

async fn advice_can_be_followed_as_printed(_: Flavor) -> Result<()> {
    let (server, postgres) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(&[]))?;
    server
        .run(
            "CREATE DATABASE shop; USE shop; CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); \
             CREATE TABLE t (id INT PRIMARY KEY, `it's ön` BOOL, level TINYINT(1), b BIT(1), hash CHAR(32), at DATETIME); \
             INSERT INTO notes VALUES (1, CONCAT('a', CHAR(0))); INSERT INTO t VALUES (1, 1, 7, 1, MD5(1), NULL)",
        )
        .await?;
    let mut mirror = Job::mirror(server.port, &postgres)?;
    let command = mirror.arguments.clone();
    mirror.says("PLM561").await?;
    let usual = "integer, boolean, smallint, boolean, text, timestamp without time zone";
    has(&postgres, &types_of("t"), &[usual]).await?;
    let follow = async |mirror: &mut Job, options: String| {
        mirror.stop(Signal::Interrupt).await?;
        mirror.arguments = [command.clone(), words(&options).await?].concat();
        mirror.start()?;
        mirror.says("applying").await
    };
    // A run that is to end does not wait for a person.
    mirror.stop(Signal::Interrupt).await?;
    mirror.restart_with(&command, "--until now")?;
    mirror.fails_with("PLM561").await?;
    mirror.arguments.clone_from(&command);
    mirror.start()?;
    mirror.says("PLM561").await?;
    let advice = printed(&mirror, "source, or restart mirror with ", ", or")?;
    follow(&mut mirror, advice).await?;
    has(&postgres, "SELECT body FROM shop.notes", &["a\u{fffd}"]).await?;

    server.run("UPDATE shop.t SET `it's ön` = 2").await?;
    // This run may have shown the last error again.
    mirror.says("cannot hold the number 2").await?;
    let advice = printed(&mirror, "restart mirror with ", " (PLM561)")?;
    follow(&mut mirror, advice).await?;

    // Both are remembered, and `default` removes one of the chosen types.
    follow(&mut mirror, "--type 'bit(1)=default'".to_owned()).await?;
    server.run("INSERT INTO shop.notes VALUES (2, CHAR(0))").await?;
    let both = "SELECT \"it's ön\", level, b, (SELECT count(*) FROM shop.notes) FROM shop.t";
    has(&postgres, both, &["2|7|1|2"]).await.with_context(|| mirror.said())?;

    rows(&postgres.connect(Role::Owner).await?, "DELETE FROM shop.notes WHERE id = 1").await?;
    server.run("UPDATE shop.notes SET body = 'b'").await?;
    mirror.says("PLM562").await?;
    let rebuild = words(&printed(&mirror, "`plimsoll ", "`")?).await?;
    let done = Command::new(PLIMSOLL).args(&rebuild).arg("--yes").output().await?;
    ensure!(done.status.success(), "{rebuild:?}: {done:?}");
    has(&postgres, "SELECT body FROM shop.notes", &["b", "b"]).await?;

    mirror.stop(Signal::Interrupt).await?;
    for (wrong, words) in [
        ("--type shop.t.Level=text", "matches no column"),
        ("--type shop.t=text", "DATABASE.TABLE.COLUMN=TYPE"),
        ("--type float=text", "is not a source type"),
        ("--type date=money", "expected one of"),
        ("--unfit-values skip", "`stop` or `replace`"),
    ] {
        mirror.restart_with(&command, wrong)?;
        mirror.fails_with(words).await?;
    }
    Ok(())
}

/// The mirror begins before the project's first migration.
async fn a_django_schema_gets_djangos_types(flavor: Flavor) -> Result<()> {
    let kind = if flavor == Flavor::Mariadb { Kind::Mariadb } else { Kind::Mysql };
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run("CREATE DATABASE shop").await?;
    let mut mirror = Job::mirror(server.port, &postgres)?;
    mirror.says("applying").await?;
    let row = |id: u8, ip: &str| {
        format!(
            "INSERT INTO shop.t VALUES (LEFT(SHA2({id}, 256), 32), 1, '{ip}', '2020-01-02 03:04:05.6', '23:00', '[{id}]', {id}, 5, NULL)"
        )
    };
    server
        .run(&format!(
            "USE shop; CREATE TABLE django_migrations (id BIGINT AUTO_INCREMENT PRIMARY KEY); \
             CREATE TABLE t (id CHAR(32) PRIMARY KEY, is_on BOOL, ip CHAR(39), at DATETIME(6), opens TIME(6), doc JSON, \
             size BIGINT UNSIGNED, took BIGINT, next_id CHAR(32), FOREIGN KEY (next_id) REFERENCES t (id)); {}",
            row(1, "10.0.0.1")
        ))
        .await?;
    has(&postgres, "SELECT size FROM shop.t", &["1"]).await?;
    mirror.stop(Signal::Interrupt).await?;
    mirror.start()?;
    let djangos = "uuid, boolean, inet, timestamp with time zone, time without time zone, jsonb, bigint, bigint, uuid";
    has(&postgres, &types_of("t"), &[djangos]).await.with_context(|| mirror.said())?;
    server.run(&format!("{}; {}", row(2, "::ffff:10.0.0.2"), row(3, "2001:db8::3"))).await?;
    let query = "SELECT ip, doc, size FROM shop.t ORDER BY size";
    let selected = server.rows(query).await?;
    has(&postgres, query, &Vec::from_iter(selected.iter().map(String::as_str))).await?;

    let (line, state) = (mirror.arguments.join(" "), mirror.state()?);
    let mut finish =
        Job::new(&format!("{line} --state-dir {} --finish --quiet 1", state.display()))?;
    let said = finish.finishes().await?;
    ensure!(said.contains("DurationField: shop.t.took\n"), "{said}");
    has(&postgres, "SELECT condeferred FROM pg_constraint WHERE contype = 'f'", &["t"]).await?;
    mirror.says("the move is finished").await
}
