//! One cluster's part in a merged feed: a thread that follows it, and one that acknowledges and asks for heartbeats.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;

use super::inlet::{Batch, Inlet, Shared};
use super::{Args, WITHIN, follower};
use crate::client::agents::http_address;
use crate::client::clusters::{Cluster, Heartbeats};
use crate::http::Client;
use crate::terminal::output::note;

/// Read ahead of the merge. Each has the lines of one read, so that no line costs a wake-up.
const BATCHES_AHEAD: usize = 2;
/// A cluster that is behind another's transaction for this long is asked for a heartbeat.
const TICK: Duration = Duration::from_millis(10);
/// After an attempt that no agent answered.
const RETRY: Duration = Duration::from_millis(200);
const ACK_WITHIN: Duration = Duration::from_secs(5);

/// Starts the threads, which end with the process.
pub(super) fn start(
    cluster: &Cluster,
    args: &Args,
    wanted: &Arc<AtomicU64>,
) -> anyhow::Result<(Receiver<Batch>, Arc<Shared>)> {
    let shared = Arc::new(Shared { wanted: wanted.clone(), ..Shared::default() });
    let ((lines, read), label) = (sync_channel(BATCHES_AHEAD), cluster.label.clone());
    // Try the source last, because it is the busiest.
    let agents: Vec<String> =
        cluster.members().into_iter().rev().filter_map(http_address).collect();
    let attendant = Attendant {
        label: label.clone(),
        client: cluster.discovery.client(ACK_WITHIN)?,
        agents: agents.clone(),
        path: args
            .consumer
            .as_ref()
            .filter(|_| !args.no_ack)
            .map(|name| format!("/v1/consumers/{name}")),
        heartbeats: cluster.heartbeats()?,
        shared: shared.clone(),
    };
    let inlet = Inlet::new(label.clone(), lines.clone(), shared.clone());
    let (client, args) =
        (cluster.discovery.client(WITHIN)?, Args { agent: agents, no_ack: true, ..args.clone() });
    let follow = move || {
        let ended = follower::run(client, args, None, Some(inlet));
        let error = ended.err().unwrap_or_else(|| anyhow::anyhow!("no agent has registered"));
        // The merge may have ended first.
        drop(lines.send(Err(error.context(format!("cluster {label}")))));
    };
    std::thread::Builder::new().spawn(follow).context("cannot start a thread")?;
    std::thread::Builder::new().spawn(|| attendant.run()).context("cannot start a thread")?;
    Ok((read, shared))
}

struct Attendant {
    label: String,
    client: Client,
    agents: Vec<String>,
    /// The consumer's URL path.
    path: Option<String>,
    heartbeats: Heartbeats,
    shared: Arc<Shared>,
}

impl Attendant {
    fn run(mut self) {
        let (mut closed, mut owed, mut complained) = (0, None, false);
        let mut kept_alive_at = Instant::now();
        for tick in 0_u64..=u64::MAX {
            let wanted = self.shared.wanted.load(Ordering::Relaxed);
            std::thread::sleep(TICK);
            if wanted > closed.max(self.shared.received.load(Ordering::Relaxed)) {
                match self.heartbeats.ask() {
                    Some(timestamp) => closed = timestamp.bits(),
                    None => std::thread::sleep(RETRY),
                }
            }
            // Each one is a write to the coordinator's store.
            if tick % 10 == 0 {
                let newer = self.shared.owed.lock().unwrap_or_else(PoisonError::into_inner).take();
                owed = newer.or(owed).filter(|token| !self.acknowledge(Some(token)));
                if owed.is_some() && !complained {
                    note(format!(
                        "plimsoll tail: {}: cannot acknowledge; trying again",
                        self.label
                    ));
                }
                complained = owed.is_some();
            }
            if kept_alive_at.elapsed() >= follower::KEEP_ALIVE_EVERY {
                self.acknowledge(None);
                kept_alive_at = Instant::now();
            }
        }
    }

    fn acknowledge(&mut self, token: Option<&str>) -> bool {
        let (Some(path), Some(agent)) = (&self.path, self.agents.first()) else { return true };
        let answer = self.client.post(agent, path, Some(&json!({ "token": token })));
        let is_stored = answer.is_ok_and(|answer| answer.status == 200);
        if !is_stored {
            self.agents.rotate_left(1);
        }
        is_stored
    }
}
