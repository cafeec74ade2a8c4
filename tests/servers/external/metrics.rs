//! `--metrics`: the lag and the health of `tail --source` and `mirror`.

use std::io::PipeReader;
use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::environment::cache;
use crate::support::operator::SOON;
use crate::support::ports::free_address;
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, Signal, ensure, http, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, a_feed_s_lag_counts_from_the_commit a_mirror_s_lag_counts_from_the_commit);

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT); \
    CREATE TABLE shop.other (id INT)";
/// MariaDB logs the session's time as that of the commit.
const AN_HOUR_AGO: &str = "SET timestamp = UNIX_TIMESTAMP() - 3600";

fn sample(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Waits until the lag fits, and there is an error or none, in both routes. Returns the metrics.
async fn shows(job: &Job, at: &str, lag: fn(f64) -> bool, fails: bool) -> Result<String> {
    let shown = wait::until("the metrics fit", SOON, async || {
        let ((_, text), health) =
            (http::get(at, "/metrics").await?, http::get(at, "/healthz").await?);
        ensure!(sample(&text, "plimsoll_delivery_lag_seconds").is_some_and(lag), "{text}");
        let errors = sample(&text, "plimsoll_delivery_errors").context("no count")?;
        ensure!(
            (errors > 0.0) == fails && health.0 == if fails { 503 } else { 200 },
            "{text}{health:?}"
        );
        for code in health.1.lines().filter_map(|line| Some(line.split_once(':')?.0)) {
            let name = format!("plimsoll_delivery_error{{code=\"{code}\"}}");
            ensure!(
                sample(&text, &name) == Some(1.0) && job.said().contains(code),
                "{code}: {text}"
            );
        }
        ensure!(!(health.1 + &text).contains("shop"), "a name is shown");
        Ok(text)
    });
    shown.await.with_context(|| job.said())
}

fn is_zero(lag: f64) -> bool {
    lag == 0.0
}

fn is_an_hour(lag: f64) -> bool {
    (3600.0..7200.0).contains(&lag)
}

/// The source's last commit is an hour old, and is delivered.
fn is_recent(lag: f64) -> bool {
    lag > 0.0 && lag < 3600.0
}

fn drain(mut pipe: PipeReader) {
    std::thread::spawn(move || std::io::copy(&mut pipe, &mut std::io::sink()));
}

async fn promtool_accepts(text: &str) -> Result<()> {
    let mut promtool = Command::new(cache()?.join("promtool/usr/bin/promtool"));
    promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = promtool.spawn()?;
    promtool.stdin.take().context("no input")?.write_all(text.as_bytes()).await?;
    let done = promtool.wait_with_output().await?;
    ensure!(done.status.success(), "{}: {text}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}

async fn a_feed_s_lag_counts_from_the_commit(_: Flavor) -> Result<()> {
    let (mut server, at) = (Server::start(Kind::Mariadb, 1, "").await?, free_address()?);
    server.run(SHOP).await?;
    let url = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let line = format!("tail --source {url} --tables shop.t --metrics {at}");
    let (mut tail, _unread) = Job::piped(&line, None)?;
    shows(&tail, &at, is_zero, false).await.context("idle")?;
    for path in ["/", "/v1/status", "/v1/changes?from=earliest", "/readyz"] {
        ensure!(http::get(&at, path).await?.0 == 404, "{path} is served");
    }
    Job::new(&line)?.fails_with("--metrics: cannot listen on").await?;

    // More than a pipe holds.
    server
        .run(&format!("{AN_HOUR_AGO}; INSERT INTO shop.t VALUES (1, REPEAT('x', 3000000))"))
        .await?;
    shows(&tail, &at, is_an_hour, false).await.context("a stalled reader")?;
    tail.stop(Signal::Kill).await?;
    let pipe = tail.start_piped()?;
    shows(&tail, &at, is_an_hour, false).await.context("after a restart")?;
    server.run(&format!("{AN_HOUR_AGO}; INSERT INTO shop.other VALUES (1)")).await?;
    drain(pipe);
    shows(&tail, &at, is_zero, false).await.context("a position that trails")?;

    server.kill();
    promtool_accepts(&shows(&tail, &at, is_recent, true).await.context("no source")?).await?;
    server.restart().await?;
    shows(&tail, &at, is_zero, false).await.context("the source is back").map(drop)
}

async fn a_mirror_s_lag_counts_from_the_commit(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "");
    let (server, mut postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let (port, to, at) = (server.port, postgres.address, free_address()?);
    let mut mirror = Job::new(&format!(
        "mirror mysql://reader@127.0.0.1:{port}/shop postgres://plimsoll@{to}/app --metrics {at}"
    ))?;
    shows(&mirror, &at, is_zero, false).await.context("idle")?;

    let blocker = postgres.connect(Role::Superuser).await?;
    blocker.batch_execute("BEGIN; LOCK TABLE shop.t IN SHARE MODE").await?;
    mirror.stop(Signal::Kill).await?;
    server.run(&format!("{AN_HOUR_AGO}; INSERT INTO shop.t VALUES (1, '')")).await?;
    mirror.start()?;
    shows(&mirror, &at, is_an_hour, true).await.context("blocked since before a restart")?;
    postgres.stop();
    mirror.says("PLM560").await?;
    shows(&mirror, &at, is_an_hour, true).await.context("no target")?;
    postgres.restart().await?;
    shows(&mirror, &at, is_zero, false).await.context("the target is back").map(drop)
}
