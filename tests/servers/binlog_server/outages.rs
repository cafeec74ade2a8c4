//! A reader is never told that it is current when the port cannot know that, and goes on when the trouble has passed.

use super::dump::{self, Dump, HEARTBEAT};
use super::{FIRST_FILE, ORDERS, as_reader, create_shop, insert, refused, router};
use crate::support::native_replica::NativeReplica;
use crate::support::operator::{self, SOON};
use crate::support::{Flavor, Playground, Result, Signal, compare, on_both_flavors, sql, wait};

on_both_flavors! { #[long_on_mysql] a_replica_outlasts_an_outage }

async fn a_replica_outlasts_an_outage(flavor: Flavor) -> Result<()> {
    let options = ["--routers", "1", "--promote", "manual"];
    let play = Playground::start_with_witness(flavor, &options).await?;
    let (source, port) = (play.source()?, play.server("s2")?.binlog_port());
    create_shop(&source).await?;
    insert(&source, 1).await?;
    compare::caught_up(&play).await?;
    operator::edit(&play, "router-1", "\nusers =", "\nmax_wait = \"1s\"\nusers =")?;
    play.restart("router-1").await?;
    let at = as_reader(&router(&play)?);
    let native = NativeReplica::start(flavor).await?;
    native.set_position("").await?;
    sql::run(&native.server, &[&super::failovers::change_source_as_in_the_manual(flavor, &at)?])
        .await?;
    native.shows(ORDERS, &[1]).await?;
    let mut client = dump::log_in(&port).await?;
    client.query("SET @master_heartbeat_period = 500000000").await?;
    let mut idle = Dump::request(client, FIRST_FILE, 77).await?;
    idle.until(|event| event.kind() == HEARTBEAT).await?;

    play.signal("s1-agent", Signal::Stop).await?;
    let ended = tokio::time::timeout(SOON, idle.until(|_| false)).await?;
    refused(ended, &["1053", "the source may have newer transactions"])?;
    let end = sql::binlog_end(&port, flavor).await?;
    refused(Dump::open(&port, &end, 77).await?.next().await, &["1053"])?;
    // A replica's first statement, which it sends on each new connection.
    let mut client = dump::log_in(&at).await?;
    refused(client.query("SELECT UNIX_TIMESTAMP()").await, &["1053"])?;

    play.signal("s1-agent", Signal::Continue).await?;
    wait::until("the source takes writes", SOON, async || insert(&source, 2).await).await?;
    native.shows(ORDERS, &[1, 2]).await?;
    native.play.end().await?;
    play.end().await
}
