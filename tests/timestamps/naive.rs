//! A client of our own, from `schemas/wire.md` alone, with the planted fault: it does not certify.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plimsoll::config::{ClusterConfig, Secret};
use plimsoll::wire::{Identity, PeerRole, Receiver, Sender, connect};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::cluster::Cluster;
use super::order::Taken;
use crate::support::operator::SOON;
use crate::support::{http, wait};

const TICK: u8 = 2;
const TICKED: u8 = 3;
const CLIENTS: usize = 4;

/// What several such clients take, one question at a time each.
pub async fn take(cluster: &Cluster, lasts: Duration) -> Result<Vec<Taken>> {
    let config = ClusterConfig {
        name: "time".to_owned(),
        secrets: vec![Secret::new("a-secret-of-the-tests")],
        tls: None,
    };
    let me = Identity::new(&config, PeerRole::TimestampClient, "naive")?;
    let roster = http::json(&cluster.coordinator, "/v1/timestamps").await?;
    let servers = roster["servers"].as_array().context("no servers")?;
    let addresses: Vec<String> =
        servers.iter().filter_map(|server| Some(server["address"].as_str()?.to_owned())).collect();
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let mut lines = Vec::new();
        let (told, answers) = mpsc::channel(64);
        for address in &addresses {
            // The coordinator can report a restarted server as serving before it accepts clients.
            let (sender, receiver) = wait::until("a server welcomes", SOON, async || {
                let connected =
                    connect(address, &me, PeerRole::Member, Duration::from_secs(10)).await?;
                let (sender, mut receiver) = connected.split();
                receiver.next().await?.context("no welcome")?;
                Ok((sender, receiver))
            })
            .await?;
            tokio::spawn(listen(receiver, told.clone()));
            lines.push(sender);
        }
        // Each asks another server first, and so hears others first.
        let first = number % lines.len();
        lines.rotate_left(first);
        clients.spawn(client(lines, answers, began, lasts));
    }
    let mut history = Vec::new();
    while let Some(taken) = clients.join_next().await {
        history.extend(taken??);
    }
    Ok(history)
}

/// Hands on each answer: request and timestamp.
async fn listen(mut receiver: Receiver, told: mpsc::Sender<(u64, u64)>) -> Result<()> {
    while let Some(message) = receiver.next().await? {
        ensure!(message.kind == TICKED, "refused");
        let (request, last) = message.body.split_at(8);
        let answer =
            (u64::from_le_bytes(request.try_into()?), u64::from_le_bytes(last[..8].try_into()?));
        told.send(answer).await?;
    }
    Ok(())
}

async fn client(
    mut lines: Vec<Sender>,
    mut answers: mpsc::Receiver<(u64, u64)>,
    start: Instant,
    lasts: Duration,
) -> Result<Vec<Taken>> {
    let now = || u64::try_from(start.elapsed().as_nanos());
    let (mut taken, mut request) = (Vec::new(), 0_u64);
    while start.elapsed() < lasts {
        request += 1;
        let began = now()?;
        // Of one timestamp, above nothing.
        let tick = [&request.to_le_bytes()[..], &[0; 8], &1_u32.to_le_bytes()].concat();
        for line in &mut lines {
            line.send(TICK, &[&tick]).await?;
        }
        let mut heard = Vec::new();
        while heard.len() <= lines.len() / 2 {
            let (number, last) = answers.recv().await.context("a server is gone")?;
            heard.extend((number == request).then_some(last));
        }
        let chosen = heard.into_iter().max().context("nothing heard")?;
        taken.push(Taken { began, ended: now()?, first: chosen, last: chosen });
    }
    Ok(taken)
}
