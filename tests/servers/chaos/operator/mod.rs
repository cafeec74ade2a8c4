//! An operator's ordinary day: reboots, restarts, purges, backups and mode changes, while clients write.
//!
//! Nothing acknowledged is lost, no two servers commit, and writes do not stall.
//! `PLIMSOLL_TEST_ACTIONS=300` runs so many actions on both flavors together (`cargo xtask chaos --actions`).

mod actions;
mod watch;

use std::time::Duration;

use self::actions::{ACTIONS, Action};
use self::watch::Watch;
use super::{Clients, RACE, SOON, WITHIN, whole};
use crate::servers::router::changes::as_an_application;
use crate::support::playground::Server;
use crate::support::random::{Choices, Deck};
use crate::support::{
    Context, Flavor, Playground, Result, ensure, environment, operator, run_within, sql,
};

const WANTED: &str = "PLIMSOLL_TEST_ACTIONS";
/// The longest write stall that the full run allows.
const STALL: Duration = Duration::from_secs(5);

#[test]
fn no_action_harms_mariadb_long() {
    run_within(WITHIN, Flavor::Mariadb, no_action_harms);
}

#[test]
fn no_action_harms_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, no_action_harms);
}

async fn no_action_harms(flavor: Flavor) -> Result<()> {
    let wanted = environment::number::<usize>(WANTED);
    let count = wanted.map_or(ACTIONS.len(), |wanted| wanted.div_ceil(2));
    // Beside other tests, a stall of seconds says nothing; one that does not end still fails.
    let allowed = if wanted.is_some() { STALL } else { SOON };
    let mut random = Choices::new(&format!("operator on {flavor}"));
    let play = Playground::start_with(flavor, &["--promote", "auto", "--routers", "1"]).await?;
    let source = play.source()?;
    let account = format!("CREATE USER dba IDENTIFIED BY '{}'", source.password);
    sql::run(&source, &[&account, "GRANT ALL ON *.* TO dba"]).await?;
    as_an_application(&source, flavor).await?;
    let clients = Clients::start(&play, &mut random).await?;
    let _long_run = wanted.map(|_| clients.ledger.full_speed());
    let watch = Watch::start(&play).await?;
    let (mut deck, mut longest) = (Deck::new(&ACTIONS), Duration::ZERO);
    for number in 1..=count {
        let action = deck.draw(&mut random);
        let step = async {
            watch.reset_stall();
            // There must be queries to cancel.
            let all_along =
                matches!(action, Action::CancelQueries).then(|| clients.ledger.full_speed());
            let race = async {
                let _load = clients.ledger.full_speed();
                tokio::time::sleep(RACE).await;
            };
            let acted = Box::pin(actions::run(action, &play, flavor, &watch, &mut random));
            tokio::join!(race, acted).1?;
            drop(all_along);
            operator::protected(&play, "").await?;
            whole(&play).await?;
            clients.ledger.grows(20, SOON).await?;
            watch.one_server_at_a_time()
        };
        step.await.with_context(|| format!("action {number}, {action:?}"))?;
        let stall = watch.stall();
        println!("{flavor}: action {number}: {action:?}, longest stall {stall:.1?}");
        longest = longest.max(stall);
    }
    watch.check(&play).await?;
    clients.check(&play).await?;
    println!("{flavor}: {count} actions, longest stall {longest:.1?}");
    ensure!(longest <= allowed, "writes stalled for {longest:?}");
    play.end().await
}

/// The operator's own account at this server.
fn as_dba(server: Server) -> Server {
    Server { user: "dba".to_owned(), ..server }
}
