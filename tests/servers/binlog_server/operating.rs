//! Slow readers, status and metrics, and the tools that watch replication.

use serde_json::Value;
use tokio::process::Command;

use super::dump::{self, Dump, XID};
use super::readers::Process;
use super::{FIRST_FILE, create_shop, insert, router, stop_applying};
use crate::support::operator::{self, SOON};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, process,
    sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_stalled_reader_is_shown_and_delays_no_commit,
    #[long_on_mysql] pt_online_schema_change_waits_for_a_lagging_replica;
    mariadb: a_taken_port_does_not_stop_the_agent,
        a_missing_certificate_does_not_stop_the_agent,
        the_router_moves_a_dump_from_a_frozen_member
}

/// The reader with this `server_id`, and its member.
fn reader(status: &Value, server_id: u32) -> Option<(&str, &Value)> {
    status["members"].as_array()?.iter().find_map(|member| {
        let readers = member["binlog"]["readers"].as_array()?;
        Some((member["name"].as_str()?, readers.iter().find(|one| one["server_id"] == server_id)?))
    })
}

async fn a_stalled_reader_is_shown_and_delays_no_commit(flavor: Flavor) -> Result<()> {
    const ROWS: u64 = 300;
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, at) = (play.source()?, play.server("s2")?.binlog_port());
    create_shop(&source).await?;
    let mut client = dump::log_in(&at).await?;
    client.query("SET net_write_timeout = 600").await?;
    let mut stalled = Dump::request(client, FIRST_FILE, 77).await?;
    let mut client = dump::log_in(&at).await?;
    client.query("SET net_write_timeout = 1").await?;
    let mut impatient = Dump::request(client, FIRST_FILE, 78).await?;
    let write = async |ids: std::ops::Range<u64>| {
        let insert = |id| format!("INSERT INTO shop.orders VALUES ({id}, REPEAT('x', 500000))");
        let inserts: Vec<String> = ids.map(insert).collect();
        sql::run(&source, &inserts.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        compare::caught_up(&play).await?;
        // Its own memory, without mapped files.
        process::memory(play.pid_of("s2-agent")?, "RssAnon")
    };
    // Every COMMIT needs s2.
    let (before, after) = (write(0..60).await?, write(60..ROWS).await?);
    ensure!(after < before + (60 << 20), "120 MB of binlog took {before} bytes to {after}");

    let lags = |now: &Value| {
        reader(now, 78).is_none()
            && reader(now, 77).is_some_and(|(member, reader)| {
                member == "s2"
                    && reader["lag_ms"].as_u64() > Some(1000)
                    && reader["lag_records"].as_u64() > Some(200)
            })
    };
    operator::status(&play, "the reader lags", lags).await?;
    let printed = operator::subcommand(&play, &["status"]).await?;
    ensure!(printed.contains("server_id 77 (player@127.0.0.1) on s2 at plimsoll."), "{printed}");
    ensure!(printed.contains(&format!("127.0.0.1:{}", at.port)), "{printed}");
    let metrics = http::get(&play.coordinator()?, "/metrics").await?.1;
    let lag = "plimsoll_binlog_reader_lag_seconds{member=\"s2\",server_id=\"77\"} ";
    let lag = metrics.lines().find_map(|line| line.strip_prefix(lag)?.parse::<f64>().ok());
    ensure!(
        lag > Some(1.0) && metrics.contains("plimsoll_binlog_readers{member=\"s2\"} 1"),
        "{metrics}"
    );
    ensure!(impatient.until(|_| false).await.is_err(), "net_write_timeout has no effect");

    // A dump does not need the member's server.
    play.signal("s2", Signal::Kill).await?;
    for _ in 0..ROWS {
        stalled.until(|event| event.kind() == XID).await?;
    }
    let caught_up = |now: &Value| reader(now, 77).is_some_and(|(_, one)| one["lag_records"] == 0);
    operator::status(&play, "the reader has caught up", caught_up).await?;
    drop(stalled);
    wait::until("its lag is no longer reported", SOON, async || {
        let metrics = http::get(&play.coordinator()?, "/metrics").await?.1;
        ensure!(!metrics.contains("server_id=\"77\""), "{metrics}");
        Ok(())
    })
    .await?;
    play.end().await
}

async fn a_taken_port_does_not_stop_the_agent(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let at = play.source()?.binlog_port();
    play.signal("s1-agent", Signal::Kill).await?;
    let taken = std::net::TcpListener::bind((at.host.as_str(), at.port))?;
    play.restart("s1-agent").await?;
    operator::alarm(&play, "PLM321", "agent.binlog.listen").await?;
    create_shop(&play.source()?).await?;
    drop(taken);
    wait::until("the port opens", SOON, async || dump::events(&at, FIRST_FILE).await).await?;
    play.end().await
}

