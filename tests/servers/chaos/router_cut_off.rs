//! A router that cannot reach a working source says so, and the source stays.

use crate::support::network::Network;
use crate::support::operator;
use crate::support::{Flavor, Playground, ensure, http, run};

#[test]
fn status_and_readiness_follow_the_link_on_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let network =
            Network::start(&["s1", "coordinator-1", "s2", "router-1"].map(str::to_owned)).await?;
        let placed = network.arguments();
        let mut arguments = vec!["--routers", "1", "--promote", "auto"];
        arguments.extend(placed.iter().map(String::as_str));
        let play = Playground::start_pair(flavor, &arguments).await?;
        let router = play.router()?.http;
        network.cut("router-1", "s1");
        let status = operator::alarm(&play, "PLM772", "cannot reach the source").await?;
        ensure!(status["healthy"] == false, "{status}");
        ensure!(http::get(&router, "/readyz").await?.0 == 503);
        network.mend();
        ensure!(operator::protected(&play, "").await? == "s1");
        ensure!(http::get(&router, "/readyz").await?.0 == 200);
        play.end().await
    });
}
