//! The position that a session is told matches the data that it reads.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::dump::{self, XID};
use super::failovers::change_source_as_in_the_manual;
use super::{ORDERS, as_reader, create_shop, from_manual, insert, refused, router, stop_applying};
use crate::support::ledger::Ledger;
use crate::support::native_replica::NativeReplica;
use crate::support::operator::SOON;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, programs, sql,
};

on_both_flavors! {
    #[long_on_mysql] a_dump_under_writes_starts_a_native_replica,
    #[long_on_mysql] a_lagging_replica_gives_its_own_position,
}

async fn a_dump_under_writes_starts_a_native_replica(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--routers", "1"]).await?;
    let (source, native) = (play.source()?, NativeReplica::start(flavor).await?);
    create_shop(&source).await?;
    let change = change_source_as_in_the_manual(flavor, &as_reader(&router(&play)?))?;
    let ledger = Ledger::start(&source, 4).await?;
    let program = if flavor == Flavor::Mariadb { "mariadb-dump" } else { "mysqldump" };
    let line = from_manual("sh", "mariadb-dump")?.lines().find(|line| line.starts_with(program));
    let options = line.context("no command")?.split(' ').skip(5);
    for (id, member) in [(1, "s1"), (2, "s2")] {
        let file = play.dir().join("dump.sql");
        let mut dump =
            programs::tool(&play.server(member)?.binlog_port(), "usr/bin/mysqldump", program)?;
        dump.args(options.clone()).args(["ledger", "--result-file"]).arg(&file);
        ledger
            .during(async {
                ledger.grows(100, SOON).await?;
                programs::run(&mut dump).await
            })
            .await?;
        native.set_position("").await?;
        if flavor == Flavor::Mysql {
            sql::run(&native.server, &["CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION=0"])
                .await?;
        }
        programs::load(&native.server, &file).await?;
        sql::run(&native.server, &[&change]).await?;
        insert(&source, id).await?;
        native.shows(ORDERS, &(1..=id).collect::<Vec<_>>()).await.context(member)?;
    }
    ledger.stop().await?;
    insert(&source, 3).await?;
    native.shows(ORDERS, &[1, 2, 3]).await?;
    // The dump has no accounts.
    compare::same_data(&source, &native.server).await?;
    a_replica_with_the_sources_id_stops(&play, &native).await?;
    native.play.end().await?;
    play.end().await
}

/// It stops at the port as it does at the source, and has lost nothing once it has an id of its own.
async fn a_replica_with_the_sources_id_stops(
    play: &Playground,
    native: &NativeReplica,
) -> Result<()> {
    let (source, port) = (play.source()?, play.server("s2")?.binlog_port());
    let id = sql::number(&source, "SELECT @@server_id").await?;
    sql::run(&native.server, &["STOP REPLICA", &format!("SET GLOBAL server_id = {id}")]).await?;
    insert(&source, 4).await?;
    for (at, words) in [(&source, "server ids"), (&port, "the same server_id")] {
        native.follow(at).await?;
        let error = native.stopped().await?;
        ensure!(error.contains(words), "{error}");
    }
    sql::run(&native.server, &["STOP REPLICA", "SET GLOBAL server_id = 900", "START REPLICA"])
        .await?;
    native.shows(ORDERS, &[1, 2, 3, 4]).await?;
    // Other readers discard nothing, and `mysqlbinlog --stop-never` has the id 1.
    let mut tool = dump::Dump::open(&port, super::FIRST_FILE, id.try_into()?).await?;
    tool.until(|event| event.kind() == XID).await.map(drop)
}

async fn binlog_status(session: &mut Conn, flavor: Flavor) -> Result<String> {
    let query =
        if flavor == Flavor::Mariadb { "SHOW MASTER STATUS" } else { "SHOW BINARY LOG STATUS" };
    let row: Row = session.query_first(query).await?.context("no row")?;
    let column = |index: usize| row.get::<String, _>(index).context("no column");
    Ok(format!("{}:{}", column(0)?, column(1)?))
}

async fn a_lagging_replica_gives_its_own_position(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--routers", "1"]).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    let at = s2.binlog_port();
    let follow = async |position: &str| -> Result<usize> {
        Ok(dump::events(&at, position).await?.iter().filter(|event| event.kind() == XID).count())
    };
    create_shop(&source).await?;
    insert(&source, 1).await?;
    compare::caught_up(&play).await?;

    let mut snapshot = sql::connect(&at).await?;
    snapshot.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    insert(&source, 2).await?;
    compare::caught_up(&play).await?;
    let lock = stop_applying(&s2).await?;
    insert(&source, 3).await?;
    ensure!(snapshot.query::<u64, _>(ORDERS).await? == [1]);
    ensure!(follow(&binlog_status(&mut snapshot, flavor).await?).await? == 2, "in a snapshot");
    snapshot.query_drop("COMMIT").await?;
    ensure!(follow(&binlog_status(&mut snapshot, flavor).await?).await? == 1, "while it lags");
    lock.disconnect().await?;
    let end = binlog_status(&mut snapshot, flavor).await?;
    ensure!(follow(&end).await? == 0, "after it has caught up");

    // A router gives the source's own position, unless the session asks for the binlog port.
    let mut routed = sql::connect(&router(&play)?).await?;
    ensure!(binlog_status(&mut routed, flavor).await? == sql::binlog_end(&source, flavor).await?);
    routed.query_drop("SET @plimsoll_binlog=1").await?;
    ensure!(binlog_status(&mut routed, flavor).await? == end);

    let files: Vec<Row> = snapshot.query("SHOW BINARY LOGS").await?;
    let last = files.last().and_then(|row| Some((row.get::<String, _>(0)?, row.get::<u64, _>(1)?)));
    ensure!(last.map(|(file, size)| format!("{file}:{size}")) == Some(end), "{files:?}");
    let ids = [
        sql::number(&at, "SELECT @@server_id").await?,
        sql::number(&source.binlog_port(), "SELECT @@server_id").await?,
    ];
    ensure!(ids[0] == ids[1] && ids[0] > 1000, "{ids:?}");
    for statement in ["PURGE BINARY LOGS BEFORE NOW()", "RESET MASTER"] {
        refused(sql::run(&at, &[statement]).await, &["1235", "PLM322"])?;
    }
    refused(snapshot.prep("SELECT @@server_id").await.map_err(Into::into), &["1295"])?;
    ensure!(snapshot.exec_first("SELECT ? + 1", (1,)).await? == Some(2));
    super::writes::reach_the_source_or_are_refused(&play, flavor).await?;
    play.end().await
}
