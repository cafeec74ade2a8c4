//! A source that is cut off from the coordinator is never told that it has been replaced.

use crate::support::network::Network;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Signal, ensure, http, run, sql, wait};

#[test]
fn the_router_follows_the_successor_on_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let hosts = ["s1", "coordinator-1", "s2", "witness-1", "router-1"];
        let network = Network::start(&hosts.map(str::to_owned)).await?;
        let placed = network.arguments();
        let mut arguments = vec!["--routers", "1", "--promote", "auto"];
        arguments.extend(placed.iter().map(String::as_str));
        let play = Playground::start_with_witness(flavor, &arguments).await?;
        let (s1, s2, router) = (play.source()?, play.server("s2")?, play.router()?);
        let routed = Server { host: router.host, port: router.port, ..s1.clone() };
        sql::run(&routed, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
        operator::promotable(&play, "s2").await?;

        network.cut("s1", "coordinator-1");
        play.signal("s1", Signal::Kill).await?;
        wait::until("s1's agent has promised the epoch of the writable s2", SOON, async || {
            ensure!(sql::number(&s2, "SELECT @@read_only").await? == 0);
            let former = http::json(&s1.agent.http, "/v1/status").await?;
            let successor = http::json(&s2.agent.http, "/v1/status").await?;
            ensure!(former["promised"].is_object(), "{former}");
            ensure!(former["promised"] == successor["promised"], "{former}");
            Ok(())
        })
        .await?;
        // Each agent reports to a new router at once.
        play.restart("router-1").await?;
        sql::run(&routed, &["INSERT INTO d.t VALUES (1)"]).await?;
        ensure!(sql::rows::<u8>(&s2, "SELECT id FROM d.t").await? == [1]);
        play.end().await
    });
}
