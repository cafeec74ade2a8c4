//! Stock MySQL 8 has no GTIDs. The cluster works without them, and when they are switched on.

use crate::servers::commits::protection::has_all;
use crate::support::ledger::Ledger;
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Family, Playground, Result, compare, ensure, run, sql};

#[test]
fn capture_resumes_after_gtids_are_switched_on() {
    run(Family::Mysql, switch_on);
}

async fn switch_on(family: Family) -> Result<()> {
    let arguments = ["--replicas", "1", "--routers", "1", "--server-option", "gtid_mode=OFF"];
    let play = Playground::start_with(family, &arguments).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&Server { port: play.router()?.port, ..source.clone() }, 2).await?;
    ledger.grows(50, SOON).await?;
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
