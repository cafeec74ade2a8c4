//! Quorum durability: when the servers flush, and which failures make one be seeded.

mod power_loss;

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;

use crate::support::ledger::Ledger;
use crate::support::operator::{
    self, SOON, alarm, config, edit, protected, start, status, stop, subcommand,
};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] flushes_are_relaxed_only_while_that_is_safe,
    #[long_on_mysql] only_the_loss_of_a_host_makes_a_server_be_seeded,
}

const RELAXED: (u64, u64) = (4_294_967_295, 2);
const FULL: (u64, u64) = (1, 1);
/// Shorter than reading the definitions, and long enough for a replica to keep up.
const DDL_PAUSE: Duration = Duration::from_millis(10);
const SEEDING: &str = "seeding the server after a power loss";

async fn flushes(play: &Playground, server: &str) -> Result<(u64, u64)> {
    let query = "SELECT @@sync_binlog, @@innodb_flush_log_at_trx_commit";
    sql::rows(&play.server(server)?, query).await?.pop().context("no row")
}

async fn is_marked(play: &Playground, server: &str) -> Result<bool> {
    Ok(sql::number(&play.server(server)?, "SELECT COUNT(*) FROM plimsoll.relaxed").await? == 1)
}

/// With full flushes, it also waits for the mark to go.
async fn reach(play: &Playground, servers: &[&str], wanted: (u64, u64)) -> Result<()> {
    wait::until(&format!("{servers:?} have {wanted:?}"), SOON, async || {
        for server in servers {
            let now = flushes(play, server).await?;
            ensure!(now == wanted, "{server} has {now:?}");
            ensure!(wanted != FULL || !is_marked(play, server).await?, "{server} is marked");
        }
        Ok(())
    })
    .await
}

async fn write_binlog(play: &Playground, replica: &str) -> Result<()> {
    let agent = format!("{replica}-agent");
    edit(play, &agent, "[agent.server]", "[agent.server]\nreplica_binlog = true")?;
    play.restart(&agent).await
}

async fn shows(play: &Playground, reasons: &[&str]) -> Result<()> {
    wait::until("the reasons are shown", SOON, async || {
        let said = subcommand(play, &["durability"]).await?;
        ensure!(reasons.iter().all(|reason| said.contains(reason)), "{said}");
        Ok(())
    })
    .await
}

/// The server keeps working in a directory that was moved, but the agent no longer finds it.
async fn hide_data_directory(play: &Playground) -> Result<()> {
    let (data, moved) = (play.dir().join("s2"), play.dir().join("moved"));
    std::fs::rename(&data, &moved)?;
    reach(play, &["s2", "s1"], FULL).await?;
    let reasons = [
        "s1 is not relaxed: a promotable replica must be relaxed first",
        "s2 is not relaxed: its agent must be able to list",
    ];
    shows(play, &reasons).await?;
    std::fs::rename(&moved, &data)?;
    reach(play, &["s1", "s2"], RELAXED).await
}

