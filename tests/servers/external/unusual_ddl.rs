//! DDL whose logged text does not say what the server has done.

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::postgres::Standalone;
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor, wait};

super::on_each_kind!(
    an_excluded_value_comes_under_no_other_name,
    a_copied_parent_cascades_as_at_the_source
);
on_one_flavor! { modes, Mariadb, unlogged_modes_change_no_value }

async fn an_excluded_value_comes_under_no_other_name(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    let columns = "(id INT PRIMARY KEY, card VARCHAR(30), n INT)";
    let tables = format!(
        "CREATE DATABASE shop; USE shop; CREATE TABLE o {columns}; CREATE TABLE marks (id INT); \
         CREATE TABLE p {columns} PARTITION BY HASH (id) PARTITIONS 1; INSERT INTO o VALUES (1, 'secret', 0)"
    );
    server.run(&tables).await?;
    let mut excluded = "shop.o.card".to_owned();
    let mut tail = Job::tail("reader", server.port, &format!("--exclude-columns {excluded}"))?;
    let command = tail.arguments[..3].to_vec();
    tail.says("following").await?;
    let cases = [
        ("CREATE TABLE bak AS SELECT * FROM o", "shop.bak.card"),
        ("ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE o; UPDATE p SET n = 1", "shop.p.card"),
        (
            "ALTER TABLE p ADD g VARCHAR(30) AS (card); UPDATE p SET n = 2; ALTER TABLE p DROP g",
            "shop.p.g",
        ),
    ];
    for (id, (statements, exposed)) in (11..).zip(cases) {
        server.run(&format!("USE shop; {statements}; INSERT INTO marks VALUES ({id})")).await?;
        tail.fails_with(&format!("as {exposed}.")).await.context(statements)?;
        excluded += &format!(",{exposed}");
        let more = format!("--exclude-columns {excluded} --change-filters --allow-missing");
        tail.restart_with(&command, &more)?;
        tail.prints(id).await.context(statements)?;
    }

    let rename = "USE shop; SET sql_log_bin = 0; ALTER TABLE p CHANGE card pan VARCHAR(30); SET sql_log_bin = 1; \
                  DO SLEEP(1.1); UPDATE p SET n = 3";
    server.run(rename).await?;
    // Only MariaDB tells that the row has the new definition.
    tail.fails_with(if kind == Kind::Mariadb { "as shop.p.pan." } else { "shop.p" }).await?;
    ensure!(!tail.lines()?.concat().contains("secret"), "{:?}", tail.lines()?);

    let mut tail = Job::tail("reader", server.port, "--exclude-columns shop.o.card")?;
    tail.says("following").await?;
    server.run("SET binlog_format = STATEMENT; INSERT INTO shop.o VALUES (2, 'secret', 0)").await?;
    tail.fails_with("--report-statements").await?;
    ensure!(!tail.said().contains("secret"), "{}", tail.said());
    Ok(())
}

/// The servers keep the children. MySQL 8 and later delete them again after a restart.
async fn a_copied_parent_cascades_as_at_the_source(kind: Kind) -> Result<()> {
    let as_before_9_6 = "loose_innodb_native_foreign_keys=ON";
    let (server, postgres) =
        tokio::try_join!(Server::start(kind, 1, as_before_9_6), Standalone::start(&[]))?;
    let key = "CONSTRAINT k FOREIGN KEY (p) REFERENCES $p (id) ON DELETE CASCADE";
    let tables = format!(
        "CREATE DATABASE shop; USE shop; CREATE TABLE p (id INT PRIMARY KEY, n INT); CREATE TABLE marks (id INT); \
         CREATE TABLE c (id INT PRIMARY KEY, p INT, {}); INSERT INTO p VALUES (1, 0), (2, 0); \
         INSERT INTO c VALUES (1, 1), (2, 2)",
        key.replace("$p", "p")
    );
    server.run(&tables).await?;
    let (mut tail, mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    mirror.says("applying").await?;
    let changes = "USE shop; ALTER TABLE p RENAME q, MODIFY n BIGINT; DELETE FROM q WHERE id = 1; \
                   INSERT INTO marks VALUES (7)";
    server.run(changes).await?;
    let children = "SELECT id, p FROM shop.c ORDER BY id";
    let kept = server.rows(children).await?;
    if kind == Kind::Mysql {
        ensure!(kept.len() == 2, "the server has cascaded");
        mirror.says("MySQL may not cascade").await?;
        let remedy = "--snapshot-tables shop.c --allow-missing";
        tail.fails_with(remedy).await?;
        tail.restart_with(&tail.arguments.clone(), remedy)?;
    }
    has(&postgres, "SELECT id FROM shop.marks", &["7"]).await.with_context(|| mirror.said())?;
    let expected: Vec<&str> = kept.iter().map(String::as_str).collect();
    has(&postgres, children, &expected).await.with_context(|| mirror.said())?;
    tail.prints(7).await?;
    // A reader's copy of the children.
    let copy = wait::until("the snapshot ends", SOON, async || {
        let lines = tail.changes()?;
        ensure!(kind != Kind::Mysql || lines.iter().any(|line| line["op"] == "snapshot_end"));
        let mut copy = vec!["1|1".to_owned(), "2|2".to_owned()];
        for line in lines.iter().filter(|line| line["table"]["name"] == "c") {
            match line["op"].as_str() {
                Some("cascade") => {
                    copy.retain(|row| !row.ends_with(&line["before"]["p"].to_string()))
                }
                Some("snapshot_table") => copy.clear(),
                _ => copy.push(format!("{}|{}", line["after"]["id"], line["after"]["p"])),
            }
        }
        Ok(copy)
    })
    .await?;
    ensure!(copy == kept, "{kept:?}: {:#?}", tail.changes()?);
    Ok(())
}

async fn unlogged_modes_change_no_value(_: Flavor) -> Result<()> {
    let (server, postgres) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(&[]))?;
    server
        .run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT 1 AS id")
        .await?;
    let (tail, mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    mirror.says("applying").await?;
    let statements = r"USE shop; SET old_mode = '';
        SET STATEMENT sql_mode = 'NO_BACKSLASH_ESCAPES' FOR ALTER TABLE t ADD z VARCHAR(9) DEFAULT 'a\nb';
        CREATE TABLE u (id INT PRIMARY KEY, z VARCHAR(3)) CHARSET utf8; INSERT INTO u VALUES (9, X'F09F918D')";
    server.run(statements).await?;
    tail.prints(9).await?;
    ensure!(tail.changes()?.iter().any(|it| it["after"]["z"] == "👍"), "{:#?}", tail.changes()?);
    let source = server.rows("SELECT CHAR_LENGTH(z) FROM shop.t").await?.concat();
    has(&postgres, "SELECT z FROM shop.u", &["👍"]).await.with_context(|| mirror.said())?;
    has(&postgres, "SELECT length(z) FROM shop.t", &[&source]).await.with_context(|| mirror.said())
}
