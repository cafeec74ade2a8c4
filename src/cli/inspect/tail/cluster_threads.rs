//! One cluster's part in a merged feed: a thread that follows it, one that asks for heartbeats, and its acknowledger.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use anyhow::Context;

use super::acknowledger::Acknowledger;
use super::agents::Agent;
use super::inlet::{Batch, Inlet, Shared};
use super::{Args, WITHIN, follower, trailing};
use crate::client::agents::http_address;
use crate::client::clusters::{Cluster, Heartbeats};

/// Read ahead of the merge. Each has the lines of one read, so that no line costs a wake-up.
const BATCHES_AHEAD: usize = 2;
/// A cluster that is behind another's transaction for this long is asked for a heartbeat.
const TICK: Duration = Duration::from_millis(10);
/// After an attempt that no agent answered.
const RETRY: Duration = Duration::from_millis(200);

/// Starts the threads, which end with the process.
pub(super) fn start(
    cluster: &Cluster,
    args: &Args,
    wanted: &Arc<AtomicU64>,
) -> anyhow::Result<(Receiver<Batch>, Arc<Shared>, Option<Acknowledger>)> {
    let shared = Arc::new(Shared { wanted: wanted.clone(), ..Shared::default() });
    let ((lines, read), label) = (sync_channel(BATCHES_AHEAD), cluster.label.clone());
    // Try the source last, because it is the busiest.
    let addresses: Vec<String> =
        cluster.members().into_iter().rev().filter_map(http_address).collect();
    let agents = Agent::remote(cluster.discovery.client(WITHIN)?, &addresses);
    trailing::report(agents.clone(), args, shared.printed.clone())?;
    let consumer = args.consumer.clone().filter(|_| !args.no_ack);
    let acknowledger =
        consumer.map(|name| Acknowledger::start(agents.clone(), name, format!("{label}: ")));
    let (inlet, args) =
        (Inlet::new(&label, lines.clone(), shared.clone()), Args { no_ack: true, ..args.clone() });
    let follow = move || {
        let ended = follower::run(agents, args, inlet, format!("{label}: "));
        // The merge may have ended first.
        drop(lines.send(ended.map(|()| Vec::new()).with_context(|| format!("cluster {label}"))));
    };
    std::thread::Builder::new().spawn(follow).context("cannot start a thread")?;
    let (heartbeats, watched) = (cluster.heartbeats()?, shared.clone());
    std::thread::Builder::new()
        .spawn(move || ask_for_heartbeats(heartbeats, &watched))
        .context("cannot start a thread")?;
    Ok((read, shared, acknowledger.transpose()?))
}

fn ask_for_heartbeats(mut heartbeats: Heartbeats, shared: &Shared) -> ! {
    let mut closed = 0;
    loop {
        let wanted = shared.wanted.load(Ordering::Relaxed);
        std::thread::sleep(TICK);
        if wanted > closed.max(shared.received.load(Ordering::Relaxed)) {
            match heartbeats.ask() {
                Some(timestamp) => closed = timestamp.bits(),
                None => std::thread::sleep(RETRY),
            }
        }
    }
}
