//! What can happen between taking a position and presenting it.

use std::time::Duration;

use serde_json::Value;

use crate::servers::failover::follows;
use crate::servers::storage::retention;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{Playground, Result, Signal, ensure, http, sql, wait};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Rotation,
    ReplicaRotation,
    Retention,
    Switchover,
    SourceAgentRestart,
    SourceRestart,
    Failover,
    ReplicaRestart,
    RouterRestart,
    ProtectOffAndOn,
    Durability,
    Verify,
    NewLog,
    Rebuild,
}

pub const ALL: [Event; 14] = [
    Event::Rotation,
    Event::ReplicaRotation,
    Event::Retention,
    Event::Switchover,
    Event::SourceAgentRestart,
    Event::SourceRestart,
    Event::Failover,
    Event::ReplicaRestart,
    Event::RouterRestart,
    Event::ProtectOffAndOn,
    Event::Durability,
    Event::Verify,
    Event::NewLog,
    Event::Rebuild,
];

const ROTATE: &str = "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS";

impl Event {
    pub async fn happen(self, play: &Playground, source: &Server, replica: &Server) -> Result<()> {
        let agent = |server: &Server| format!("{}-agent", server.name);
        let orders = async |orders: &[&[&str]]| {
            for order in orders {
                operator::subcommand(play, order).await?;
            }
            anyhow::Ok(())
        };
        match self {
            Event::Rotation => sql::run(source, &[ROTATE]).await,
            Event::ReplicaRotation => sql::run(replica, &[ROTATE]).await,
            Event::Retention => {
                let last = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
                wait::until("retention deletes that", SOON, async || {
                    retention::write(source).await?;
                    tokio::time::sleep(Duration::from_millis(300)).await;
                    ensure!(Some(retention::first(replica).await?) > last);
                    Ok(())
                })
                .await
            }
            Event::Switchover => operator::switchover(play, &replica.name).await.map(drop),
            Event::SourceAgentRestart | Event::SourceRestart => {
                let process =
                    if self == Event::SourceRestart { source.name.clone() } else { agent(source) };
                orders(&[&["pause"]]).await?;
                play.restart(&process).await?;
                wait::until("the source takes writes", SOON, async || {
                    sql::run(source, &["INSERT INTO test.bulk () VALUES ()"]).await
                })
                .await?;
                orders(&[&["resume"]]).await
            }
            Event::Failover => {
                let host = [&*source.name, &agent(source)];
                operator::promotable(play, &replica.name).await?;
                operator::stop(play, &host, Signal::Kill).await?;
                operator::protected(play, &source.name).await?;
                operator::start(play, &host).await
            }
            Event::ReplicaRestart => operator::start(play, &[&replica.name, &agent(replica)]).await,
            Event::RouterRestart => play.restart("router-1").await,
            Event::ProtectOffAndOn => {
                orders(&[&["protect", "off"]]).await?;
                sql::run(source, &["INSERT INTO test.bulk () VALUES ()"]).await?;
                orders(&[&["protect", "on"]]).await
            }
            Event::Durability => {
                orders(&[&["durability", "quorum"], &["durability", "local"]]).await
            }
            Event::Verify => orders(&[&["verify"]]).await,
            Event::NewLog => {
                play.signal(&agent(replica), Signal::Kill).await?;
                std::fs::remove_dir_all(&replica.agent.log)?;
                play.restart(&agent(replica)).await?;
                retention::replaced(play, &replica.name).await
            }
            Event::Rebuild => orders(&[&["member", "rebuild", &replica.name, "--yes"]]).await,
        }
    }
}

/// Leaves the source as the only member that has its further commits.
pub async fn isolate(play: &Playground, others: &[Server]) -> Result<()> {
    let agents: Vec<String> =
        others.iter().map(|server| format!("{}-agent", server.name)).collect();
    operator::stop(play, &[&agents[0], &agents[1]], Signal::Kill).await?;
    let live = |now: &Value| {
        Some(now["members"].as_array()?.iter().filter(|one| one["live"] == true).count())
    };
    operator::status(play, "both replicas are missed", |now| live(now) == Some(1)).await?;
    operator::subcommand(play, &["quorum", "degrade", "--i-accept-data-loss"]).await.map(drop)
}

/// After [`isolate`]: gives those commits up, and promotes the first of the `others`.
pub async fn force_promotion(play: &Playground, source: &Server, others: &[Server]) -> Result<()> {
    let last = http::json(&source.agent.http, "/v1/status").await?["released"]["lsn"].as_u64();
    operator::status(play, "the last commit is known", |now| now["commit_lsn"].as_u64() >= last)
        .await?;
    operator::stop(play, &[&format!("{}-agent", source.name), &source.name], Signal::Kill).await?;
    for server in others {
        play.restart(&format!("{}-agent", server.name)).await?;
    }
    let force = ["promote", "--force", "--to", &others[0].name, "--yes"];
    wait::until("it takes over", SOON, async || operator::subcommand(play, &force).await).await?;
    follows(play, &others[1].name).await
}