async fn flushes_are_relaxed_only_while_that_is_safe(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--durability", "quorum"]).await?;
    let (source, both) = (play.source()?, ["s1", "s2"]);
    ensure!(flushes(&play, "s1").await? == RELAXED && flushes(&play, "s2").await? == RELAXED);
    ensure!(is_marked(&play, "s1").await? && !is_marked(&play, "s2").await?);
    let ledger = Ledger::start(&source, 2).await?;
    protected(&play, "").await?;
    let said = subcommand(&play, &["status"]).await?;
    ensure!(said.contains("quorum; flushes are relaxed at s1, s2"), "{said}");
    let file = config(&play, "s1-agent");
    let said = operator::plimsoll(&["doctor", "--config", &file.to_string_lossy()]).await?;
    ensure!(!said.contains("sync_binlog=1") && !said.contains("PLM749"), "{said}");

    if flavor == Flavor::Mariadb {
        hide_data_directory(&play).await?;
    }

    play.signal("s2", Signal::Kill).await?;
    reach(&play, &["s1"], FULL).await?;
    shows(&play, &["s1 is not relaxed: no replica could be promoted"]).await?;
    play.restart("s2").await?;
    reach(&play, &both, RELAXED).await?;

    play.signal("coordinator-1", Signal::Kill).await?;
    reach(&play, &both, FULL).await?;
    play.restart("coordinator-1").await?;
    reach(&play, &both, RELAXED).await?;

    ledger.during(subcommand(&play, &["protect", "off"])).await?;
    wait::until("semi-sync is off", SOON, async || {
        let status =
            sql::rows::<(String, String)>(&source, "SHOW STATUS LIKE 'Rpl_semi_sync_%_status'");
        ensure!(status.await?.iter().all(|(_, value)| value == "OFF"));
        Ok(())
    })
    .await?;
    ensure!(flushes(&play, "s1").await? == FULL);
    reach(&play, &both, FULL).await?;
    subcommand(&play, &["protect", "on"]).await?;
    reach(&play, &both, RELAXED).await?;

    // The only replica must then survive a power loss as it is.
    write_binlog(&play, "s2").await?;
    reach(&play, &["s2"], FULL).await?;
    reach(&play, &["s1"], RELAXED).await?;
    sql::run(&source, &["SET GLOBAL sync_binlog=1"]).await?;
    subcommand(&play, &["durability", "local"]).await?;
    reach(&play, &both, FULL).await?;
    protected(&play, "").await?;
    subcommand(&play, &["durability", "quorum"]).await?;
    reach(&play, &["s1"], RELAXED).await?;

    ledger
        .during(stop(&play, &["coordinator-1", "s1-agent", "s2-agent", "witness-1"], Signal::Kill))
        .await?;
    play.restart("coordinator-1").await?;
    let refused = subcommand(&play, &["durability", "local", "--wait", "1"]).await.err();
    let refused = refused.context("it was confirmed without the agents")?.to_string();
    ensure!(refused.contains("s1 is unknown"), "{refused}");
    play.signal("coordinator-1", Signal::Kill).await?;
    ensure!(flushes(&play, "s1").await? == RELAXED);
    operator::release(&play, "s1").await?;
    ensure!(flushes(&play, "s1").await? == FULL && !is_marked(&play, "s1").await?);
    ledger.grows(20, SOON).await?;
    let book = ledger.stop().await?;
    ensure!(book.acknowledged == book.attempted, "a client got an error");
    play.end().await
}

/// A cluster that has run `statements`. The host of its replica s2 is down, so s2 is seeded when it starts.
async fn with_a_failed_host(flavor: Flavor, statements: &[&str]) -> Result<Playground> {
    let play = Playground::start_with(flavor, &["--durability", "quorum"]).await?;
    sql::run(&play.source()?, statements).await?;
    write_binlog(&play, "s2").await?;
    compare::caught_up(&play).await?;
    wait::until("s2 is marked", SOON, async || {
        ensure!(is_marked(&play, "s2").await?, "not yet");
        Ok(())
    })
    .await?;
    stop(&play, &["s2-agent", "s2"], Signal::Kill).await?;
    Ok(play)
}

/// Each attempt may lock tables at the source, and such writes do not end as a migration does.
#[test]
fn automatic_seeding_stops_for_a_busy_myisam_table_long() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let too_large_to_lock = [
            "CREATE DATABASE d",
            "CREATE TABLE d.m (id INT, pad BINARY(255)) ENGINE=MyISAM",
            "INSERT INTO d.m SELECT seq, '' FROM d.seq_1_to_40000",
        ];
        let play = with_a_failed_host(flavor, &too_large_to_lock).await?;
        let writes = async {
            let mut conn = sql::connect(&play.source()?).await?;
            while !play.words("s2-agent").contains("seeding has stopped") {
                for _ in 0..200 {
                    conn.query_drop("INSERT INTO d.m VALUES (0, '')").await?;
                }
            }
            Result::<()>::Ok(())
        };
        let (started, written) =
            tokio::join!(start(&play, &["s2", "s2-agent"]), tokio::time::timeout(SOON, writes));
        started?;
        written.context("seeding has not stopped")??;
        let said = play.words("s2-agent");
        ensure!(said.contains("the non-transactional table `d`.`m`"), "{said}");
        let repeated = |line: &str| line.contains("PLM540") && line.contains("`d`.`m`");
        ensure!(!said.lines().any(repeated), "an attempt was not counted: {said}");
        play.end().await
    });
}

