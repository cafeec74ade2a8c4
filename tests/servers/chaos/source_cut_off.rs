//! A source that the coordinator hears, but that reaches no other member, is replaced once the others form a quorum.

use crate::support::ledger::Ledger;
use crate::support::network::Network;
use crate::support::operator::{self, SOON};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Flavor, Playground, Result, ensure, run};

on_postgres!(the_primary_is_replaced_and_rejoins);

/// The hosts, and the playground's arguments for them.
async fn hosts() -> Result<(Network, Vec<String>)> {
    let network =
        Network::start(&["s1", "coordinator-1", "s2", "witness-1"].map(str::to_owned)).await?;
    let arguments = [network.arguments(), vec!["--promote".to_owned(), "auto".to_owned()]].concat();
    Ok((network, arguments))
}

fn cut_off_s1(network: &Network) {
    network.cut("s1", "s2");
    network.cut("s1", "witness-1");
}

#[test]
fn it_is_replaced_only_by_a_member_with_a_quorum_on_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let (network, arguments) = hosts().await?;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let play = Playground::start_with_witness(flavor, &arguments).await?;
        let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 2).await?;
        operator::promotable(&play, "s2").await?;

        cut_off_s1(&network);
        network.cut("s2", "witness-1");
        let status = operator::alarm(&play, "PLM742", "not s2: it cannot connect to").await?;
        ensure!(status["source"] == "s1" && status["healthy"] == false, "{status}");

        network.mend();
        cut_off_s1(&network);
        ensure!(operator::protected(&play, "s1").await? == "s2");
        ledger.grows(20, SOON).await?;
        ledger.stop().await?.check(&play.server("s2")?).await?;
        network.mend();
        operator::promotable(&play, "s1").await?;
        let events = operator::subcommand(&play, &["events"]).await?;
        ensure!(events.matches("failover from").count() == 1, "{events}");
        play.end().await
    });
}

async fn the_primary_is_replaced_and_rejoins() -> Result<()> {
    let (network, arguments) = hosts().await?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let cluster = Cluster::start_with_witness(&arguments).await?;
    cluster.rows("s1", "CREATE TABLE orders AS SELECT 1 AS id").await?;
    operator::promotable(&cluster, "s2").await?;
    let client = cluster.connect("s1").await?;

    cut_off_s1(&network);
    let commit =
        tokio::spawn(async move { client.batch_execute("INSERT INTO orders VALUES (-1)").await });
    operator::status(&cluster, "it is not healthy", |now| now["healthy"] == false).await?;
    ensure!(cluster.protected("s1").await? == "s2");
    cluster.rows("s2", "INSERT INTO orders VALUES (2)").await?;
    ensure!(commit.await?.is_err(), "a COMMIT succeeded at the former primary");
    network.mend();
    cluster.shows("s1", "SELECT id FROM orders ORDER BY id", &["1", "2"]).await?;
    cluster.end().await
}
