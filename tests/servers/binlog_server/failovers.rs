//! Real readers get each transaction once, through failovers and changes of member.

use super::dump::{self, Event, FORMAT_DESCRIPTION};
use super::readers::{BinlogTool, Process};
use super::workload::{COMPRESSED, Workload};
use super::{FIRST_FILE, ORDERS, as_reader, create_shop, from_manual, insert, router};
use crate::support::native_replica::NativeReplica;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, run, sql};

/// The id of the last order.
const LAST: u64 = 1_000_000;

macro_rules! through_failovers {
    ($($name:ident: $flavor:ident $version:literal $rounds:literal;)*) => {$(
        #[test]
        fn $name() {
            run(Flavor::$flavor, |flavor| readers_continue(flavor, $version, $rounds));
        }
    )*};
}

through_failovers! {
    four_on_mariadb: Mariadb "10.11" 4;
    twenty_on_10_11_mariadb_long: Mariadb "10.11" 20;
    twenty_on_11_8_mariadb_long: Mariadb "11.8" 20;
    twenty_on_8_0_mysql_long: Mysql "8.0" 20;
    twenty_on_8_4_mysql_long: Mysql "8.4" 20;
    twenty_on_9_mysql_long: Mysql "9" 20;
}

async fn readers_continue(flavor: Flavor, version: &str, rounds: usize) -> Result<()> {
    let version = ["--server-version", version];
    let cluster = [&version[..], &["--promote", "auto", "--routers", "1"]].concat();
    let play = Playground::start_with(flavor, &cluster).await?;
    create_shop(&play.source()?).await?;
    compare::caught_up(&play).await?;
    let at = as_reader(&router(&play)?);
    let natives = native_replicas(flavor, &version, &at).await?;
    let mut processes = vec![
        Process::python(&play, flavor, &at, "gtid")?,
        Process::python(&play, flavor, &at, "position")?,
        Process::mysql_cdc(&play, &at)?,
    ];
    // The other versions' installations have no such tool.
    let mut tool = ["10.11", "9"].contains(&version[1]).then(BinlogTool::new);
    let mut workload = Workload::new(&play, flavor)?;
    for round in 0..rounds {
        workload.round().await.with_context(|| format!("round {round}"))?;
        if let Some(tool) = &mut tool {
            tool.read(&play.ready()?.servers[round % 3].binlog_port()).await?;
        }
    }
    let source = workload.source;
    insert(&source, LAST).await?;
    let (executed, orders) =
        (sql::gtids(&source, flavor).await?, sql::rows(&source, ORDERS).await?);
    ensure!(orders.len() == 4 * rounds + 1, "{orders:?}");
    if let Some(tool) = &mut tool {
        tool.read(&source.binlog_port()).await?;
        tool.received.is_all_once(&executed, &orders).context("the binlog tool")?;
    }
    // Python's reader prints a transaction when the next one starts.
    sql::run(&source, &["CREATE DATABASE afterwards"]).await?;
    // Neither library decodes a compressed event.
    let decoded: Vec<u64> = orders.iter().copied().filter(|id| id % 10 != COMPRESSED).collect();
    let mut first = tool.map(|tool| tool.received.gtids);
    for process in &mut processes {
        let received = process.received(LAST).await?;
        received.is_all_once(&executed, &decoded).context(process.name.clone())?;
        ensure!(*first.get_or_insert(received.gtids.clone()) == received.gtids, "{}", process.name);
    }
    for native in natives {
        let created =
            "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'afterwards'";
        native.shows(created, &[1]).await?;
        compare::equal(&source, &native.server).await?;
        native.play.end().await?;
    }
    all_members_serve_the_same_bytes(&play).await?;
    play.end().await
}

/// One by GTID, with the manual's statement, and one by file and position.
async fn native_replicas(
    flavor: Flavor,
    version: &[&str],
    at: &Server,
) -> Result<[NativeReplica; 2]> {
    let by_gtid = NativeReplica::start_with(flavor, version).await?;
    by_gtid.set_position("").await?;
    sql::run(&by_gtid.server, &[&change_source_as_in_the_manual(flavor, at)?]).await?;

    let other_id = [version, &["--server-option", "server-id=901"]].concat();
    let by_position = NativeReplica::start_with(flavor, &other_id).await?;
    by_position.set_position("").await?;
    let more = match flavor {
        Flavor::Mariadb => "MASTER_CONNECT_RETRY=1, MASTER_USE_GTID=no",
        Flavor::Mysql => "SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=86400",
    };
    let change = format!("{}, {more}", sql::follow(at, flavor, FIRST_FILE));
    sql::run(&by_position.server, &[&change, "START REPLICA"]).await?;
    Ok([by_gtid, by_position])
}

pub fn change_source_as_in_the_manual(flavor: Flavor, at: &Server) -> Result<String> {
    let words = if flavor == Flavor::Mariadb { "CHANGE MASTER" } else { "CHANGE REPLICATION" };
    let statements = from_manual("sql", words)?;
    Ok(statements.replace("'router'", "'127.0.0.1'").replace("6446", &at.port.to_string()))
}

async fn all_members_serve_the_same_bytes(play: &Playground) -> Result<()> {
    let mut first = None;
    for server in play.ready()?.servers {
        let events = dump::events(&server.binlog_port(), FIRST_FILE).await?;
        ensure!(events.iter().any(|event| event.has("afterwards")), "{} is behind", server.name);
        // Flink CDC finds a point in time by a binary search over the files.
        let headers = events.iter().filter(|event| event.kind() == FORMAT_DESCRIPTION);
        let started: Vec<u32> = headers.map(Event::timestamp).collect();
        ensure!(started.is_sorted(), "the files started at {started:?}");
        ensure!(*first.get_or_insert(events.clone()) == events, "{} differs", server.name);
    }
    Ok(())
}
