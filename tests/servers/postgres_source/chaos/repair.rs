//! Waits for the cluster to heal, and acts as its operator only where an alarm asks for one.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde_json::Value;

use crate::support::operator::{SOON, subcommand};
use crate::support::playground::Server;
use crate::support::postgres_source::Cluster;
use crate::support::{Context, Result, ensure, http, wait};

/// What alarms have asked for.
#[derive(Debug, Default)]
pub struct Repairs {
    rewinds: u32,
    rebuilds: u32,
    /// The commits that PLM579 has reported.
    pub discarded: usize,
    counted: BTreeSet<String>,
}

impl fmt::Display for Repairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "PLM572 asked for {} rewinds and {} rebuilds; PLM579 reported {} commits",
            self.rewinds, self.rebuilds, self.discarded
        )
    }
}

impl Repairs {
    /// Returns when the primary is protected, and every standby has caught up and can be promoted.
    pub async fn until_whole(&mut self, cluster: &Cluster) -> Result<()> {
        wait::until("the cluster is whole", SOON, async || {
            let servers = cluster.ready()?.servers;
            for server in &servers {
                self.follow_alarm(cluster, server).await?;
            }
            let status = http::json(&cluster.coordinator()?, "/v1/status").await?;
            let source = cluster.source()?;
            let fit = |member: &Value| {
                let standby = member["name"] != source.name && member["name"] != "witness-1";
                member["live"] == true && (member["promotable"] == true || !standby)
            };
            let members = status["members"].as_array().context("no members")?;
            ensure!(status["source"] == source.name, "the ready file lags: {status}");
            ensure!(status["healthy"] == true && members.iter().all(fit), "{status}");
            ensure!(status["protection"] == "protected", "{status}");
            let token = http::token(&source.agent.http).await?;
            for standby in servers.iter().filter(|server| server.name != source.name) {
                http::json(&standby.agent.http, "/v1/role?is=replica").await?;
                http::applied(&standby.agent.http, &token, Duration::from_secs(1)).await?;
                self.count_discarded(&cluster.alarms(&standby.name).await?);
            }
            Ok(())
        })
        .await
    }

    fn count_discarded(&mut self, alarms: &[Value]) {
        let texts = alarms
            .iter()
            .filter(|alarm| alarm["code"] == "PLM579")
            .filter_map(|alarm| alarm["text"].as_str());
        for note in texts.flat_map(|text| text.split([':', ',', '.'])) {
            let commits =
                note.split_whitespace().next().and_then(|number| number.parse::<usize>().ok());
            self.discarded += commits.filter(|_| self.counted.insert(note.to_owned())).unwrap_or(0);
        }
    }

    async fn follow_alarm(&mut self, cluster: &Cluster, server: &Server) -> Result<()> {
        let alarms = cluster.alarms(&server.name).await?;
        let Some(alarm) = alarms.iter().find(|alarm| alarm["code"] == "PLM572") else {
            return Ok(());
        };
        let text = alarm["text"].as_str().context("an alarm without text")?;
        println!("  {}: {text}", server.name);
        if text.contains("member rebuild") {
            subcommand(cluster, &["member", "rebuild", &server.name, "--yes"]).await?;
            self.rebuilds += 1;
        } else if text.contains("plimsoll rewind") {
            let (code, body) = http::post(&server.agent.http, "/v1/rewind", Value::Null).await?;
            ensure!(code < 300, "POST /v1/rewind at {}: {code}: {body}", server.name);
            self.rewinds += 1;
        }
        wait::until("the alarm ends", SOON, async || {
            ensure!(!cluster.alarms(&server.name).await?.contains(alarm), "{alarm}");
            Ok(())
        })
        .await
    }
}
