//! Servers go to native replication and come back, while clients write; and a native replica of the source goes on by
//! GTID when that changes.

use std::time::Instant;

use crate::servers::failover::finish;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON, promotable, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long] there_and_back,
    #[long_on_mysql] attach_leaves_no_commit_without_an_ack,
}

async fn there_and_back(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let began = Instant::now();
    let source = play.source()?;
    let ledger = Ledger::start_following(&source, &play.ready()?.servers, 4).await?;
    ledger.grows(100, SOON).await?;
    bad_accounts_change_nothing(&play).await?;
    let password = play.dir().join("replication-password");
    std::fs::write(&password, &source.password)?;
    let password = password.to_string_lossy().into_owned();
    let detach = ["detach", "--user", &source.user, "--password-file", &password];
    let under_load = async |arguments: &[&str]| {
        let _load = ledger.full_speed();
        subcommand(&play, arguments).await.map(|said| println!("{:?}: {said}", began.elapsed()))
    };

    under_load(&[&detach[..], &["--replica", "s3"]].concat()).await?;
    for (from, to) in [("s1", "s2"), ("s2", "s1")] {
        promotable(&play, to).await?;
        ledger.during(operator::switchover(&play, to)).await?;
        ledger.grows(50, SOON).await?;
        point_at(&play, flavor, from, to).await.with_context(|| format!("s3 follows {to}"))?;
    }

    // One replicates natively already.
    if let Err(error) = under_load(&detach).await {
        // s2 writes its binlog for the reader that it had, and may not keep up with clients that wait for nobody.
        ensure!(error.to_string().contains("s2 has not applied record"), "{error:#}");
        subcommand(&play, &detach).await?;
    }
    // What was done is done.
    subcommand(&play, &detach).await?;
    for name in ["s1-agent", "s2-agent", "s3-agent", "coordinator-1"] {
        play.signal(name, Signal::Kill).await?;
    }
    ledger.grows(100, SOON).await.context("without any agent")?;
    for name in ["s2", "s3"] {
        has_all(&source, &play.server(name)?, flavor).await?;
    }
    for name in ["coordinator-1", "s1-agent", "s2-agent", "s3-agent"] {
        play.restart(name).await?;
    }
    ledger.grows(50, SOON).await.context("its agent leaves the source alone")?;
    operator::status(&play, "all agents have registered", operator::all_registered).await?;
    under_load(&["attach"]).await?;
    wait::until("COMMITs wait for the quorum again", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(status["protection"] == "protected", "{}", status["reasons"]);
        Ok(())
    })
    .await?;
    finish(play, ledger).await
}

async fn attach_leaves_no_commit_without_an_ack(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--observe"]).await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    let ledger = Ledger::start(&source, 1).await?;
    let password = play.dir().join("replication-password").to_string_lossy().into_owned();
    std::fs::write(&password, &source.password)?;
    let detach =
        ["detach", "--replica", "s2", "--user", &source.user, "--password-file", &password];
    subcommand(&play, &detach).await?;
    let (up, down) =
        if flavor == Flavor::Mysql { ("source", "replica") } else { ("master", "slave") };
    for (server, side) in [(&source, up), (&replica, down)] {
        if flavor == Flavor::Mysql {
            let install =
                format!("INSTALL PLUGIN rpl_semi_sync_{side} SONAME 'semisync_{side}.so'");
            sql::run(server, &["SET sql_log_bin = 0", &install]).await?;
        }
    }
    let set = |name: &str| format!("SET GLOBAL rpl_semi_sync_{up}_{name}");
    sql::run(&source, &[&set("timeout = 3600000"), &set("enabled = 1")]).await?;
    let acknowledge = format!("SET GLOBAL rpl_semi_sync_{down}_enabled = 1");
    sql::run(&replica, &["STOP REPLICA", &acknowledge, "START REPLICA"]).await?;
    ledger.grows(20, SOON).await?;
    let unacknowledged = async || {
        let query = format!("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_{up}_no_tx'");
        sql::rows::<(String, u64)>(&source, &query).await
    };
    let before = unacknowledged().await?;

    if flavor == Flavor::Mysql {
        sql::run(&source, &[&set("wait_for_replica_count = 2")]).await?;
        let refused =
            subcommand(&play, &["attach"]).await.err().context("attached with a count of 2")?;
        ensure!(refused.to_string().contains("wait_for_replica_count=1"), "{refused}");
        sql::run(&source, &[&set("wait_for_replica_count = 1")]).await?;
    }
    let said = subcommand(&play, &["attach"]).await?;
    ledger.grows(20, SOON).await.context("after attach")?;
    ensure!(said.contains("s2 stays a native replica"), "{said}");
    subcommand(&play, &["protect", "on"]).await?;
    promotable(&play, "s2").await?;
    ensure!(unacknowledged().await? == before, "a COMMIT returned without any ACK");
    finish(play, ledger).await
}

async fn bad_accounts_change_nothing(play: &Playground) -> Result<()> {
    let (source, long) = (play.source()?, "x".repeat(100));
    let accounts = format!("CREATE USER plain IDENTIFIED BY 'plain', wordy IDENTIFIED BY '{long}'");
    sql::run(&source, &[&accounts, "GRANT REPLICATION SLAVE ON *.* TO wordy"]).await?;
    let file = play.dir().join("bad-password").to_string_lossy().into_owned();
    for (user, password, reason) in [
        ("wordy", "mistyped", "Access denied"),
        ("plain", "plain", "grant it REPLICATION SLAVE"),
        ("wordy", &long, "passwords of at most"),
    ] {
        std::fs::write(&file, password)?;
        let refused = subcommand(play, &["detach", "--user", user, "--password-file", &file]).await;
        let said = refused.err().context("detach took a bad account")?.to_string();
        ensure!(said.contains(reason) && said.contains("nothing was changed"), "{said}");
        let switches: Vec<(String, String)> =
            sql::rows(&source, "SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync%enabled'").await?;
        ensure!(switches.iter().any(|(_, value)| value == "ON"), "{switches:?}");
    }
    Ok(())
}

/// Returns when a native replica has executed what the other one has now.
async fn has_all(source: &Server, replica: &Server, flavor: Flavor) -> Result<()> {
    let names = sql::gtids(source, flavor).await?;
    let has = match flavor {
        Flavor::Mysql => format!("SELECT GTID_SUBSET('{names}', @@global.gtid_executed)"),
        Flavor::Mariadb => format!("SELECT MASTER_GTID_WAIT('{names}', 0) = 0"),
    };
    wait::until("the native replica has everything", SOON, async || {
        ensure!(sql::number(replica, &has).await? == 1, "{} lacks some of {names}", replica.name);
        Ok(())
    })
    .await
}

/// As an operator does it with a replica that is none of ours.
async fn point_at(play: &Playground, flavor: Flavor, from: &str, to: &str) -> Result<()> {
    let (from, to, s3) = (play.server(from)?, play.server(to)?, play.server("s3")?);
    has_all(&from, &s3, flavor).await?;
    let change = match flavor {
        Flavor::Mariadb => format!("CHANGE MASTER TO MASTER_PORT={}", to.port),
        Flavor::Mysql => format!("CHANGE REPLICATION SOURCE TO SOURCE_PORT={}", to.port),
    };
    sql::run(&s3, &["STOP REPLICA", &change, "START REPLICA"]).await?;
    has_all(&to, &s3, flavor).await
}
