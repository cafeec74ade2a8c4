//! Rotating and purging shipped binlog files never matters; purging unshipped ones is noticed (I17).

use std::time::Duration;

use crate::servers::failover::{follows, succeeded};
use crate::support::operator::subcommand;
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] only_unshipped_files_are_missed,
    #[long_on_mysql] a_rollover_is_reported_and_can_be_fixed,
}

const SOON: Duration = Duration::from_secs(90);
const TABLE: [&str; 2] = ["CREATE DATABASE p", "CREATE TABLE p.t (id SERIAL)"];
const INSERT: &str = "INSERT INTO p.t VALUES ()";

async fn files(server: &Server) -> Result<Vec<String>> {
    let rows: Vec<mysql_async::Row> = sql::rows(server, "SHOW BINARY LOGS").await?;
    rows.iter().map(|row| row.get(0).context("a file name")).collect()
}

/// Leaves one new binlog file, and returns its name.
async fn rotate_and_purge(server: &Server) -> Result<String> {
    sql::run(server, &["FLUSH BINARY LOGS", "FLUSH BINARY LOGS"]).await?;
    let newest = files(server).await?.pop().context("a binlog")?;
    // A file stays while a dump or MariaDB's crash recovery needs it.
    wait::until("the old files are purged", SOON, async || {
        sql::run(server, &[&format!("PURGE BINARY LOGS TO '{newest}'")]).await?;
        let left = files(server).await?;
        ensure!(left.len() == 1, "{left:?}");
        Ok(newest.clone())
    })
    .await
}

/// Runs the statements once the server is writable.
pub async fn commit(server: &Server, statements: &[&str]) -> Result<()> {
    wait::until("the server is writable", SOON, async || {
        ensure!(sql::number(server, "SELECT @@GLOBAL.read_only").await? == 0, "read-only");
        Ok(())
    })
    .await?;
    let done = tokio::time::timeout(SOON, sql::run(server, statements)).await;
    done.with_context(|| format!("{statements:?} waits"))?
}

/// Waits until the coordinator's status contains `text`.
pub async fn status_says(play: &Playground, text: &str) -> Result<()> {
    wait::until("status says it", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?.to_string();
        ensure!(status.contains(text), "no {text} in {status}");
        Ok(())
    })
    .await
}

async fn only_unshipped_files_are_missed(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);

    println!("while the agent is down, before the first transaction");
    let baseline = std::path::Path::new(&s1.agent.log).with_file_name("gtid-baseline.json");
    wait::until("the baseline is saved", SOON, async || Ok(baseline.metadata()?)).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    rotate_and_purge(&s1).await?;
    play.restart("s1-agent").await?;
    commit(&s1, &TABLE).await?;

    println!("while the dump connection is lost");
    play.signal("s1-agent", Signal::Stop).await?;
    let dumps = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Binlog Dump' ORDER BY ID DESC LIMIT 1";
    sql::run(&s1, &[&format!("KILL {}", sql::number(&s1, dumps).await?)]).await?;
    rotate_and_purge(&s1).await?;
    play.signal("s1-agent", Signal::Continue).await?;
    commit(&s1, &[INSERT]).await?;

    println!("across a restart of the server");
    play.signal("s1-agent", Signal::Kill).await?;
    play.signal("s1", Signal::Kill).await?;
    play.restart("s1").await?;
    rotate_and_purge(&s1).await?;
    play.restart("s1-agent").await?;
    commit(&s1, &[INSERT]).await?;

    println!("at a former source");
    compare::caught_up(&play).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    play.signal("s1", Signal::Kill).await?;
    status_says(&play, "PLM742").await?;
    wait::until("s2 is promoted", SOON, async || {
        subcommand(&play, &["switchover", "--to", "s2"]).await
    })
    .await?;
    succeeded(&play, "s1").await?;
    commit(&s2, &[INSERT]).await?;
    play.restart("s1").await?;
    rotate_and_purge(&s1).await?;
    play.restart("s1-agent").await?;
    follows(&play, "s1").await?;
    compare::all_equal(&play).await?;

    println!(
        "with a transaction that was not shipped, under a GTID source that the log does not know"
    );
    play.signal("s2-agent", Signal::Kill).await?;
    sql::unprotect(&s2, flavor).await?;
    let (set, gtid) = match flavor {
        Flavor::Mariadb => ("SET gtid_domain_id=7, server_id=77".to_owned(), "7-77-1"),
        Flavor::Mysql => {
            let gtid = "77777777-7777-7777-7777-777777777777:1";
            (format!("SET gtid_next='{gtid}'"), gtid)
        }
    };
    sql::run(&s2, &[&set, INSERT]).await?;
    rotate_and_purge(&s2).await?;
    play.restart("s2-agent").await?;
    status_says(&play, &format!("were not shipped: {gtid})")).await?;
    play.end().await
}

/// MySQL runs without GTIDs here: then only the logged rotation lets capture resume after the purge.
async fn a_rollover_is_reported_and_can_be_fixed(flavor: Flavor) -> Result<()> {
    let (arguments, reset) = match flavor {
        Flavor::Mariadb => (&["--bare"][..], "RESET MASTER TO 999997"),
        Flavor::Mysql => (
            &["--bare", "--server-option", "gtid_mode=OFF"][..],
            "RESET BINARY LOGS AND GTIDS TO 999997",
        ),
    };
    let play = Playground::start_with_witness(flavor, arguments).await?;
    let s1 = play.server("s1")?;
    sql::run(&s1, &[reset]).await?;
    for name in ["coordinator-1", "s2-agent", "witness-1", "s1-agent"] {
        play.restart(name).await?;
    }
    let protected = r#""protection":"protected""#;
    status_says(&play, protected).await?;
    commit(&s1, &TABLE).await?;
    let newest = rotate_and_purge(&s1).await?;
    wait::until("the rotation is logged", SOON, async || {
        ensure!(
            crate::servers::apply::large::dumped(&s1, &["--heads"], &newest).await? > 0,
            "no {newest}"
        );
        Ok(())
    })
    .await?;
    play.signal("s1-agent", Signal::Kill).await?;
    play.restart("s1-agent").await?;
    commit(&s1, &[INSERT]).await?;
    ensure!(play.words("s1-agent").contains("PLM256"), "no warning");

    commit(&s1, &["FLUSH BINARY LOGS", INSERT]).await?;
    status_says(&play, "PLM255").await?;
    status_says(&play, r#""protection":"unprotected""#).await?;
    subcommand(&play, &["protect", "off"]).await?;
    subcommand(&play, &["protect", "on"]).await?;
    play.signal("s1-agent", Signal::Stop).await?;
    let writer = tokio::spawn({
        let s1 = s1.clone();
        async move { sql::run(&s1, &[INSERT]).await }
    });
    wait::until("a COMMIT waits again", SOON, async || {
        ensure!(super::resume::waiting(&s1).await? == 1, "none waits");
        Ok(())
    })
    .await?;
    play.signal("s1-agent", Signal::Continue).await?;
    writer.await??;
    wait::until("the source is protected again", SOON, async || {
        commit(&s1, &[INSERT]).await?;
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(status["protection"] == "protected", "{}", status["reasons"]);
        Ok(())
    })
    .await?;
    compare::all_equal(&play).await?;
    play.end().await
}
