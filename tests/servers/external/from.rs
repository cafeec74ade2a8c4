//! `tail --source --from` with a GTID set or `FILE:POS`. The server's own list of events gives the positions.

use serde_json::{Value, json};

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, ensure, on_both_flavors};

on_both_flavors!(a_feed_has_what_follows_its_position, no_row_gets_a_later_definition);

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY)";

async fn start(flavor: Flavor) -> Result<Server> {
    let kind = if flavor == Flavor::Mysql { Kind::Mysql } else { Kind::Mariadb };
    let server = Server::start(kind, 1, kind.gtids()).await?;
    server.run(SHOP).await.map(|()| server)
}

/// The binlog's end, as `FILE:POS` and as a GTID set.
async fn end(server: &Server) -> Result<[String; 2]> {
    let files = server.rows("SHOW BINARY LOGS").await?;
    let file = files.last().context("no file")?.split('|').take(2).collect::<Vec<_>>().join(":");
    let name = if server.kind == Kind::Mariadb { "gtid_binlog_pos" } else { "gtid_executed" };
    let gtids = server.rows(&format!("SELECT @@global.{name}")).await?.concat();
    Ok([file, gtids.split_whitespace().collect()])
}

fn tail(server: &Server, from: &str) -> Result<Job> {
    Job::tail("reader", server.port, &format!("--until now --from {from}"))
}

async fn a_feed_has_what_follows_its_position(flavor: Flavor) -> Result<()> {
    let server = start(flavor).await?;
    let purged = end(&server).await?;
    server.run("INSERT INTO shop.t VALUES (0)").await?;
    server.purge().await?;
    // At index N, the rows up to N are committed. Another domain or UUID takes part, and files end in between.
    let (mut choices, mut positions) = (Choices::new("start positions"), vec![end(&server).await?]);
    for id in 1..=12 {
        let origin = match (id % 3, server.kind) {
            (0, Kind::Mariadb) => "SET gtid_domain_id = 7".to_owned(),
            (0, _) => format!("SET gtid_next = '3e11fa47-71ca-11e1-9e33-c80aa9429562:{}'", id / 3),
            _ => "DO 1".to_owned(),
        };
        server.run(&format!("{origin}; INSERT INTO shop.t VALUES ({id})")).await?;
        if id % 4 == 1 {
            server.run("FLUSH BINARY LOGS").await?;
        }
        positions.push(end(&server).await?);
    }
    let mut started = Vec::new();
    for (handled, form) in
        [(0, 0), (0, 1), (choices.index(12), 0), (1 + choices.index(11), 1), (12, 1)]
    {
        started.push((handled, tail(&server, &positions[handled][form])?));
    }
    for (handled, job) in &mut started {
        job.succeeds().await?;
        let query = format!("SELECT CONCAT(id) FROM shop.t WHERE id > {handled} ORDER BY id");
        ensure!(job.ids()? == server.rows(&query).await?, "{:?}: {:?}", job.arguments, job.ids()?);
    }
    refusals(&server, purged, &positions).await?;

    // The same command resumes, also when its position is purged, and another position is refused.
    let (_, mut job) = started.swap_remove(0);
    let (file, _) = positions[12][0].split_once(':').context("no offset")?;
    server.run(&format!("PURGE BINARY LOGS TO '{file}'; INSERT INTO shop.t VALUES (13)")).await?;
    job.start()?;
    job.succeeds().await?;
    let expected = server.rows("SELECT CONCAT(id) FROM shop.t WHERE id > 0 ORDER BY id").await?;
    ensure!(job.ids()? == expected, "{:?}: {}", job.ids()?, job.said());
    *job.arguments.last_mut().context("no --from")? = end(&server).await?[0].clone();
    job.start()?;
    job.fails_with("Omit --from to resume").await?;
    server.only_read()
}

