//! SQLAlchemy's own tests for a dialect, at a server and through the router: each ends the same way.

use std::time::Duration;

use tokio::process::Command;

use super::clients::{At, run_within, same_lines};
use super::{start, start_reference};
use crate::support::environment::cache;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Result, compare, ensure, on_both_flavors, sql};

on_both_flavors! { #[long] an_orms_own_tests_end_the_same }

/// What the tests want to find.
const DATABASES: [&str; 3] = ["test", "test_schema", "test_schema_2"];
/// They take some seconds, and much longer on a busy machine.
const TESTS_MAX: Duration = Duration::from_secs(270);
/// One test reads on one connection what it has written on another.
const STRONG: &str = "&init_command=SET%20plimsoll_consistency%3D'strong'";

async fn an_orms_own_tests_end_the_same(flavor: Flavor) -> Result<()> {
    let reference = start_reference(flavor, &[]).await?;
    let alone = reference.source()?;
    let expected = tests(flavor, &alone, &At::server(&alone), "").await?;
    reference.end().await?;
    let play = start(flavor).await?;
    let source = play.source()?;
    let through = At { port: play.router()?.port, ..At::server(&source) };
    let outcomes = tests(flavor, &source, &through, STRONG).await?;
    let passed = expected.lines().filter(|line| line.starts_with("PASSED")).count();
    println!("{passed} tests pass at the server");
    ensure!(passed > 100, "{expected}");
    same_lines(&outcomes, &expected)?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// One line for each test.
async fn tests(flavor: Flavor, source: &Server, at: &At<'_>, options: &str) -> Result<String> {
    let create = DATABASES.map(|name| format!("CREATE DATABASE {name} CHARACTER SET utf8mb4"));
    sql::run(source, &create.each_ref().map(String::as_str)).await?;
    let At { host, port, user, password } = at;
    let login = format!("{user}:{password}@{host}:{port}/test?charset=utf8mb4{options}");
    let mut command = Command::new(cache()?.join("orm/bin/python"));
    command.args(["-m", "pytest", "-p", "no:cacheprovider", "--quiet", "--tb=no", "-rpfEsxX"]);
    command.args(["--dburi", &format!("{flavor}+pymysql://{login}"), "test_suite.py"]);
    // Lines are not cut off, and nothing is written beside the sources.
    command
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/servers/router/orm"))
        .env("CI", "1")
        .env("PYTHONDONTWRITEBYTECODE", "1");
    let said = run_within(TESTS_MAX, command, b"").await.context("SQLAlchemy's tests")?;
    let drop = DATABASES.map(|name| format!("DROP DATABASE {name}"));
    sql::run(source, &drop.each_ref().map(String::as_str)).await?;
    let outcomes = ["PASSED", "FAILED", "ERROR", "SKIPPED", "XFAIL", "XPASS"];
    let outcomes = said.lines().filter(|line| outcomes.iter().any(|one| line.starts_with(one)));
    Ok(outcomes.collect::<Vec<_>>().join("\n"))
}
