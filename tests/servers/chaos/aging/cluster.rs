//! Starts the cluster, and waits for its states. None of them needs `healthy`: alarms about the neighbor may stay.

use std::time::Duration;

use serde_json::Value;
use wal::LogReader;

use crate::servers::chaos::SOON;
use crate::servers::router::changes::as_an_application;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, ensure, http, operator, wait};

/// Three servers, or two and a witness. Each log keeps a few dozen transactions.
pub async fn start(flavor: Flavor, three_servers: bool) -> Result<Playground> {
    let mut arguments = vec!["--promote", "auto", "--routers", "1"];
    for option in ["segment = \"64KiB\"", "keep_bytes = \"128KiB\""] {
        arguments.extend(["--agent-option", option]);
    }
    if !three_servers {
        arguments.extend(["--replicas", "1", "--witnesses", "1"]);
    }
    let play = Playground::start_with(flavor, &arguments).await?;
    as_an_application(&play.source()?, flavor).await?;
    for server in play.ready()?.servers {
        let agent = format!("{}-agent", server.name);
        operator::edit(&play, &agent, "[agent.server]", "[agent.server]\nreplica_binlog = false")?;
    }
    // The pause doubles with each recent failover.
    operator::edit(&play, "coordinator-1", "members = [", "promote_pause = \"10ms\"\nmembers = [")?;
    play.restart("coordinator-1").await?;
    settled(&play).await?;
    Ok(play)
}

pub async fn status(play: &Playground) -> Result<Value> {
    http::json(&play.coordinator()?, "/v1/status").await
}

async fn writable_source(play: &Playground, status: &Value) -> Result<Server> {
    let source = play.source()?;
    ensure!(status["source"] == source.name && status["protection"] == "protected", "{status}");
    http::json(&source.agent.http, "/v1/role").await?;
    Ok(source)
}

/// Waits for a protected source other than `former`.
pub async fn source(play: &Playground, former: &str) -> Result<Server> {
    wait::until("a new source", SOON, async || {
        let status = status(play).await?;
        ensure!(status["source"] != former, "{status}");
        writable_source(play, &status).await
    })
    .await
}

/// Waits until every replica applies and can be promoted. Returns the source.
pub async fn settled(play: &Playground) -> Result<Server> {
    wait::until("every replica can be promoted", SOON, async || {
        let status = status(play).await?;
        let source = writable_source(play, &status).await?;
        let token = http::token(&source.agent.http).await?;
        ensure!(operator::all_registered(&status), "{status}");
        for Server { name, agent, .. } in play.replicas()? {
            let mut members = status["members"].as_array().into_iter().flatten();
            let member = members.find(|one| one["name"] == name).context("no such member")?;
            // The writers' check shows that no client received OK for it.
            if member["alarms"].to_string().contains("PLM744") {
                operator::subcommand(play, &["rejoin", "--replica", &name, "--drop", "--yes"])
                    .await?;
            }
            ensure!(member["promotable"] == true, "{member}");
            http::applied(&agent.http, &token, Duration::from_secs(1)).await?;
        }
        Ok(source)
    })
    .await
}

/// The last LSN in the source's log.
pub async fn log_end(play: &Playground) -> Result<u64> {
    // Retention may delete a segment while the log is opened.
    wait::until("the log opens", SOON, async || {
        let log = LogReader::open(&play.source()?.agent.log)?;
        Ok(log.written().context("an empty log")?.lsn.get())
    })
    .await
}

/// Waits until no server's agent has the record `lsn` any more.
pub async fn has_deleted(play: &Playground, lsn: u64) -> Result<()> {
    wait::until(&format!("retention deletes LSN {lsn}"), SOON, async || {
        for server in play.ready()?.servers {
            let first = LogReader::open(&server.agent.log)?.first_lsn().context("an empty log")?;
            ensure!(first.get() > lsn, "the log of {} begins at {first}", server.name);
        }
        Ok(())
    })
    .await
}

/// Acknowledges each PLM270, so that it excuses nothing after the next action.
pub async fn end_reader_alarms(play: &Playground) -> Result<()> {
    wait::until("PLM270 ends", SOON, async || {
        let status = status(play).await?;
        for member in status["members"].as_array().into_iter().flatten() {
            if member["alarms"].to_string().contains("PLM270") {
                let name = member["name"].as_str().context("a member without a name")?;
                operator::subcommand(play, &["rejoin", "--replica", name, "--readers-checked"])
                    .await?;
            }
        }
        ensure!(!status["alarms"].to_string().contains("PLM270"), "{status}");
        Ok(())
    })
    .await
}