#[test]
fn automatic_seeding_outlasts_a_burst_of_ddl_long() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let view = ["CREATE DATABASE d", "CREATE VIEW d.v AS SELECT 1"];
        let play = with_a_failed_host(flavor, &view).await?;
        let source = play.source()?;
        let migration = async {
            let mut conn = sql::connect(&source).await?;
            while !play.words("s2-agent").contains("while the definitions were read") {
                conn.query_drop("ALTER VIEW d.v AS SELECT 2").await?;
                tokio::time::sleep(DDL_PAUSE).await;
            }
            // Long enough for two more attempts.
            let until = Instant::now() + Duration::from_secs(7);
            while Instant::now() < until {
                conn.query_drop("ALTER VIEW d.v AS SELECT 3").await?;
                tokio::time::sleep(DDL_PAUSE).await;
            }
            Result::<()>::Ok(())
        };
        let (started, migrated) =
            tokio::join!(start(&play, &["s2", "s2-agent"]), tokio::time::timeout(SOON, migration));
        started?;
        migrated.context("no attempt was disturbed")??;
        ensure!(!play.words("s2-agent").contains("seeding has stopped"));
        operator::promotable(&play, "s2").await?;
        compare::caught_up(&play).await?;
        ensure!(sql::number(&play.server("s2")?, "SELECT * FROM d.v").await? == 3);
        play.end().await
    });
}

async fn only_the_loss_of_a_host_makes_a_server_be_seeded(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--durability", "quorum"]).await?;
    let all = ["s1", "s2", "s3"];
    write_binlog(&play, "s2").await?;
    let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 2).await?;
    let is_whole = async || {
        reach(&play, &all, RELAXED).await?;
        for server in ["s1", "s2"] {
            let age = "SELECT COUNT(*) FROM plimsoll.relaxed WHERE server_start = UNIX_TIMESTAMP()";
            ensure!(sql::number(&play.server(server)?, age).await? == 0, "{server} is too young");
        }
        ledger.grows(20, SOON).await
    };
    for (server, agent) in [("s1", "s1-agent"), ("s2", "s2-agent")] {
        for process in [server, agent] {
            is_whole().await?;
            ledger.during(play.signal(process, Signal::Kill)).await?;
            play.restart(process).await?;
        }
        // The order of a reboot. A new agent must have seen the server first.
        status(&play, "the agent reports", |now| now["healthy"] == true).await?;
        is_whole().await?;
        status(&play, "it is relaxed", |now| {
            now["members"]
                .as_array()
                .is_some_and(|all| all.iter().all(|one| one["flushes_relaxed"] == true))
        })
        .await?;
        stop(&play, &[server], Signal::Terminate).await?;
        stop(&play, &[agent], Signal::Terminate).await?;
        start(&play, &[agent, server]).await?;
        is_whole().await?;
        ensure!(!play.words(agent).contains(SEEDING), "{server} was seeded");
    }
    let book = ledger.stop().await?;
    compare::all_equal(&play).await?;

    sql::run(
        &play.server("s2")?,
        &["SET sql_log_bin=0", "CREATE DATABASE own", "CREATE TABLE own.t (id INT)"],
    )
    .await?;
    stop(&play, &["s1-agent", "s1", "s2-agent", "s2"], Signal::Kill).await?;
    start(&play, &["s1", "s1-agent", "s2-agent", "s2"]).await?;
    alarm(&play, "PLM211", "PLM749").await?;
    let file = config(&play, "s1-agent");
    let said = operator::plimsoll(&["doctor", "--config", &file.to_string_lossy()]).await;
    let said = said.unwrap_or_else(|error| error.to_string());
    ensure!(said.contains("PLM749"), "{said}");
    ensure!(sql::number(&play.server("s1")?, "SELECT @@read_only").await? == 1);
    let agent = play.server("s2")?.agent.http;
    ensure!(http::get(&agent, "/v1/role?is=replica").await?.0 == 503);
    operator::switchover(&play, "s3").await?;
    // Only the cluster's databases are replaced without asking.
    alarm(&play, "PLM541", "own").await?;
    ensure!(http::get(&agent, "/v1/role?is=replica").await?.0 == 503);
    subcommand(&play, &["member", "rebuild", "s2", "--yes"]).await?;
    protected(&play, "s1").await?;
    for server in all {
        wait::until(server, Duration::from_secs(120), async || {
            book.check(&play.server(server)?).await
        })
        .await?;
    }
    ensure!(play.words("s1-agent").contains(SEEDING));
    compare::all_equal(&play).await?;
    play.end().await
}
