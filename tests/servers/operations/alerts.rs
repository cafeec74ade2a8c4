//! `ops/alerts.yml` and `ops/grafana.json`: the rules pass their tests, and real processes export every metric used.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use crate::roles::authority::Authority;
use crate::roles::process::Roles;
use crate::servers::binlog_server::dump::Dump;
use crate::support::environment::cache;
use crate::support::ledger::Ledger;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, operator, programs, run, wait,
};

#[tokio::test]
async fn promtool_accepts_the_rules_and_their_tests() -> Result<()> {
    let promtool = cache()?.join("promtool/usr/bin/promtool");
    ensure!(promtool.exists(), "{} is missing; run `cargo xtask servers`", promtool.display());
    for (action, file) in
        [("check", "ops/alerts.yml"), ("test", "tests/servers/operations/alerts.test.yml")]
    {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        programs::run(Command::new(&promtool).args([action, "rules"]).arg(file)).await?;
    }
    Ok(())
}

#[test]
fn alerts_and_grafana_use_metrics_that_exist() {
    run(Flavor::Mariadb, alerts);
}

async fn alerts(flavor: Flavor) -> Result<()> {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("ops/alerts.yml");
    let mut wanted = metrics_of_rules(&std::fs::read_to_string(rules)?);
    ensure!(wanted.len() > 10 && wanted.contains("plimsoll_protected"), "{wanted:?}");
    wanted.extend(metrics_of_grafana()?);

    let mut found = BTreeSet::new();
    // The playground has no certificates.
    let tls = "[cluster.tls]\nca = \"ca.pem\"\ncert = \"p.pem\"\nkey = \"p.key\"\n\n\
               [http]\nopen = true\n";
    let mut roles = Roles::new(tls)?;
    Authority::new(&roles, "ca")?.sign(&roles, "p", 90)?;
    roles.start(async |port| http::get(port, "/healthz").await.is_ok()).await?;
    for port in &roles.ports {
        let shown = metrics_shown(port).await?;
        ensure!(shown.contains("plimsoll_certificate_expiry_seconds"), "{port}: {shown:?}");
        found.extend(shown);
    }
    drop(roles);

    let play = Playground::start_with(flavor, &["--routers", "1"]).await?;
    let ledger = Ledger::start(&play.source()?, 1).await?;
    ledger.grows(20, Duration::from_secs(30)).await?;
    ledger.stop().await?;
    let _reader = Dump::open(&play.source()?.binlog_port(), "", 77).await?;
    let retention = serde_json::json!({ "server_id": 77, "keep": true });
    http::post(&play.source()?.agent.http, "/v1/binlog/retention", retention).await?;
    let servers = play.ready()?.servers;
    let mut ports: Vec<String> = servers.into_iter().map(|server| server.agent.http).collect();
    ports.extend([play.coordinator()?, play.router()?.monitoring]);
    // Some metrics appear only with the first periodic check.
    wait::until("every metric is shown", Duration::from_secs(30), async || {
        for port in &ports {
            found.extend(metrics_shown(port).await?);
        }
        let unknown: Vec<&String> = wanted.difference(&found).collect();
        ensure!(unknown.is_empty(), "no process shows {unknown:?}; there are {found:?}");
        Ok(())
    })
    .await?;
    for (command, paused) in [("pause", 1), ("resume", 0)] {
        operator::subcommand(&play, &[command]).await?;
        let (_, text) = http::get(&play.coordinator()?, "/metrics").await?;
        ensure!(text.contains(&format!("\nplimsoll_cluster_failover_paused {paused}\n")), "{text}");
    }
    // An agent that cannot read its server's position reports an alarm, and no lag.
    play.signal("s2", Signal::Kill).await?;
    play.restart("s2-agent").await?;
    wait::until("the lag of s2 is unknown", Duration::from_secs(30), async || {
        let (_, text) = http::get(&play.server("s2")?.agent.http, "/metrics").await?;
        ensure!(text.contains("\nplimsoll_alarm{topic=\"applier\"} 1\n"), "{text}");
        ensure!(!text.contains("\nplimsoll_commit_lsn 0\n"), "no commit is known yet");
        ensure!(!text.contains("\nplimsoll_lag_seconds "), "it reports a lag");
        let (_, text) = http::get(&play.server("s2")?.agent.http, "/v1/throttle").await?;
        ensure!(text.contains("\"lag_seconds\":null"), "{text}");
        Ok(())
    })
    .await?;
    play.end().await
}

/// Names of the samples.
async fn metrics_shown(port: &str) -> Result<BTreeSet<String>> {
    let (status, text) = http::get(port, "/metrics").await?;
    ensure!(status == 200, "{port}: {status}");
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let name = |line: &str| line.split(['{', ' ']).next().unwrap_or_default().to_owned();
    Ok(samples.map(name).filter(|name| !name.is_empty()).collect())
}

/// Every metric in an `expr`, on its line or in the block below it.
fn metrics_of_rules(rules: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut lines = rules.lines();
    while let Some(line) = lines.next() {
        let Some(expr) = line.trim_start().strip_prefix("expr:") else { continue };
        let block = if expr.trim() == "|" { lines.next().unwrap_or_default() } else { expr };
        found.extend(metrics_of_expression(block));
    }
    found
}

/// Every metric in a panel's queries and in the query for the scrape job.
fn metrics_of_grafana() -> Result<BTreeSet<String>> {
    let dashboard: serde_json::Value =
        serde_json::from_str(include_str!("../../../ops/grafana.json"))?;
    let job = dashboard["templating"]["list"][1]["query"].as_str().context("no job variable")?;
    let mut found = metrics_of_expression(job);
    for panel in dashboard["panels"].as_array().context("no panels")? {
        for target in panel["targets"].as_array().context("a panel without queries")? {
            let metrics = metrics_of_expression(target["expr"].as_str().unwrap_or_default());
            ensure!(!metrics.is_empty(), "no metric in {target}");
            found.extend(metrics);
        }
    }
    Ok(found)
}

/// Words of PromQL and Grafana, labels, and Prometheus' own metric of a scrape.
const OTHERS: [&str; 21] = [
    "and",
    "by",
    "changes",
    "consumer",
    "count",
    "group_left",
    "histogram_quantile",
    "ignoring",
    "increase",
    "instance",
    "job",
    "label_values",
    "le",
    "max",
    "max_over_time",
    "member",
    "predict_linear",
    "rate",
    "server_id",
    "sum",
    "up",
];

/// Identifiers that are neither labels, nor in quotes, nor units of a number, nor known words.
fn metrics_of_expression(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let (mut depth, mut word) = (0, String::new());
    for character in text.chars().chain([' ']) {
        match character {
            '{' | '[' => depth += 1,
            '}' | ']' => depth -= 1,
            _ => {}
        }
        let part = character.is_ascii_alphanumeric() || character == '_' || character == ':';
        if part && depth == 0 {
            word.push(character);
            continue;
        }
        let word = std::mem::take(&mut word);
        let number = word.starts_with(|first: char| first.is_ascii_digit());
        if !word.is_empty() && !number && !OTHERS.contains(&&*word) {
            found.insert(word);
        }
    }
    found
}

#[test]
fn metrics_are_found_in_expressions() {
    let text = "        expr: |\n          histogram_quantile(0.99, sum by (le) (rate(a_bucket[5m]))) \
                > 1e3\n        expr: b{topic=\"c\"} * d_e < 14 * 86400\n        expr: up == 0\n";
    let found: Vec<String> = metrics_of_rules(text).into_iter().collect();
    assert_eq!(found, ["a_bucket", "b", "d_e"]);
}
