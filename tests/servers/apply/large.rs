//! Transactions larger than what is kept in memory (I14).

use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, process,
    sql, verify, wait,
};

on_both_flavors! {
    #[long_on_mysql] seen_as_a_whole_or_not_at_all,
    #[long_on_mysql] begun_again_after_each_kill,
    #[long_on_mysql] verified_in_the_middle_of_one,
}

/// No process of ours may ever hold more, though each would need some copies of the transaction if it
/// took it as a whole.
const MEMORY_MAX_MIB: u64 = 150;
const DOUBLED: u32 = 15;
/// Where no memory is measured: 60 MB, still many pieces.
const DOUBLED_LESS: u32 = 14;
const SOON: Duration = Duration::from_secs(180);

/// One transaction of 120 MB where `doubled` is 15: many statements, one large one, a savepoint gone back to.
async fn large(source: &Server, doubled: u32) -> Result<()> {
    let mut conn = sql::connect(source).await?;
    conn.query_drop("BEGIN").await?;
    conn.query_drop("INSERT INTO large.t (v) VALUES (REPEAT('0123456789', 140))").await?;
    for _ in 0..doubled {
        conn.query_drop("INSERT INTO large.t (v) SELECT CONCAT(id, v) FROM large.t").await?;
    }
    conn.query_drop("SAVEPOINT kept").await?;
    conn.query_drop("DELETE FROM large.t WHERE id % 3 = 0").await?;
    conn.query_drop("ROLLBACK TO kept").await?;
    conn.query_drop("UPDATE large.t SET v = REPEAT('abc', id % 300)").await?;
    conn.query_drop("COMMIT").await?;
    Ok(conn.disconnect().await?)
}

async fn prepared(flavor: Flavor) -> Result<Playground> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let create = "CREATE TABLE large.t (id INT PRIMARY KEY AUTO_INCREMENT, v VARBINARY(3000))";
    sql::run(&play.source()?, &["CREATE DATABASE large", create]).await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

async fn seen_as_a_whole_or_not_at_all(flavor: Flavor) -> Result<()> {
    let play = prepared(flavor).await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    let rows = 1 << DOUBLED;
    let looking = tokio::spawn(async move {
        let (mut conn, mut seen) = (sql::connect(&replica).await?, 0);
        while seen == 0 {
            seen = conn.query_first("SELECT COUNT(*) FROM large.t").await?.context("no row")?;
            ensure!(seen == 0 || seen >= rows, "a replica shows {seen} rows");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    large(&source, DOUBLED).await?;
    sql::run(&source, &["INSERT INTO large.t (v) VALUES ('behind it')"]).await?;
    tokio::time::timeout(SOON, looking).await.context("no replica shows it")???;
    compare::all_equal(&play).await?;
    verify::equal(&play).await?;
    for server in play.ready()?.servers {
        let peak = peak_memory_mib(server.agent.pid)?;
        println!("{}: {peak} MiB at most", server.name);
        ensure!(peak <= MEMORY_MAX_MIB, "the agent of {} held {peak} MiB", server.name);
    }
    ensure!(pieces(&source).await? > 50, "the log has no pieces of it");
    play.end().await
}

/// The source's agent reads it again from the beginning, and replicas forget what they began.
async fn begun_again_after_each_kill(flavor: Flavor) -> Result<()> {
    let play = prepared(flavor).await?;
    let source = play.source()?;
    let writer = { tokio::spawn(async move { large(&source, DOUBLED_LESS).await }) };
    for name in ["s1-agent", "s2-agent", "s1-agent", "s2"] {
        let before = pieces(&play.source()?).await?;
        wait::until("pieces of it are logged", SOON, async || {
            let now = pieces(&play.source()?).await?;
            ensure!(now > before || writer.is_finished(), "{now} pieces");
            Ok(())
        })
        .await?;
        play.signal(name, Signal::Kill).await?;
        play.restart(name).await?;
        if writer.is_finished() {
            break;
        }
    }
    tokio::time::timeout(SOON, writer).await.context("its COMMIT does not return")???;
    sql::run(&play.source()?, &["INSERT INTO large.t (v) VALUES ('behind it')"]).await?;
    compare::all_equal(&play).await?;
    let rows = sql::number(&play.source()?, "SELECT COUNT(*) FROM large.t").await?;
    ensure!(rows == (1 << DOUBLED_LESS) + 1, "{rows} rows");
    play.end().await
}

/// A replica that is in the middle of one shows what it showed before, and is proven equal at once.
async fn verified_in_the_middle_of_one(flavor: Flavor) -> Result<()> {
    let play = prepared(flavor).await?;
    let source = play.source()?;
    large(&source, DOUBLED_LESS).await?;
    compare::caught_up(&play).await?;
    let updates = dumped(&source, &[], "\"op\":\"update\"").await?;
    ensure!(updates == 1 << DOUBLED_LESS, "the dump of the log has {updates} updates");
    let visible = async || {
        let status = http::json(&play.source()?.agent.http, "/v1/status").await?;
        status["visible"].as_u64().context("visible")
    };
    for attempt in 0.. {
        ensure!(attempt < 20, "it is never caught in the middle");
        let (before, writing) = (visible().await?, source.clone());
        let ended = ends(&source).await?;
        let update = format!("UPDATE large.t SET v = REPEAT('{attempt:010}', 200 + id % 90)");
        let writer = tokio::spawn(async move { sql::run(&writing, &[&update]).await });
        // More than heartbeats alone.
        while visible().await? < before + 10 && !writer.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        play.signal("s1", Signal::Stop).await?;
        let mut verifying = verify::command(&play, &["--wait", "20", "--json"])?;
        let verifying = tokio::spawn(async move { verifying.output().await });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let caught = visible().await? >= before + 10 && ends(&source).await? == ended;
        play.signal("s1", Signal::Continue).await?;
        let done = verifying.await??;
        let said = String::from_utf8_lossy(&done.stdout);
        ensure!(done.status.success(), "{said} {}", String::from_utf8_lossy(&done.stderr));
        writer.await??;
        if caught {
            break;
        }
    }
    play.end().await
}

/// Large transactions that the log of the server's agent has to their end.
async fn ends(server: &Server) -> Result<usize> {
    dumped(server, &["--heads"], "\"kind\":\"chunk_end\"").await
}

/// Pieces in the log of the server's agent.
async fn pieces(server: &Server) -> Result<usize> {
    dumped(server, &["--heads"], "\"kind\":\"chunk\"").await
}

/// How many lines of the log's dump have `what` in them.
pub async fn dumped(server: &Server, how: &[&str], what: &str) -> Result<usize> {
    let mut dump = tokio::process::Command::new(PLIMSOLL);
    dump.args(["log", "dump", "--json"]).args(how).arg(&server.agent.log);
    let done = dump.output().await?;
    let text = String::from_utf8_lossy(&done.stdout);
    Ok(text.lines().filter(|line| line.contains(what)).count())
}

/// The most memory that a process has held, without the pages of its program, which grows with each build.
fn peak_memory_mib(pid: u32) -> Result<u64> {
    Ok(process::memory(pid, "VmHWM")?.saturating_sub(process::memory(pid, "RssFile")?) >> 20)
}
