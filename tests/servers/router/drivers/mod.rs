//! Common drivers with their defaults and their pools, through the router and across a switchover.

mod catalog;
mod checks;
mod program;

use self::catalog::Driver;
use self::checks::{Application, Check, FINAL_ROWS, SCHEMA};
use self::program::Program;
use super::changes::as_an_application;
use crate::servers::failover::follows;
use crate::support::operator::{SOON, promotable, protected, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] node_mariadb_works_across_a_switchover,
    all_drivers_work_across_a_switchover,
}

async fn node_mariadb_works_across_a_switchover(flavor: Flavor) -> Result<()> {
    test_drivers(flavor, &[catalog::node(flavor)?]).await
}

/// Run by `cargo xtask test --drivers`, which installs them.
async fn all_drivers_work_across_a_switchover(flavor: Flavor) -> Result<()> {
    let build = tempfile::tempdir()?;
    let mut drivers = vec![catalog::node(flavor)?, catalog::go(build.path()).await?];
    drivers.extend(catalog::php());
    drivers.extend(catalog::java(build.path()).await?);
    test_drivers(flavor, &drivers).await
}

/// Reports every check that fails, not only the first.
async fn test_drivers(flavor: Flavor, drivers: &[Driver]) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--routers", "1"]).await?;
    as_an_application(&play.source()?, flavor).await?;
    let (mut idle, mut failures) = (Vec::new(), Vec::new());
    let mut report = |driver: &Driver, check: &str, outcome: Result<()>| {
        if let Err(error) = outcome {
            let failure = format!("{}: {check}: {error:#}", driver.name);
            eprintln!("{failure}");
            failures.push(failure);
        }
    };
    for (number, driver) in drivers.iter().enumerate() {
        let mut application = start(&play, driver, format!("d{number}")).await?;
        for check in Check::ALL {
            if check == Check::QueryTimeout && !driver.has_query_timeout {
                continue;
            }
            let outcome = application.check(check).await;
            if outcome.is_err() {
                // The old process may hang, or be in a transaction.
                application.program =
                    Program::start(driver, &play.router()?, &application.database).await?;
            }
            report(driver, &format!("{check:?}"), outcome);
        }
        match application.before_switchover().await {
            Ok(ids) => idle.push((application, ids)),
            Err(error) => report(driver, "before the switchover", Err(error)),
        }
    }
    switch_over(&play).await?;
    for (application, ids) in &mut idle {
        report(application.driver, "after the switchover", application.after_switchover(ids).await);
    }
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    for (application, _) in idle {
        let select =
            format!("SELECT CONCAT(id, ',', v) FROM {}.t ORDER BY id", application.database);
        let rows = sql::rows::<String>(&play.source()?, &select).await?.join(";");
        ensure!(rows == FINAL_ROWS, "{} has left {rows}", application.driver.name);
    }
    compare::all_equal(&play).await?;
    play.end().await
}

async fn start<'a>(
    play: &'a Playground,
    driver: &'a Driver,
    database: String,
) -> Result<Application<'a>> {
    let (create, enter) = (format!("CREATE DATABASE {database}"), format!("USE {database}"));
    sql::run(&play.source()?, &[&[create.as_str(), &enter], &SCHEMA[..]].concat()).await?;
    compare::caught_up(play).await?;
    let program = Program::start(driver, &play.router()?, &database).await;
    Ok(Application { play, driver, program: program.context(driver.name.clone())?, database })
}

/// Returns when the former source serves reads.
async fn switch_over(play: &Playground) -> Result<()> {
    compare::caught_up(play).await?;
    promotable(play, "s2").await?;
    subcommand(play, &["switchover", "--to", "s2"]).await?;
    protected(play, "s1").await?;
    follows(play, "s1").await?;
    wait::until("the playground shows it", SOON, async || {
        ensure!(play.source()?.name == "s2" && !play.replicas()?.is_empty(), "not yet");
        Ok(())
    })
    .await
}
