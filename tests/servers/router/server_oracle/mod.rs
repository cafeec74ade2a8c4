//! A differential test with a server as the oracle for the router. The same random sequence of protocol commands goes
//! through the router, with a switchover in a quarter of the sequences, and to a reference server. Every packet of
//! every reply must agree, and so must the final data. `differences` has the exceptions.
//!
//! Each sequence has its own seed, one more than the sequence before. `PLIMSOLL_TEST_SEED` alone repeats one sequence.
//! `cargo xtask differential --router` also sets `PLIMSOLL_TEST_SEQUENCES`, and `PLIMSOLL_BIN` for a release binary.

mod cluster;
mod differences;
mod generator;
mod lane;
mod lockstep;
mod session;
mod shrink;
mod sizes;
mod step;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use self::cluster::Cluster;
use self::generator::Generator;
use self::shrink::{Failure, shrink};
use self::step::Sequence;
use crate::support::{Flavor, Result, ensure, environment, run_within};

const SHORT_RUN: u64 = 200;
/// Sequences between two progress lines. About 200 of them wait for one switchover.
const BATCH: u64 = 800;
/// A run ends after the batch in which it reaches so many failures, and shrinks so many.
const FAILURES_MAX: usize = 12;
/// Of a long run on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// Commands that the server must have accepted at least once, or the run has not tested them.
const ACCEPTED: [&str; 8] =
    ["query", "prepare", "execute", "fetch", "init db", "set option", "reset", "change user"];

#[test]
fn replies_agree_on_mariadb() {
    run_within(WITHIN, Flavor::Mariadb, replies_agree);
}

#[test]
fn replies_agree_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, replies_agree);
}

async fn replies_agree(flavor: Flavor) -> Result<()> {
    let seed = environment::number::<u64>("PLIMSOLL_TEST_SEED");
    let count = environment::number::<u64>("PLIMSOLL_TEST_SEQUENCES")
        .unwrap_or(seed.map_or(SHORT_RUN, |_| 1));
    let (first, generator) = (seed.unwrap_or(0), Generator::new(flavor));
    let sessions = if count > BATCH { 240 } else { 32 };
    let mut cluster = Cluster::start(flavor, sessions).await?;
    let mut failures = Vec::new();
    if first == 0 && count > 1 {
        failures = failed(&mut cluster, &sizes::fixed(count > SHORT_RUN)).await?;
        println!("{flavor}: boundary sizes, {} failed", failures.len());
    }
    let began = Instant::now();
    for from in (0..count).step_by(BATCH as usize) {
        let done = count.min(from + BATCH);
        let seeds = (from..done).map(|offset| first.wrapping_add(offset));
        let sequences: Vec<Sequence> = seeds.map(|seed| generator.sequence(seed)).collect();
        failures.extend(failed(&mut cluster, &sequences).await?);
        println!(
            "{flavor}: {done} sequences from seed {first}, {} failed, {} commands, {} switchovers, {:.0?}",
            failures.len(),
            cluster.tally().commands,
            cluster.switchovers,
            began.elapsed()
        );
        if failures.len() >= FAILURES_MAX {
            break;
        }
    }
    let (tally, used_replica, total) = (cluster.tally(), cluster.used_replica(), failures.len());
    println!("{flavor}: {tally:?}");
    let mut kinds = BTreeSet::new();
    let kind = |how: &str| how.replace(char::is_numeric, "").chars().take(150).collect::<String>();
    failures.retain(|(_, how)| kinds.insert(kind(how)));
    // Shrinking takes many switchovers, so the default run leaves it to the run that repeats a seed.
    failures.truncate(if seed.is_some() { FAILURES_MAX } else { 0 });
    for (sequence, how) in shrink(&mut cluster, failures).await? {
        println!("{flavor}, {}, shrunk:\n{sequence}{how}\n", sequence.name);
    }
    cluster.end().await?;
    ensure!(total == 0, "{total} sequences failed; their seeds and steps are printed above");
    if count >= SHORT_RUN {
        ensure!(used_replica, "no session read at a replica");
        for kind in ACCEPTED {
            ensure!(tally.accepted.contains_key(kind), "the server accepted no {kind}");
        }
    }
    Ok(())
}

/// Runs the sequences, and prints each failure at once.
async fn failed(cluster: &mut Cluster, sequences: &[Sequence]) -> Result<Vec<Failure>> {
    let failures = cluster.run(sequences).await?.into_iter();
    let failures: Vec<Failure> = failures.map(|(at, how)| (sequences[at].clone(), how)).collect();
    for (sequence, how) in &failures {
        println!("FAILED, {}:\n{sequence}{how}\n", sequence.name);
    }
    Ok(failures)
}
