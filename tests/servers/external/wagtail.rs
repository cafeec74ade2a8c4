//! A Wagtail site is moved as docs/start/move-to-postgresql.md says. wagtail_site.py uses it on both servers.

use std::fs;
use std::path::Path;

use tokio::process::Command;

use super::job::Job;
use super::server::{Kind, PASSWORD, Server};
use crate::servers::router::clients::run_within;
use crate::support::environment::{cache, server_directory};
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Flavor, Result, Signal, TEST_MAX, ensure, on_both_flavors};

on_both_flavors!(
    #[long]
    a_site_moves_to_postgresql
);

const MANUAL: &str = include_str!("../../../docs/start/move-to-postgresql.md");

async fn python(site: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(cache()?.join("wagtail/bin/python"));
    command.args(arguments).current_dir(site).env("PYTHONPATH", site);
    let output = run_within(TEST_MAX, command, b"").await?;
    ensure!(output.ends_with("exit status: 0"), "{arguments:?}: {output}");
    Ok(output)
}

/// The project's settings import this file.
fn set_database(site: &Path, engine: &str, login: [&str; 3], port: u16) -> Result<()> {
    let [name, user, password] = login;
    let text = format!(
        "DATABASES = {{'default': {{'ENGINE': 'django.db.backends.{engine}', 'NAME': {name:?}, 'USER': {user:?}, \
         'PASSWORD': {password:?}, 'HOST': '127.0.0.1', 'PORT': {port}}}}}\n"
    );
    Ok(fs::write(site.join("cms/settings/local.py"), text)?)
}

/// The manual's line that has these words.
fn line_with(words: &str) -> Result<&'static str> {
    MANUAL
        .lines()
        .map(str::trim)
        .find(|line| line.contains(words))
        .with_context(|| format!("the manual lacks {words}"))
}

async fn a_site_moves_to_postgresql(flavor: Flavor) -> Result<()> {
    let kind = if flavor == Flavor::Mariadb { Kind::Mariadb } else { Kind::Mysql };
    let options = "general_log=OFF\ninnodb_flush_log_at_trx_commit=2\nsync_binlog=0";
    let (server, postgres) =
        tokio::try_join!(Server::start(kind, 1, options), Standalone::start(&[]))?;
    let (home, script) = (
        server_directory()?,
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/servers/external/wagtail_site.py"),
    );
    let site = home.path();
    server.run("CREATE DATABASE shop CHARACTER SET utf8mb4").await?;
    python(site, &["-m", "wagtail.bin.wagtail", "start", "cms", "."]).await?;
    set_database(site, "mysql", ["shop", "admin", PASSWORD], server.port)?;
    python(site, &[script, "install"]).await?;
    python(site, &[script, "use", "first"]).await?;

    server.run(line_with("GRANT SHOW VIEW")?.trim_end_matches(';')).await?;
    let command = |words| {
        let line = line_with(words)?.trim_start_matches("plimsoll ");
        let line = line.replace("db.example", &format!("127.0.0.1:{}", server.port));
        anyhow::Ok(line.replace("app@localhost", &format!("plimsoll@{}", postgres.address)))
    };
    let mut mirror = Job::new(&command("plimsoll mirror mysql://")?)?;
    mirror.says("applying").await?;
    let before = python(site, &[script, "use", "second"]).await?;
    mirror.stop(Signal::Interrupt).await?;
    mirror.arguments = command("/app --finish")?.split(' ').map(str::to_owned).collect();
    mirror.start()?;
    let said = mirror.finishes().await?;
    let app = postgres.connect(Role::Owner).await?;
    let keys = "SELECT count(*) FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = 'shop'";
    let valid =
        rows(&app, "SELECT count(*) FROM pg_constraint WHERE contype = 'f' AND convalidated")
            .await?;
    ensure!(valid == server.rows(keys).await? && !said.contains("warning:"), "{valid:?}: {said}");
    drop(server);

    set_database(
        site,
        "postgresql",
        ["app", "plimsoll", Standalone::PASSWORD],
        postgres.address.port(),
    )?;
    let left = fs::read_to_string(mirror.path("app-remaining.sql"))?;
    let duration = left.lines().find(|line| line.contains("ALTER \"took\" TYPE interval"));
    rows(&app, duration.with_context(|| left.clone())?.trim_start_matches("--")).await?;
    let after = python(site, &[script, "show"]).await?;
    let content = |output: &str| {
        output.lines().filter(|it| it.starts_with("row ")).map(str::to_owned).collect::<Vec<_>>()
    };
    let (before, after) = (content(&before), content(&after));
    let changed: Vec<_> =
        before.iter().zip(&after).filter(|(old, new)| old != new).take(5).collect();
    ensure!(
        before.len() > 100 && before.len() == after.len() && changed.is_empty(),
        "{} rows: {changed:#?}",
        after.len()
    );

    rows(&app, line_with("DROP TABLE wagtailsearch_indexentry")?).await?;
    for step in line_with("manage.py migrate")?.split(" && ") {
        python(site, &Vec::from_iter(step.split(' ').skip(1))).await?;
    }
    python(site, &[script, "use", "third"]).await?;
    python(site, &[script, "migrate_again"]).await.map(drop)
}
