//! The source fails while it is the donor. The target writes a binlog of its own.

use super::rebuild;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::{
    Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql,
};

on_both_flavors! { #[long] the_copy_moves_to_the_new_source }

async fn copying_from(play: &Playground, donor: &str) -> Result<()> {
    let what = format!("s3 copies {donor}");
    let copying = operator::status(play, &what, |now| {
        let seeding = &now["members"][2]["seeding"];
        seeding["from"] == donor && seeding["phase"] == "copying"
    });
    copying.await.map(drop)
}

async fn the_copy_moves_to_the_new_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let servers = [play.server("s1")?, play.server("s2")?, play.server("s3")?];
    let [s1, s2, s3] = &servers;
    // The last table is [agent.server].
    let file = operator::config(&play, "s3-agent");
    std::fs::write(&file, std::fs::read_to_string(&file)? + "replica_binlog = true\n")?;
    play.restart("s3-agent").await?;
    // It takes minutes at the rate below.
    let mut setup = vec![
        "CREATE DATABASE d",
        "CREATE TABLE d.bulk (id INT AUTO_INCREMENT PRIMARY KEY, filler TEXT)",
        "INSERT INTO d.bulk (filler) VALUES (REPEAT('a', 4000))",
    ];
    setup.extend(["INSERT INTO d.bulk (filler) SELECT filler FROM d.bulk"; 11]);
    sql::run(s1, &setup).await?;
    let ledger = Ledger::start_following(s1, &servers, 2).await?;
    compare::caught_up(&play).await?;
    operator::promotable(&play, "s2").await?;

    rebuild(&play, "s3", &["--max-rate", "50K", "--no-wait"]).await?;
    copying_from(&play, "s1").await?;
    ledger.during(operator::stop(&play, &["s1", "s1-agent"], Signal::Kill)).await?;
    copying_from(&play, "s2").await?;
    ledger.grows(5, SOON).await?;
    sql::run(s2, &["DROP TABLE d.bulk"]).await?;
    operator::promotable(&play, "s3").await?;
    ledger.grows(5, SOON).await?;
    let book = ledger.stop().await?;
    http::applied(&s3.agent.http, &http::token(&s2.agent.http).await?, SOON / 2).await?;
    compare::equal(s2, s3).await?;
    book.check(s3).await?;

    // Its binlog has what it applied after the snapshot, under the source's GTIDs, and nothing of the copy.
    let (theirs, ours) = (sql::gtids(s2, flavor).await?, sql::gtids(s3, flavor).await?);
    ensure!(ours == theirs, "s3 has {ours}, the source {theirs}");
    let events: Vec<mysql_async::Row> = sql::rows(s3, "SHOW BINLOG EVENTS").await?;
    let events: String = events.iter().filter_map(|event| event.get::<String, _>("Info")).collect();
    ensure!(events.contains("ledger.entries") && !events.contains("CREATE"), "{events}");
    play.end().await
}
