//! The source's server notes that it has outlived its agent, without a statement that runs for long.

use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] it_waits_in_short_statements_and_trips_without_the_agent }

const TRIPPED: &str = "SELECT COALESCE(MAX(writes), 0) FROM plimsoll.canary WHERE id = 2";

/// Waits until the first statements of a watch have been replaced. Returns its id.
async fn renewed(source: &Server) -> Result<u64> {
    let waiting = "SELECT INFO FROM information_schema.PROCESSLIST WHERE STATE = 'User lock'";
    wait::until("the waiting statement is a new one", SOON, async || {
        let mut ids = Vec::new();
        for statement in sql::rows::<String>(source, waiting).await? {
            let Some((_, name)) = statement.split_once("'plimsoll.watch.") else { continue };
            let numbers: Vec<u64> =
                name.split(['.', '\'']).map_while(|it| it.parse().ok()).collect();
            ensure!(numbers.get(1) >= Some(&3), "{statement}");
            ids.push(numbers[0]);
        }
        ids.pop().context("nothing waits")
    })
    .await
}

async fn it_waits_in_short_statements_and_trips_without_the_agent(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--promote", "manual"]).await?;
    let source = play.source()?;
    for signal in [Signal::Kill, Signal::Stop] {
        operator::protected(&play, "").await?;
        let id = renewed(&source).await?;
        ensure!(
            sql::number(&source, TRIPPED).await? != id,
            "it has tripped beside a running agent"
        );
        play.signal("s1-agent", signal).await?;
        wait::until("it trips", SOON, async || {
            ensure!(sql::number(&source, TRIPPED).await? == id, "not yet");
            Ok(())
        })
        .await?;
        if matches!(signal, Signal::Stop) {
            play.signal("s1-agent", Signal::Kill).await?;
        }
        play.restart("s1-agent").await?;
    }
    play.end().await
}
