//! The middleware in `clients/`, in services that write through one router and read through another.
//!
//! A table lock keeps the only replica behind, so a read without the token is stale.

mod cases;
pub mod client;
mod postgres;
mod recorder;
mod service;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::try_join_all;
use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable;
use plimsoll_tower as tower;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use self::cases::Service;
pub use self::cases::forged;
use self::recorder::Recorder;
use super::clients::run;
use crate::support::environment::cache;
use crate::support::playground::Router;
use crate::support::{Context, Flavor, Playground, Result, ensure, http, on_both_flavors, sql};

on_both_flavors! { #[long_same_on_both] middleware_carries_tokens_between_routers }

const SCHEMA: [&str; 5] = [
    "CREATE DATABASE h",
    "CREATE TABLE h.t (id INT PRIMARY KEY)",
    "CREATE TABLE h.item (id INT PRIMARY KEY, v VARCHAR(20))",
    "CREATE PROCEDURE h.insert_and_select (id INT) BEGIN SELECT 7; INSERT INTO h.t VALUES (id); END",
    "CREATE PROCEDURE h.insert_and_fail (id INT) \
     BEGIN INSERT INTO h.t VALUES (id); SIGNAL SQLSTATE '45000'; END",
];

/// Nearly every request opens a pool, which stays open.
pub const OPTIONS: [&str; 8] = [
    "--replicas",
    "1",
    "--routers",
    "2",
    "--consistency",
    "session",
    "--server-option",
    "max_connections=1000",
];

async fn middleware_carries_tokens_between_routers(flavor: Flavor) -> Result<()> {
    let options = [&OPTIONS[..], &["--postgres-agent-option", "include = ['shop.*']"]];
    let play = Playground::start_with_postgres(flavor, &options.concat()).await?;
    the_example_shows_stale_reads_only_without_the_header(&play).await?;
    postgres::a_read_waits_for_its_token(&play).await?;
    Box::pin(check_services(&play, env!("CARGO_MANIFEST_DIR").as_ref(), service::start)).await?;
    play.end().await
}

/// The Python and Node services, and their packages, come from the source tree `root`.
pub async fn check_services(
    play: &Playground,
    root: &Path,
    start_tower: impl AsyncFnOnce(OptsBuilder) -> Result<u16>,
) -> Result<()> {
    let (source, replica, routers) = (play.source()?, play.server("s2")?, play.ready()?.routers);
    let mut applied = Vec::new();
    for statement in SCHEMA {
        sql::run(&source, &[statement]).await?;
        applied.push(http::token(&source.agent.http).await?);
    }
    http::applied(&replica.agent.http, &applied[SCHEMA.len() - 1], Duration::from_secs(25)).await?;
    let mut lock = sql::connect(&replica).await?;
    lock.query_drop("LOCK TABLES h.t READ").await?;
    the_sqlalchemy_recipe_keeps_transactions(&routers).await?;

    let start_python = async |interface| {
        let mut command = python("tests/servers/router/header/service.py", interface)?;
        command.current_dir(root).env("PYTHONPATH", root.join("examples/python"));
        start(command, &routers[0]).await
    };
    let (_wsgi, wsgi) = start_python("wsgi").await?;
    let (_asgi, asgi) = start_python("asgi").await?;
    let mut node = with_libraries("node".into())?;
    node.current_dir(root).arg("tests/servers/router/header/service.js");
    let (_express, express) = start(node, &routers[0]).await?;
    let tower = start_tower(super::options(&routers[0])).await?;
    let ports = [("wsgi", wsgi), ("asgi", asgi), ("express", express), ("tower", tower)];

    let mut services = Vec::new();
    for (index, (name, port)) in ports.into_iter().enumerate() {
        services.push(Service {
            name,
            url: format!("http://127.0.0.1:{port}/"),
            other_url: format!("http://127.0.0.1:{}/", ports[(index + 1) % ports.len()].1),
            writer: Recorder::start(&routers[0]).await?,
            reader: Recorder::start(&routers[1]).await?,
            applied: applied.clone(),
        });
    }
    let checks = services.iter().map(async |one| Box::pin(one.check()).await.context(one.name));
    try_join_all(checks).await?;
    Ok(lock.disconnect().await?)
}

async fn the_example_shows_stale_reads_only_without_the_header(play: &Playground) -> Result<()> {
    let mut example = python("examples/services.py", "--ready-file")?;
    example.arg(play.home().join("ready.json"));
    let output = run(example, b"").await?;
    let (without, with) = output.split_once("With the header").context(output.clone())?;
    let fresh = "  0 of 10 reads were stale";
    ensure!(without.contains("reads were stale") && !without.contains(fresh), "{output}");
    ensure!(with.matches(fresh).count() == 2 && with.ends_with("exit status: 0"), "{output}");
    Ok(())
}

async fn the_sqlalchemy_recipe_keeps_transactions(routers: &[Router]) -> Result<()> {
    let mut command = with_libraries(cache()?.join("orm/bin/python"))?;
    command.arg("tests/servers/router/header/sqlalchemy_recipe.py");
    for Router { user, password, host, port, .. } in routers {
        command.arg(format!("mysql+pymysql://{user}:{password}@{host}:{port}/h"));
    }
    let output = run(command, b"").await?;
    ensure!(output.ends_with("exit status: 0"), "{output}");
    Ok(())
}

fn python(script: &str, argument: &str) -> Result<Command> {
    let mut command = with_libraries(cache()?.join("examples-python/bin/python"))?;
    command.args([script, argument]);
    Ok(command)
}

fn with_libraries(program: PathBuf) -> Result<Command> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(program);
    command.current_dir(root).env("NODE_PATH", cache()?.join("examples-node/node_modules"));
    command.env("PYTHONPATH", root.join("examples/python")).env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

/// Returns the service's process and port.
async fn start(mut command: Command, router: &Router) -> Result<(Child, u16)> {
    command.env("DB_USER", &router.user).env("DB_PASSWORD", &router.password);
    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let mut child = child.with_context(|| format!("{command:?}; run cargo xtask servers"))?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let port = lines.next_line().await?.with_context(|| format!("{command:?} has ended"))?;
    Ok((child, port.parse()?))
}
