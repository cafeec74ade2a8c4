//! A replica has the source's time zone tables, or is not used.

use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Flavor, Playground, Result, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] a_replica_gets_the_time_zones_or_is_not_used }

/// Adds a zone that is `id` hours ahead of UTC since 2001.
async fn add_zone(server: &Server, id: u32, logged: bool) -> Result<()> {
    let statements = format!(
        "SET sql_log_bin={logged}; INSERT INTO mysql.time_zone VALUES (900{id}, 'N'); \
         INSERT INTO mysql.time_zone_name VALUES ('Test/It''s,{id}', 900{id}); \
         INSERT INTO mysql.time_zone_transition_type VALUES (900{id}, 0, -60, 0, ''), (900{id}, 1, {id} * 3600, 1, 'T'); \
         INSERT INTO mysql.time_zone_transition VALUES (900{id}, 1000000000, 1)"
    );
    sql::run(server, &statements.split("; ").collect::<Vec<_>>()).await
}

async fn knows_zone(server: &Server, id: u32) -> Result<()> {
    let hour =
        format!("SELECT COALESCE(HOUR(CONVERT_TZ('2026-01-01', '+00:00', 'Test/It''s,{id}')), 0)");
    ensure!(sql::number(server, &hour).await? == u64::from(id), "{} lacks zone {id}", server.name);
    Ok(())
}

async fn a_replica_gets_the_time_zones_or_is_not_used(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    subcommand(&play, &["pause"]).await?;
    add_zone(&source, 1, false).await?;
    knows_zone(&source, 1).await?;
    operator::not_promotable(&play, "s2", "time zone tables").await?;
    let (code, _) = http::get(&replica.agent.http, "/v1/role?is=replica").await?;
    ensure!(code == 503, "it serves reads");
    ensure!(knows_zone(&replica, 1).await.is_err(), "it was repaired during a pause");

    super::rebuild(&play, "s2", &[]).await?;
    knows_zone(&replica, 1).await?;
    operator::promotable(&play, "s2").await?;

    // The agent copies them by itself, and does not get in the way of changes that come through the log.
    subcommand(&play, &["resume"]).await?;
    add_zone(&replica, 9, false).await?;
    add_zone(&source, 2, false).await?;
    add_zone(&source, 3, true).await?;
    wait::until("the tables are copied", SOON, async || knows_zone(&replica, 2).await).await?;
    add_zone(&source, 4, true).await?;
    operator::promotable(&play, "s2").await?;
    compare::caught_up(&play).await?;
    for id in 1..=4 {
        knows_zone(&replica, id).await?;
    }
    ensure!(knows_zone(&replica, 9).await.is_err(), "it has kept a zone that the source lacks");
    play.end().await
}