async fn refusals(server: &Server, purged: [String; 2], positions: &[[String; 2]]) -> Result<()> {
    let (file, offset) = positions[12][0].split_once(':').context("no offset")?;
    let offset: u64 = offset.parse()?;
    let events = server.rows(&format!("SHOW BINLOG EVENTS IN '{file}'")).await?;
    let commit = events.iter().rfind(|event| event.contains("|Xid|")).context("no commit")?;
    let commit = commit.split('|').nth(1).context("no offset")?;
    let (other, foreign) = ("11111111-71ca-11e1-9e33-c80aa9429562:1-3", "0-9-5");
    let own = positions[0][1].as_str();
    let (future, with_hole, other_flavor, other_server) = match server.kind {
        Kind::Mariadb => ("0-1-999".to_owned(), format!("{own},7-1-2"), other, foreign),
        _ => (format!("{own}:999"), format!("{own}:7"), foreign, other),
    };
    let mut differences = Vec::new();
    for (from, words) in [
        (purged[0].clone(), "is purged"),
        (purged[1].clone(), "are purged"),
        (format!("{file}:{}", offset + 1000), "in the future"),
        ("binlog.999999:4".to_owned(), "in the future"),
        (future, "in the future"),
        ("other-bin.000001:4".to_owned(), "from another server"),
        (other_flavor.to_owned(), "from another server"),
        (other_server.to_owned(), "from another server"),
        (with_hole, "is incomplete"),
        (format!("{file}:{commit}"), "inside a transaction"),
        (format!("{file}:{}", offset - 1), "is inside"),
        (format!("{file}:50"), "inside an event"),
        ("aYBlsAAAAAAAAAAAAAAAAAAAAAAA".to_owned(), "a token works only"),
    ] {
        let mut job = tail(server, &from)?;
        let refused = job.fails_with(words).await.and(job.fails_with("PLM738").await);
        differences.extend(refused.err().map(|error| format!("{from}: {error:#}")));
        ensure!(!job.state()?.join("agent").exists(), "{from} has begun a log");
    }
    ensure!(differences.is_empty(), "{differences:#?}");
    Ok(())
}

/// The lines about a table, without the fields that differ between servers.
fn of_table(changes: &[Value], table: &str) -> Vec<Value> {
    let lines = changes.iter().filter(|line| line["table"]["name"] == table && line["op"] != "ddl");
    lines.map(|line| json!([line["op"], line["before"], line["after"]])).collect()
}

/// The binlog has no column names, and the old rows of `swapped` fit its new definition too.
async fn no_row_gets_a_later_definition(flavor: Flavor) -> Result<()> {
    let server = start(flavor).await?;
    let child = "(id INT PRIMARY KEY, t INT, CONSTRAINT NAME FOREIGN KEY (t) REFERENCES shop.t (id) ON DELETE CASCADE)";
    server
        .run(&format!(
            "CREATE TABLE shop.swapped (id INT PRIMARY KEY, a INT, b INT); CREATE TABLE shop.gone (id INT); \
             CREATE TABLE shop.child {}; CREATE TABLE shop.freed {}; INSERT INTO shop.t VALUES (1), (2); \
             INSERT INTO shop.child VALUES (1, 1); INSERT INTO shop.freed VALUES (1, 1), (2, 2)",
            child.replace("NAME", "one"),
            child.replace("NAME", "two"),
        ))
        .await?;
    let [_, from] = end(&server).await?;
    server
        .run(
            "INSERT INTO shop.swapped VALUES (1, 10, 20); INSERT INTO shop.gone VALUES (1); \
             DELETE FROM shop.t WHERE id = 1; CREATE TABLE shop.new (id INT UNSIGNED, s VARCHAR(9)); \
             INSERT INTO shop.new VALUES (4294967295, 'é'); ALTER TABLE shop.swapped MODIFY b INT AFTER id; \
             ALTER TABLE shop.freed DROP FOREIGN KEY two; DROP TABLE shop.gone",
        )
        .await?;
    let mut job = tail(&server, &from)?;
    let advice = "--allow-missing --snapshot-tables shop.freed,shop.gone,shop.swapped";
    job.fails_with(&format!("add {advice}\n")).await?;
    ensure!(job.lines()?.is_empty(), "it has delivered {:?}", job.lines()?);
    job.arguments.extend(advice.split(' ').map(str::to_owned));
    job.start()?;
    job.succeeds().await?;

    let changes = job.changes()?;
    let read_again =
        |row: Value| vec![json!(["snapshot_table", null, null]), json!(["insert", null, row])];
    let logs_cascades = of_table(&changes, "child").first().is_some_and(|it| it[0] == "delete");
    let cascade = match logs_cascades {
        true => json!(["delete", { "id": 1, "t": 1 }, null]),
        false => json!(["cascade", { "t": 1 }, null]),
    };
    for (table, expected) in [
        ("t", vec![json!(["delete", { "id": 1 }, null])]),
        ("child", vec![cascade]),
        ("new", vec![json!(["insert", null, { "id": 4_294_967_295_u32, "s": "é" }])]),
        ("swapped", read_again(json!({ "id": 1, "a": 10, "b": 20 }))),
        ("freed", read_again(json!({ "id": 2, "t": 2 }))),
        ("gone", vec![]),
    ] {
        let found = of_table(&changes, table);
        ensure!(found == expected, "{table}: {found:?} in {changes:?}: {}", job.said());
    }
    Ok(())
}
