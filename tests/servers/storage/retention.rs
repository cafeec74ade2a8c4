//! Retention: segments go when nobody needs them, and who needs them is named.

use std::time::Duration;

use mysql_async::Row;
use serde_json::Value;

use crate::support::playground::{NO_REPAIR, PLIMSOLL, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[same_on_both] segments_go_and_whoever_needs_them_is_named,
    #[same_on_both] who_is_given_up_is_told_the_way_out,
    #[long_on_mysql] a_consumer_keeps_what_was_prepared_before_its_place,
    #[same_on_both] a_source_s_new_log_begins_where_the_others_do,
}

const SOON: Duration = Duration::from_secs(30);

/// About 300 KiB of log: five segments.
pub async fn write(source: &Server) -> Result<()> {
    let value = format!("CONCAT({})", ["RANDOM_BYTES(1000)"; 8].join(", "));
    let insert =
        format!("INSERT INTO test.bulk (v) VALUES ({value}), ({value}), ({value}), ({value})");
    sql::run(source, &[&*insert; 10]).await
}

/// [`write`] where `keep_bytes` is 256 KiB. Binlog files are deleted whole, and the agent rotates them in the
/// background, so without the wait a busy machine puts several writes into one file.
pub async fn write_and_await_rotation(source: &Server) -> Result<()> {
    write(source).await?;
    wait::until("the agent rotates the binlog", SOON, async || {
        let files: Vec<Row> = sql::rows(source, "SHOW BINARY LOGS").await?;
        let bytes: u64 = files.last().and_then(|file| file.get(1)).context("no binlog file")?;
        ensure!(bytes <= 64 * 1024, "the current file has {bytes} bytes");
        Ok(())
    })
    .await
}

/// The `log` of an agent's status.
pub async fn log(server: &Server) -> Result<Value> {
    Ok(http::json(&server.agent.http, "/v1/status").await?["log"].clone())
}

pub async fn first(server: &Server) -> Result<u64> {
    let log = log(server).await?;
    log["first"].as_u64().with_context(|| format!("{}: {log}", server.name))
}

pub async fn begins_behind(server: &Server, lsn: u64) -> Result<()> {
    wait::until("old segments go", SOON, async || {
        let (first, log) = (first(server).await?, log(server).await?);
        ensure!(first > lsn, "{}: {log}, not behind {lsn}", server.name);
        Ok(())
    })
    .await
}

/// `plimsoll log verify`, beside the writer.
async fn sound(server: &Server) -> Result<()> {
    let mut verify = tokio::process::Command::new(PLIMSOLL);
    let done = verify.args(["log", "verify"]).arg(&server.agent.log).output().await?;
    ensure!(done.status.success(), "{}: {}", server.name, String::from_utf8_lossy(&done.stderr));
    Ok(())
}

