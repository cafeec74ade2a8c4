//! A load balancer is not sent to a replica whose server does not answer.

use std::time::Duration;

use crate::support::operator::SOON;
use crate::support::postgres::{Role, expect, rows};
use crate::support::{Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, wait};

on_both_flavors! { #[long_on_mysql] a_frozen_replica_is_not_offered }

/// The applier has not given up yet.
const SILENT: &str = r#""following","stale":"its server does not answer""#;

/// Waits until the agent's role check gives `code` and says `words`.
pub async fn role_check_gives(agent: &str, code: u16, words: &str) -> Result<()> {
    wait::until(&format!("the role check gives {code}"), SOON, async || {
        let answer = http::get(agent, "/v1/role?is=replica").await?;
        ensure!(answer.0 == code && answer.1.contains(words), "{answer:?}");
        Ok(())
    })
    .await
}

async fn a_frozen_replica_is_not_offered(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &["--replicas", "1"]).await?;
    let agents = [("s2", play.server("s2")?.agent.http), ("pg1", play.postgres("pg1")?.agent.http)];
    for (name, agent) in &agents {
        role_check_gives(agent, 200, "following").await?;
        play.signal(name, Signal::Stop).await?;
        role_check_gives(agent, 503, SILENT).await?;
        play.signal(name, Signal::Continue).await?;
        role_check_gives(agent, 200, "following").await?;
    }
    postgres_freezes_during_a_wait_without_a_token(&play).await?;
    postgres_freezes_while_the_agent_reconnects(&play).await?;
    // An idle server stays on offer.
    for (name, agent) in agents.iter().cycle().take(20) {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let answer = http::get(agent, "/v1/role?is=replica").await?;
        ensure!(answer.0 == 200, "{name}: {answer:?}");
    }
    play.end().await
}

async fn postgres_freezes_during_a_wait_without_a_token(play: &Playground) -> Result<()> {
    let pg = play.pg1();
    let (admin, reader) = (pg.connect(Role::Superuser).await?, pg.connect(Role::Reader).await?);
    // The lock keeps the agent in the statement that serves the wait.
    rows(&admin, "BEGIN; LOCK TABLE plimsoll.latest_commit IN SHARE MODE").await?;
    let freeze = async {
        let blocked = "SELECT count(*) FROM pg_locks \
                       WHERE relation = 'plimsoll.latest_commit'::regclass AND NOT granted";
        wait::until("the agent serves the wait", SOON, async || {
            expect(&admin, blocked, &["1"]).await
        })
        .await?;
        play.signal("pg1", Signal::Stop).await?;
        role_check_gives(&pg.agent()?, 503, SILENT).await?;
        play.signal("pg1", Signal::Continue).await?;
        rows(&admin, "COMMIT").await
    };
    tokio::try_join!(rows(&reader, "CALL plimsoll.wait_for('none', '300 s')"), freeze)?;
    role_check_gives(&pg.agent()?, 200, "following").await
}

async fn postgres_freezes_while_the_agent_reconnects(play: &Playground) -> Result<()> {
    let pg = play.pg1();
    let (admin, agent) = (pg.connect(Role::Superuser).await?, pg.agent()?);
    rows(&admin, "ALTER ROLE plimsoll NOLOGIN").await?;
    let end_polling = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                       WHERE usename = 'plimsoll' AND query LIKE '%latest_commit%'";
    wait::until("the polling session ends", SOON, async || {
        expect(&admin, end_polling, &["1"]).await
    })
    .await?;
    // A refused login is an answer, and the applier's session still works.
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let answer = http::get(&agent, "/v1/role?is=replica").await?;
        ensure!(answer.0 == 200, "{answer:?}");
    }
    play.signal("pg1", Signal::Stop).await?;
    role_check_gives(&agent, 503, SILENT).await?;
    play.signal("pg1", Signal::Continue).await?;
    rows(&admin, "ALTER ROLE plimsoll LOGIN").await?;
    role_check_gives(&agent, 200, "following").await
}
