//! What TLS between the members costs a commit.
//!
//! The cost is less than a host's speed drifts within a minute. So both clusters run at once, and take
//! the load in turns of one second.

use anyhow::Result;

use super::super::Bench;
use super::super::report::{Aim, Report};
use super::super::side::{Running, Side};
use super::{THREADS, figure, load, update};
use crate::cluster::Cluster;

const SIDES: [Side; 2] = [Side::Ours, Side::Unencrypted];
/// Of our rate without TLS.
const AIM: Aim = Aim::AtLeast(0.95);

/// Measures and compares.
///
/// # Errors
/// A side could not be measured, or did not do its work.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let what = |threads| format!("tls, {}", figure(threads));
    for run in 1..=bench.runs {
        println!("tls, run {run} of {}", bench.runs);
        let mut clusters = Vec::new();
        for side in SIDES {
            clusters.push((side, start(bench, side, report).await?));
        }
        for threads in THREADS {
            // Turn 0 warms up.
            for turn in 0..=bench.size(10, 2) {
                clusters.reverse();
                for (side, running) in &clusters {
                    let (source, seed) = (running.source()?, 100 * threads + turn);
                    let outcome = update(load(bench, &source, threads), 1, seed, &[]).await?;
                    running.caught_up().await?;
                    if turn > 0 {
                        report.add(side.name(), &what(threads), "tps", outcome.per_second);
                    }
                }
            }
        }
        for (_, running) in clusters {
            running.waited().await?;
            running.all_equal().await?;
            running.end().await?;
        }
    }
    let [with, without] = SIDES.map(Side::name);
    THREADS
        .into_iter()
        .try_for_each(|threads| report.compare_means(&what(threads), with, without, AIM))
}

async fn start(bench: Bench, side: Side, report: &mut Report) -> Result<Running> {
    let running = side.start(bench, None).await?;
    let source = running.source()?;
    report.server_version(Cluster::text(&source, "SELECT VERSION()").await?);
    running.create_schema().await?;
    load(bench, &source, 1).prepare().await?;
    running.caught_up().await?;
    Ok(running)
}
