//! Stock MySQL 8 has no GTIDs. The cluster works without them, and when they are switched on.

use mysql_async::prelude::Queryable;

use crate::servers::commits::protection::has_all;
use crate::support::ledger::Ledger;
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, run, sql};

#[test]
fn capture_resumes_after_gtids_are_switched_on() {
    run(Flavor::Mysql, switch_on);
}

/// Strong reads at the source, under writes.
async fn the_source_shows_what_a_replica_has_shown(play: &Playground) -> Result<()> {
    let router = Server { port: play.router()?.port, ..play.source()? };
    let (mut routed, mut replica) =
        (sql::connect(&router).await?, sql::connect(&play.server("s2")?).await?);
    let count = "SELECT COUNT(*), @@server_id FROM ledger.entries";
    compare::caught_up(play).await?;
    for _ in 0..200 {
        let (before, replica_id): (u64, u64) =
            replica.query_first(count).await?.context("no row")?;
        let (after, id): (u64, u64) = routed.query_first(count).await?.context("no row")?;
        ensure!(
            id != replica_id && after >= before,
            "server {id} has {after} rows, after {before} at the replica"
        );
    }
    Ok(())
}

async fn switch_on(flavor: Flavor) -> Result<()> {
    let arguments = ["--replicas", "1", "--routers", "1", "--server-option", "gtid_mode=OFF"];
    let play = Playground::start_with(flavor, &arguments).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&Server { port: play.router()?.port, ..source.clone() }, 2).await?;
    ledger.grows(50, SOON).await?;
    ledger.during(the_source_shows_what_a_replica_has_shown(&play)).await?;
    let book = ledger.stop().await?;
    ensure!(book.acknowledged == book.attempted, "the router refused a write");
    has_all(&play, "s2", &book).await?;
    for mode in ["OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"] {
        sql::run(&source, &[&format!("SET GLOBAL gtid_mode = {mode}")]).await?;
    }
    play.restart("s1-agent").await?;
    tokio::time::timeout(SOON, sql::run(&source, &["DELETE FROM ledger.entries WHERE client = 0"]))
        .await??;
    compare::all_equal(&play).await?;
    play.end().await
}