async fn segments_go_and_whoever_needs_them_is_named(flavor: Flavor) -> Result<()> {
    let play = with_short_logs(flavor).await?;
    let (source, s2, s3) = (play.source()?, play.server("s2")?, play.server("s3")?);
    write_and_await_rotation(&source).await?;
    write_and_await_rotation(&source).await?;
    for server in [&source, &s2, &s3] {
        begins_behind(server, 1).await?;
    }

    // A member that is away holds what it lacks, at the others too, and is named.
    play.signal("s3-agent", Signal::Stop).await?;
    let status = http::json(&source.agent.http, "/v1/status").await?;
    let last = status["written"]["lsn"].as_u64().context("the log is empty")?;
    for _ in 0..4 {
        write_and_await_rotation(&source).await?;
    }
    for server in [&source, &s2] {
        wait::until("the stopped member is named", SOON, async || {
            let log = log(server).await?;
            let holder = &log["held_by"][0];
            ensure!(holder["name"] == "s3" && holder["kind"] == "member", "{log}");
            ensure!(log["held_bytes"].as_u64() > Some(300_000), "{log}");
            let metrics = http::get(&server.agent.http, "/metrics").await?.1;
            ensure!(!metrics.contains("plimsoll_log_held_bytes 0\n"), "{metrics}");
            Ok(())
        })
        .await?;
        let begins = first(server).await?;
        ensure!(begins <= last + 1, "{} begins at {begins}; s3 has at most {last}", server.name);
    }
    let held = first(&source).await?;
    play.signal("s3-agent", Signal::Continue).await?;
    for server in [&source, &s2, &s3] {
        begins_behind(server, held + 20).await?;
    }

    killed_while_segments_go(&play, &source, &s2).await?;
    replaced_from_where_the_log_begins(&play, &source, &s3).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

async fn killed_while_segments_go(play: &Playground, source: &Server, s2: &Server) -> Result<()> {
    for _ in 0..3 {
        let began = first(s2).await?;
        write_and_await_rotation(source).await?;
        wait::until("a segment goes", SOON, async || {
            ensure!(first(s2).await? > began, "still {began}");
            Ok(())
        })
        .await?;
        play.signal("s2-agent", Signal::Kill).await?;
        sound(s2).await?;
        play.restart("s2-agent").await?;
        wait::until("it is back", SOON, async || first(s2).await).await?;
    }
    sound(s2).await
}

/// `plimsoll member replace`, as soon as that can be.
pub async fn replaced(play: &Playground, name: &str) -> Result<()> {
    let coordinator = play.coordinator()?;
    wait::until("the member is replaced", SOON, async || {
        let mut replace = tokio::process::Command::new(PLIMSOLL);
        replace.args(["member", "replace", name, "--coordinator", &coordinator]);
        let done = replace.output().await?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    })
    .await
}

/// A new log folder cannot be filled from record 1 any more: it begins where the source's does.
async fn replaced_from_where_the_log_begins(
    play: &Playground,
    source: &Server,
    member: &Server,
) -> Result<()> {
    let agent = format!("{}-agent", member.name);
    play.signal(&agent, Signal::Kill).await?;
    std::fs::remove_dir_all(&member.agent.log)?;
    play.restart(&agent).await?;
    replaced(play, &member.name).await?;
    write(source).await?;
    let wanted = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
    wait::until("the new log has caught up", SOON, async || {
        let status = http::json(&member.agent.http, "/v1/status").await?;
        ensure!(status["visible"].as_u64() >= wanted, "{status}");
        ensure!(status["log"]["first"].as_u64() > Some(1), "{status}");
        Ok(())
    })
    .await?;
    sound(member).await
}

/// Agents with segments of 64 KiB, and of these a few.
async fn with_short_logs(flavor: Flavor) -> Result<Playground> {
    let options = ["segment = \"64KiB\"", "keep_bytes = \"256KiB\""];
    let options = options.map(|option| ["--agent-option", option]).concat();
    let play = Playground::start_with(flavor, &options).await?;
    let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)";
    sql::run(&play.source()?, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
    Ok(play)
}

/// Its changes are fed at its XA COMMIT, which the consumer has yet to see.
async fn a_consumer_keeps_what_was_prepared_before_its_place(flavor: Flavor) -> Result<()> {
    let play = with_short_logs(flavor).await?;
    let source = play.source()?;
    let tail = |more: &[&str]| {
        let mut tail = tokio::process::Command::new(PLIMSOLL);
        tail.args(["tail", "--consumer", "slow", "--agent", &source.agent.http]).args(more);
        tail.stdout(std::fs::File::create(play.dir().join("slow"))?).kill_on_drop(true);
        tail.spawn()
    };
    let opening = tail(&["--from", "latest", "--no-ack"])?;
    wait::until("the consumer has a place", SOON, async || {
        let known = http::json(&source.agent.http, "/v1/consumers").await?;
        ensure!(known["consumers"][0]["acknowledged"].is_u64(), "{known}");
        Ok(())
    })
    .await?;
    drop(opening);
    sql::run(
        &source,
        &[
            "CREATE TABLE test.x (id INT PRIMARY KEY)",
            "XA START 'held'",
            "INSERT INTO test.x VALUES (7)",
            "XA END 'held'",
            "XA PREPARE 'held'",
        ],
    )
    .await?;
    let prepared = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
    let prepared = prepared.context("visible")?;
    write_and_await_rotation(&source).await?;
    write_and_await_rotation(&source).await?;
    // Everything up to here, but for what is only prepared.
    let seen = serde_json::json!({ "token": http::token(&source.agent.http).await? });
    wait::until("it is visible in the source's log", SOON, async || {
        let seen = seen.clone();
        let (status, said) = http::post(&source.agent.http, "/v1/consumers/slow", seen).await?;
        ensure!(status == 200, "{status} {said}");
        Ok(())
    })
    .await?;
    wait::until("XA COMMIT from another session", SOON, async || {
        sql::run(&source, &["XA COMMIT 'held'"]).await
    })
    .await?;
    for _ in 0..3 {
        write_and_await_rotation(&source).await?;
    }
    compare::caught_up(&play).await?;
    for server in play.ready()?.servers {
        wait::until("the consumer is named", SOON, async || {
            let log = log(&server).await?;
            let held_by = log["held_by"].as_array().cloned().unwrap_or_default();
            ensure!(held_by.iter().any(|holder| holder["name"] == "slow"), "{log}");
            Ok(())
        })
        .await?;
        let first = first(&server).await?;
        ensure!(first <= prepared, "{}: its log begins with {first}", server.name);
    }
    let _tail = tail(&["--tables", "test.x", "--change-filters"])?;
    let line: Value = wait::until("the row is printed", SOON, async || {
        Ok(serde_json::from_slice(&std::fs::read(play.dir().join("slow"))?)?)
    })
    .await?;
    ensure!(line["after"]["id"] == 7, "{line}");
    // It has seen it: now the log may go on without.
    for server in play.ready()?.servers {
        begins_behind(&server, prepared).await?;
    }
    play.end().await
}

/// Its records from 1 on are nowhere any more.
async fn a_source_s_new_log_begins_where_the_others_do(flavor: Flavor) -> Result<()> {
    let play = with_short_logs(flavor).await?;
    let (source, s2, s3) = (play.source()?, play.server("s2")?, play.server("s3")?);
    write_and_await_rotation(&source).await?;
    write_and_await_rotation(&source).await?;
    for server in [&s2, &s3] {
        begins_behind(server, 1).await?;
    }
    replaced_from_where_the_log_begins(&play, &source, &source).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// The disk is nearly full, it seems: the member that is away is given up, and told the way out.
async fn who_is_given_up_is_told_the_way_out(flavor: Flavor) -> Result<()> {
    let options = ["segment = \"64KiB\"", "keep_free = \"1048576GiB\""];
    let options = options.map(|option| ["--agent-option", option]).concat();
    let play = Playground::start_with(flavor, &[&options[..], &NO_REPAIR].concat()).await?;
    let (source, s3) = (play.source()?, play.server("s3")?);
    let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)";
    sql::run(&source, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
    write(&source).await?;
    begins_behind(&source, 1).await?;
    play.signal("s3-agent", Signal::Kill).await?;
    let lost = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
    let lost = lost.context("visible")? + 1;
    write(&source).await?;
    write(&source).await?;
    begins_behind(&source, lost).await?;
    let words = play.words("s1-agent");
    ensure!(words.contains("PLM423") && words.contains("records that are still needed"), "{words}");

    play.restart("s3-agent").await?;
    wait::until("the source says what its member lacks", SOON, async || {
        let status = http::json(&source.agent.http, "/v1/status").await?;
        let trouble = status["peers"]["s3"].as_str().unwrap_or_default();
        ensure!(trouble.contains("member replace s3"), "{status}");
        Ok(())
    })
    .await?;
    // Its new log begins behind what its server has: that needs a backup.
    replaced_from_where_the_log_begins(&play, &source, &s3).await?;
    wait::until("the replica says what it lacks", SOON, async || {
        let status = http::json(&s3.agent.http, "/v1/status").await?;
        ensure!(status["alarms"]["applier"]["code"] == "PLM509", "{status}");
        Ok(())
    })
    .await?;
    play.end().await
}