async fn a_missing_certificate_does_not_stop_the_agent(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let table = "[agent.binlog.tls]\ncert = \"own.pem\"\nkey = \"own.key\"\n[agent.server]";
    operator::edit(&play, "s1-agent", "[agent.server]", table)?;
    play.restart("s1-agent").await?;
    operator::alarm(&play, "PLM321", "own.pem").await?;
    create_shop(&play.source()?).await?;
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let file = operator::config(&play, "s1-agent");
    std::fs::write(file.with_file_name("own.key"), own.signing_key.serialize_pem())?;
    std::fs::write(file.with_file_name("own.pem"), own.cert.pem())?;
    let at = play.source()?.binlog_port();
    wait::until("the port opens", SOON, async || dump::events(&at, FIRST_FILE).await).await?;
    play.end().await
}

async fn the_router_moves_a_dump_from_a_frozen_member(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--routers", "1"]).await?;
    let (source, at) = (play.source()?, router(&play)?);
    create_shop(&source).await?;
    let mut dump = wait::until("the router prefers the replica", SOON, async || {
        let dump = Dump::open(&at, FIRST_FILE, 77).await?;
        let status = operator::status(&play, "the reader", |now| reader(now, 77).is_some()).await?;
        ensure!(reader(&status, 77).is_some_and(|(member, _)| member == "s2"), "{status}");
        Ok(dump)
    })
    .await?;
    play.signal("s2-agent", Signal::Stop).await?;
    insert(&source, 1).await?;
    let ended = tokio::time::timeout(SOON, dump.until(|event| event.kind() == XID)).await?;
    ensure!(ended.is_err(), "a frozen agent has sent a transaction");
    ensure!(dump::events(&at, FIRST_FILE).await?.iter().any(|event| event.kind() == XID));
    play.signal("s2-agent", Signal::Continue).await?;
    play.end().await
}

async fn pt_online_schema_change_waits_for_a_lagging_replica(flavor: Flavor) -> Result<()> {
    // Debian's version sends `SHOW SLAVE STATUS`, which MySQL 8.4 has removed.
    let version = if flavor == Flavor::Mysql { "8.0" } else { "10.11" };
    let play = Playground::start_pair(flavor, &["--server-version", version]).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    create_shop(&source).await?;
    insert(&source, 1).await?;
    let tool = |name: &str, alter: &str, more: &[&str]| {
        let dsn = format!(
            "h=127.0.0.1,P={},u={},p={},D=shop,t=orders",
            source.port, source.user, source.password
        );
        let mut command = Command::new("sh");
        command.args([
            "-c",
            "pt-online-schema-change \"$@\" 2>&1; echo status $?; exec sleep 600",
            "sh",
        ]);
        command.args([
            "--execute",
            "--no-version-check",
            "--progress=time,1",
            "--alter",
            alter,
            &dsn,
        ]);
        Process::spawn(&play, name, command.args(more))
    };
    let has_ended = |output: &str| output.contains("\nstatus ");

    let output = tool("default", "ADD a INT", &[])?.output(has_ended).await?;
    ensure!(output.ends_with("status 0\n") && !output.contains("Cannot connect"), "{output}");

    let page = include_str!("../../../docs/start/migration.md");
    let setup =
        page.split("```").find_map(|block| block.strip_prefix("sql\nCREATE DATABASE percona"));
    let setup = format!("CREATE DATABASE percona{}", setup.context("no DSN table in the manual")?);
    let port = s2.binlog_port().port;
    let setup = setup
        .replace("h=db2,P=7306", &format!("h=127.0.0.1,P={port}"))
        .replace(", ('h=db3,P=7306')", "");
    sql::run(&source, &[&setup]).await?;
    let options =
        page.lines().find(|line| line.starts_with("--recursion-method")).context("no options")?;
    compare::caught_up(&play).await?;
    let lock = stop_applying(&s2).await?;
    insert(&source, 2).await?;
    wait::until("the replica reports its lag", SOON, async || {
        let row =
            sql::rows::<mysql_async::Row>(&s2.binlog_port(), "SHOW SLAVE STATUS").await?.pop();
        let lag = row.and_then(|row| row.get::<u64, _>("Seconds_Behind_Master"));
        ensure!(lag > Some(1), "{lag:?}");
        Ok(())
    })
    .await?;
    let mut waiting = tool("lagging", "ADD b INT", &options.split(' ').collect::<Vec<_>>())?;
    let output = waiting.output(|output| output.contains("Waiting") || has_ended(output)).await?;
    ensure!(!has_ended(&output), "{output}");
    lock.disconnect().await?;
    let output = waiting.output(has_ended).await?;
    ensure!(output.ends_with("status 0\n"), "{output}");
    compare::all_equal(&play).await?;
    play.end().await
}
