//! I10 on real processes: clients record what they take while agents are killed, stopped, cut off and
//! replaced, and a checker reads the records. `cargo xtask timestamps` runs it in full size.

mod cluster;
mod cut;
mod naive;
mod order;

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::support::random::Choices;
use crate::support::{Signal, environment, in_turn, wait};
use cluster::Cluster;
use order::{Taken, violations};

/// How many to take, in full size.
const WANTED: &str = "PLIMSOLL_TEST_TIMESTAMPS";
/// What each client process takes with one question.
const RUNS: [u32; 3] = [1, 7, 200];
/// A run's longest; a day in full size.
const WITHIN: Duration = Duration::from_secs(600);

#[test]
fn time_never_turns_back_with_three_servers() {
    in_turn("time, N = 3", WITHIN * 10, never_turns_back(3));
}

#[test]
fn time_never_turns_back_with_five_servers() {
    in_turn("time, N = 5", WITHIN * 10, never_turns_back(5));
}

async fn never_turns_back(servers: usize) -> Result<()> {
    let wanted = environment::number::<u64>(WANTED);
    let seconds = if wanted.is_some() { 30 } else { 6 };
    let mut random = Choices::new(&format!("N = {servers}"));
    let mut cluster = Cluster::start(servers).await?;
    let (mut history, mut faults) = (Vec::new(), 0);
    loop {
        let mut clients = Vec::new();
        for run in RUNS {
            let record = cluster.path(&format!("taken-{}-{run}", history.len()));
            clients.push((cluster.measure(run, seconds, &record)?, record));
        }
        // They ask the coordinator once at their start.
        wait::until("every client has begun", WITHIN, async || {
            ensure!(clients.iter().all(|(_, record)| record.exists()), "some have not");
            Ok(())
        })
        .await?;
        while clients.iter_mut().any(|(client, _)| matches!(client.try_wait(), Ok(None))) {
            disturb(&mut cluster, &mut random).await?;
            faults += 1;
        }
        for (client, record) in clients {
            let done = client.wait_with_output().await?;
            let said = [done.stdout, done.stderr].concat();
            ensure!(done.status.success(), "a client: {}", String::from_utf8_lossy(&said));
            history.extend(order::read(&record)?);
        }
        let taken: u64 = history.iter().map(Taken::count).sum();
        println!("N = {servers}: {taken} timestamps, {} questions, {faults} faults", history.len());
        if taken >= wanted.unwrap_or(1000) {
            break;
        }
    }
    ensure!(faults >= 5, "only {faults} faults");
    ensure!(violations(&history) == 0, "{} times out of order", violations(&history));
    Ok(())
}

/// One fault and its end, at any instant; at most N - M servers are away because of it.
async fn disturb(cluster: &mut Cluster, random: &mut Choices) -> Result<()> {
    let servers = cluster.lines.len();
    let victim = usize::try_from(random.pick(0..servers as u64))?;
    let pause = Duration::from_millis(random.pick(20..500));
    match random.pick(0..12) {
        0..=3 => {
            // With five, two at once.
            let victims = [victim, (victim + 1) % servers];
            let victims = &victims[..servers / 2];
            victims.iter().try_for_each(|victim| cluster.kill(Some(*victim)))?;
            tokio::time::sleep(pause).await;
            for victim in victims {
                cluster.start_member(*victim)?;
            }
        }
        4..=6 => {
            cluster.signal(victim, Signal::Stop)?;
            tokio::time::sleep(pause).await;
            cluster.signal(victim, Signal::Continue)?;
        }
        7..=9 => {
            cluster.lines[victim].cut();
            tokio::time::sleep(pause).await;
            cluster.lines[victim].mend();
        }
        10 => {
            cluster.kill(None)?;
            tokio::time::sleep(pause).await;
            cluster.start_coordinator().await?;
        }
        _ => cluster.lose_and_replace(victim).await?,
    }
    tokio::time::sleep(Duration::from_millis(random.pick(0..300))).await;
    Ok(())
}

/// So many counters are used up at once that no reservation of before covers them.
async fn take_many(cluster: &Cluster, history: &mut Vec<Taken>) -> Result<()> {
    let record = cluster.path("taken");
    let mut taken = 0;
    while taken < 1 << 26 {
        let done = cluster.measure(1 << 16, 1, &record)?.wait_with_output().await?;
        ensure!(done.status.success(), "a client: {}", String::from_utf8_lossy(&done.stderr));
        let more = order::read(&record)?;
        taken += more.iter().map(Taken::count).sum::<u64>();
        history.extend(more);
    }
    Ok(())
}

/// The checker is worth something: what the disk would hold if limits were not made durable.
#[test]
fn servers_that_forget_their_limits_are_found_out() {
    in_turn("no durable limit", WITHIN, async {
        let mut cluster = Cluster::start(3).await?;
        let mut history = Vec::new();
        let before: Vec<Vec<u8>> =
            (0..3).map(|member| std::fs::read(cluster.state(member))).collect::<Result<_, _>>()?;
        take_many(&cluster, &mut history).await?;
        ensure!(violations(&history) == 0, "out of order before anything was done");
        for (member, state) in before.iter().enumerate() {
            cluster.kill(Some(member))?;
            std::fs::write(cluster.state(member), state)?;
            cluster.start_member(member)?;
        }
        cluster.all_serve().await?;
        take_many(&cluster, &mut history).await?;
        ensure!(violations(&history) > 0, "nothing was found");
        Ok(())
    });
}

/// One server with a state of yesterday is enough, once another one that was away comes back.
#[test]
fn a_server_seeded_low_is_found_out() {
    in_turn("seeded low", WITHIN, async {
        let mut cluster = Cluster::start(3).await?;
        let mut history = Vec::new();
        let before = std::fs::read(cluster.state(1))?;
        cluster.kill(Some(2))?;
        take_many(&cluster, &mut history).await?;
        cluster.kill(Some(1))?;
        cluster.kill(Some(0))?;
        std::fs::write(cluster.state(1), before)?;
        cluster.start_member(1)?;
        cluster.start_member(2)?;
        take_many(&cluster, &mut history).await?;
        ensure!(violations(&history) > 0, "nothing was found");
        Ok(())
    });
}

/// A client that returns the M-th smallest answer as soon as it has M.
#[test]
fn a_client_that_does_not_certify_is_found_out() {
    in_turn("no certify", WITHIN, async {
        let mut cluster = Cluster::start(3).await?;
        // Each restart skips what was reserved: now the servers stand far apart.
        for member in [0, 0, 1] {
            take_one(&cluster).await?;
            cluster.kill(Some(member))?;
            cluster.start_member(member)?;
            cluster.all_serve().await?;
        }
        let history = naive::take(&cluster, Duration::from_secs(5)).await?;
        ensure!(history.len() > 100, "only {} taken", history.len());
        ensure!(violations(&history) > 0, "nothing was found in {}", history.len());
        Ok(())
    });
}

async fn take_one(cluster: &Cluster) -> Result<()> {
    let client = cluster.measure(1, 1, &cluster.path("taken"))?;
    ensure!(client.wait_with_output().await?.status.success(), "a client");
    Ok(())
}
