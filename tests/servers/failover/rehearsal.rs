//! Status says beforehand what would stop a failover, or change the application's results after one.

use serde_json::{Value, json};

use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Flavor, Playground, Result, Signal, ensure, on_both_flavors, operator, sql};

on_both_flavors! { #[long] a_refused_login_and_different_settings_are_named }
on_postgres!(a_refused_login_and_different_settings_are_named_on_postgres);

const REFUSED: &str = "a new session of its agent fails";

fn differences(status: &Value) -> String {
    status["members"][1]["differences"].to_string()
}

/// Every open session still works.
async fn nobody_can_be_promoted(play: &Playground) -> Result<()> {
    operator::not_promotable(play, "s2", REFUSED).await?;
    let status = operator::alarm(play, "PLM202", REFUSED).await?;
    let risk = json!({ "member": "s1", "failure": "the source s1 fails", "reason": "no replica can be promoted" });
    ensure!(status["risks"][0] == risk, "{status}");
    let (_, metrics) = crate::support::http::get(&play.coordinator()?, "/metrics").await?;
    ensure!(metrics.contains("plimsoll_cluster_risks 1\n"), "{metrics}");
    Ok(())
}

async fn a_refused_login_and_different_settings_are_named(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--promote", "auto"]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    sql::run(&s2, &["SET GLOBAL time_zone='+09:00', GLOBAL sql_mode=''"]).await?;
    let status = operator::status(&play, "the differences", |now| {
        ["time_zone: '+09:00', but 'SYSTEM' at the source", "sql_mode: ''", "offset from UTC"]
            .iter()
            .all(|words| differences(now).contains(words))
    });
    let status = status.await?;
    ensure!(status["members"][1]["differences"].as_array().map(Vec::len) == Some(3), "{status}");
    let shown = operator::subcommand(&play, &["status"]).await?;
    ensure!(shown.contains("s2 in time_zone"), "{shown}");
    operator::not_promotable(&play, "s2", "other results: the offset from UTC").await?;
    sql::run(&s2, &["SET GLOBAL time_zone='SYSTEM'"]).await?;
    operator::not_promotable(&play, "s2", "other results: sql_mode is ''").await?;
    sql::run(&s2, &["SET GLOBAL sql_mode=DEFAULT, GLOBAL innodb_strict_mode=0"]).await?;
    operator::status(&play, "other differences are only shown", |now| {
        differences(now).contains("innodb_strict_mode") && now["risks"] == json!([])
    })
    .await?;

    sql::run(&s1, &["ALTER USER plimsoll@'%' ACCOUNT LOCK"]).await?;
    nobody_can_be_promoted(&play).await?;
    sql::run(&s1, &["ALTER USER plimsoll@'%' ACCOUNT UNLOCK"]).await?;
    let unlogged = "SET sql_log_bin=0";
    sql::run(&s2, &[unlogged, "REVOKE REPLICATION SLAVE ON *.* FROM plimsoll@'%'"]).await?;
    operator::not_promotable(&play, "s2", "lacks REPLICATION SLAVE").await?;
    sql::run(&s2, &[unlogged, "GRANT REPLICATION SLAVE ON *.* TO plimsoll@'%'"]).await?;
    operator::status(&play, "nothing is at risk", |now| now["risks"] == json!([])).await?;

    play.signal("witness-1", Signal::Kill).await?;
    operator::status(&play, "both servers are needed", |now| {
        let failures: Vec<&Value> = (0..3).map(|index| &now["risks"][index]["failure"]).collect();
        json!(failures) == json!(["the host of s1 is lost", "the host of s2 is lost", null])
    })
    .await?;
    play.restart("witness-1").await?;

    // Enough for a replica's agent, but not for a source's. Last, since a refused login at the source is a risk for a minute.
    let limit = |most: u32| format!("ALTER USER plimsoll@'%' WITH MAX_USER_CONNECTIONS {most}");
    sql::run(&play.source()?, &[&limit(6)]).await?;
    operator::not_promotable(&play, "s2", "allows this account 6 connections").await?;
    operator::alarm(&play, "PLM202", &format!("s1: {REFUSED}")).await?;
    sql::run(&play.source()?, &[&limit(0)]).await?;
    play.end().await
}

async fn a_refused_login_and_different_settings_are_named_on_postgres() -> Result<()> {
    let cluster = Cluster::start_with_witness(&["--promote", "auto"]).await?;
    cluster.set("s2", "TimeZone", "Asia/Tokyo").await?;
    operator::status(&cluster, "the difference", |now| {
        differences(now).starts_with("[\"TimeZone: 'Asia/Tokyo'")
    })
    .await?;
    operator::not_promotable(&cluster, "s2", "other results: the offset from UTC").await?;
    // Another name with the same offsets.
    cluster.set("s1", "TimeZone", "Asia/Seoul").await?;
    operator::status(&cluster, "nothing is at risk", |now| now["risks"] == json!([])).await?;
    cluster.rows("s1", "ALTER ROLE plimsoll NOLOGIN").await?;
    nobody_can_be_promoted(&cluster).await?;
    cluster.rows("s1", "ALTER ROLE plimsoll LOGIN").await?;
    cluster.end().await
}
