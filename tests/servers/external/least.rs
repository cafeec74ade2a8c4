//! `tail --source` and `mirror` at a server that gives no more than they need.

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::postgres::Standalone;
use crate::support::{Context, Result, Signal, ensure};

const DATA: &str = "CREATE DATABASE shop; CREATE DATABASE other; USE shop; \
    CREATE TABLE t (id INT PRIMARY KEY, n INT); CREATE TABLE other.t LIKE t; \
    CREATE TABLE docs (id INT PRIMARY KEY, doc JSON); CREATE TABLE odd LIKE docs; \
    INSERT INTO t VALUES (1, 0); INSERT INTO other.t VALUES (100, 0); \
    CREATE TABLE mysql.rds_configuration (name VARCHAR(99) PRIMARY KEY, value VARCHAR(99)); \
    INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL); \
    REVOKE SELECT ON *.* FROM reader; GRANT SELECT ON shop.t TO reader; GRANT SELECT (id) ON other.t TO reader";
const IDS: &str = "SELECT id FROM shop.t ORDER BY id";

super::on_each_kind!(one_database_is_read_without_checksums);

async fn one_database_is_read_without_checksums(kind: Kind) -> Result<()> {
    let source = Server::start(kind, 1, "binlog_checksum=NONE");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server.run(DATA).await?;
    too_little_is_refused(&server).await?;

    // Base64 with a line break, and half a surrogate pair.
    let blob = if kind == Kind::Mariadb { "'[1]'" } else { "JSON_ARRAY(UNHEX(SHA2('a', 512)))" };
    let odd = if kind == Kind::Mysql57 { r#"'{"\\ude00": "\\ude00"}'"# } else { "'[2]'" };
    let documents = |table: &str, id: u32| {
        format!(
            "USE shop; INSERT INTO docs VALUES ({id}, {blob}); INSERT INTO {table} VALUES ({id} + 1, {odd})"
        )
    };
    server.run(&documents("odd", 10)).await?;
    let mut tail = Job::tail("reader", server.port, "--snapshot --tables *.t,s*.docs,shop.odd")?;
    let (port, to) = (server.port, &postgres.address);
    let mut mirror = Job::new(&format!(
        "mirror mysql://reader@127.0.0.1:{port}/shop postgres://plimsoll@{to}/app --include *.t,*.docs"
    ))?;
    tail.prints(1).await?;
    mirror.says("applying").await?;
    ensure!(!tail.said().contains("retention hours"), "{}", tail.said());
    server.run(&documents("docs", 20)).await?;
    server
        .run(
            "INSERT INTO other.t VALUES (101, 0); SET GLOBAL binlog_checksum = CRC32; INSERT INTO shop.t VALUES (2, 0); \
             SET GLOBAL binlog_checksum = NONE; INSERT INTO shop.t VALUES (3, 0)",
        )
        .await?;
    tail.prints(3).await?;
    has(&postgres, IDS, &["1", "2", "3"]).await.with_context(|| mirror.said())?;

    tail.stop(Signal::Kill).await?;
    mirror.stop(Signal::Kill).await?;
    let grant = "SET sql_log_bin = 0; GRANT SELECT ON mysql.rds_configuration TO reader";
    server.run(&format!("INSERT INTO shop.t VALUES (4, 0); {grant}")).await?;
    tail.start()?;
    mirror.start()?;
    tail.says("binlog retention hours is NULL").await?;
    tail.prints(4).await?;
    has(&postgres, IDS, &["1", "2", "3", "4"]).await.with_context(|| mirror.said())?;

    let changes = tail.changes()?;
    ensure!(changes.iter().all(|change| change["table"]["database"] != "other"), "{changes:?}");
    let doc = |id: u64| {
        let change = changes.iter().find(|change| change["after"]["id"] == id);
        change.map(|change| &change["after"]["doc"]).with_context(|| format!("no row {id}"))
    };
    let shown = server.rows("SELECT doc FROM shop.docs WHERE id = 10").await?.concat();
    // MySQL 5.7 does not escape the line break.
    ensure!(*doc(10)? == shown.replace('\n', "\\n"), "{shown}: {changes:?}");
    ensure!(doc(10)? == doc(20)? && doc(11)? == doc(21)?, "{changes:?}");
    ensure!(doc(21)?["base64"].is_string() == (kind == Kind::Mysql57), "{changes:?}");
    server.only_read()
}

/// Leaves `reader` with SELECT on `shop`.
async fn too_little_is_refused(server: &Server) -> Result<()> {
    let tail = |more| Job::tail("reader", server.port, more);
    tail("--snapshot")?.fails_with("GRANT SELECT ON `shop`.* TO").await?;
    tail("--tables shop.t,other.t")?.fails_with("other.t matches nothing in the URL's").await?;
    let child = "CREATE TABLE shop.c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES other.t (id) ON DELETE CASCADE)";
    server.run(&format!("GRANT SELECT ON shop.* TO reader; {child}")).await?;
    tail("--snapshot")?.says("also needs SELECT on `other`.*").await?;
    server.run("DROP TABLE shop.c").await
}
