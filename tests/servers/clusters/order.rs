//! No hold, cut or prefix of the merged feed has an effect without its cause, or half of an XA transaction (I27).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::Value;
use tokio::process::Command;

use super::workload::{ACCOUNTS, SCHEMA, Workload};
use super::{Hold, json_lines, list, skewed, tail};
use crate::support::operator::{self, SOON, plimsoll, protected, subcommand};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, TEST_MAX, compare, ensure, http, on_one_flavor,
    programs, run_within, sql, wait,
};

on_one_flavor! { mariadb, Mariadb, #[long] the_order_survives_failovers #[long] without_the_commit_wait_the_order_breaks }

const CUTS: usize = 6;

async fn the_order_survives_failovers(flavor: Flavor) -> Result<()> {
    let faults = Box::pin(prove(flavor, (30, "40ms"), 2)).await?;
    ensure!(faults.is_empty(), "{faults:#?}");
    Ok(())
}

#[test]
fn fifty_failovers_on_mysql_long() {
    run_within(3 * TEST_MAX, Flavor::Mysql, async |flavor| {
        let faults = Box::pin(prove(flavor, (30, "40ms"), 50)).await?;
        ensure!(faults.is_empty(), "{faults:#?}");
        Ok(())
    });
}

async fn without_the_commit_wait_the_order_breaks(flavor: Flavor) -> Result<()> {
    let faults = Box::pin(prove(flavor, (2000, "off"), 0)).await?;
    for kind in ["feed", "hold", "cut"] {
        let is_found = |fault: &String| fault.starts_with(kind) && fault.contains("Y is ahead");
        ensure!(faults.iter().any(is_found), "no {kind} has Y ahead: {faults:#?}");
    }
    Ok(())
}

/// The rows of X and of Y.
#[derive(Debug, Default, PartialEq)]
struct State([BTreeMap<u64, i64>; 2]);

impl State {
    async fn read(servers: [&Server; 2]) -> Result<State> {
        let mut state = State::default();
        for (rows, server) in state.0.iter_mut().zip(servers) {
            rows.extend(sql::rows::<(u64, i64)>(server, "SELECT id, n FROM bank.t").await?);
        }
        Ok(state)
    }

    /// Between the commits of its branches, a transfer need not be whole.
    fn fault(&self, place: &str, is_whole: bool) -> Option<String> {
        let of = |id: u64| self.0.each_ref().map(|rows| rows.get(&id).copied().unwrap_or(0));
        let [x, y] = of(1);
        let problem = match () {
            () if y > x => "Y is ahead",
            () if x > y + 1 => "X is too far ahead",
            () if is_whole && ACCOUNTS.iter().any(|id| of(*id).iter().sum::<i64>() != 0) => {
                "the total has changed"
            }
            () => return None,
        };
        Some(format!("{place}: {problem}: {self:?}"))
    }
}

/// X is of `flavor`, and its clocks are `ahead` milliseconds ahead of Y's. Returns what was out of order.
async fn prove(
    flavor: Flavor,
    (ahead, max_skew): (i64, &str),
    failovers: usize,
) -> Result<Vec<String>> {
    let flavors = [flavor, Flavor::Mariadb];
    let x = skewed(flavors[0], ahead, &["--promote", "auto"]).await?;
    let y = skewed(flavors[1], 0, &["--promote", "auto"]).await?;
    let (both, mut dumps) = ([&x, &y], Vec::new());
    for (play, flavor) in both.into_iter().zip(flavors) {
        subcommand(play, &["timestamp", "max-clock-skew", max_skew]).await?;
        sql::run(&play.source()?, &SCHEMA).await?;
        dumps.push(programs::dump(play, flavor, &play.source()?, &["bank"]).await?);
    }
    let mut feed = tail(&both, "feed", &["--xa", "--from", "earliest"])?;
    let (workload, mut faults, mut holds) = (Workload::default(), Vec::new(), Vec::new());
    let operate = async {
        for round in 0..failovers.max(CUTS) {
            let before = (workload.counter.get(), workload.transfers.get());
            wait::until("the clients go on", 2 * SOON, async || {
                ensure!(
                    workload.counter.get() > before.0 + 1
                        && workload.transfers.get() > before.1 + 1
                );
                Ok(())
            })
            .await?;
            let hold =
                wait::until("a hold", SOON, async || Hold::start(&list(&both)?, &[]).await).await?;
            let state =
                State::read([&x.server(&hold.members[0])?, &y.server(&hold.members[1])?]).await?;
            faults.extend(state.fault(&format!("hold at {}", hold.at), true));
            holds.push(hold.at.clone());
            hold.end().await?;
            if round < failovers {
                fail_over(both[round % 2]).await?;
            }
        }
        workload.stops.set(true);
        Ok(())
    };
    let transfers = try_join_all(ACCOUNTS.map(|account| workload.transfer(both, account)));
    tokio::try_join!(operate, workload.count(both), transfers)?;
    ensure!(workload.reads.get() > 0, "no replica has answered a read");

    let last = State::read([&x.source()?, &y.source()?]).await?;
    let first = x.coordinator()?;
    let output = feed
        .output(|output| replay(output, &first).map_or(true, |(state, _)| state == last))
        .await?;
    faults.extend(replay(&output, &first)?.1.into_iter().take(5));
    for (at, (play, dump)) in both.into_iter().zip(&dumps).enumerate() {
        compare::all_equal(play)
            .await
            .with_context(|| format!("cluster {at}, dump {}", dump.display()))?;
    }
    faults.extend(Box::pin(restore_cuts(both, (flavors, &dumps), &holds)).await?);
    println!(
        "{} values, {} transfers, {} reads",
        workload.counter.get(),
        workload.transfers.get(),
        workload.reads.get()
    );
    tokio::try_join!(x.end(), y.end())?;
    Ok(faults)
}

/// Kills the source, and waits until it is a replica.
async fn fail_over(play: &Playground) -> Result<()> {
    let old = play.source()?.name;
    operator::promotable(play, &play.replicas()?[0].name).await?;
    play.signal(&old, Signal::Kill).await?;
    // Repeated failovers are slowed down, to stop flapping.
    wait::until("another source", SOON, async || {
        let now = http::json(&play.coordinator()?, "/v1/status").await?;
        if now["source"] == old && now["alarms"].to_string().contains("PLM742") {
            drop(subcommand(play, &["switchover"]).await);
        }
        ensure!(now["source"] != old && play.source()?.name != old, "{now}");
        Ok(())
    })
    .await?;
    play.restart(&old).await?;
    let is_back = |now: &Value| {
        // A former source is also promotable while it reads how its epoch ended.
        let fits =
            |one: &Value| one["name"] == old && one["promotable"] == true && one["serving"] == true;
        now["members"].as_array().is_some_and(|all| all.iter().any(fits))
    };
    // The agent repairs its server, unless an XA transaction beyond the log is still prepared there.
    let needs_rebuild = |now: &Value| now["alarms"].to_string().contains("cannot save that");
    if !is_back(
        &operator::status(play, "it rejoins", |now| is_back(now) || needs_rebuild(now)).await?,
    ) {
        subcommand(play, &["member", "rebuild", &old, "--yes"]).await?;
        operator::status(play, "it is rebuilt", is_back).await?;
    }
    protected(play, &old).await.map(drop)
}

/// The state at the last `resolved` line, and the faults of all prefixes.
fn replay(output: &str, x: &str) -> Result<(State, Vec<String>)> {
    let (mut state, mut resolved, mut faults, mut previous) =
        (State::default(), State::default(), Vec::new(), (0, 0));
    for line in json_lines(output)? {
        let (counter, id) = line["timestamp"]
            .as_str()
            .and_then(|text| text.split_once('.'))
            .context("no timestamp")?;
        let timestamp = (counter.parse::<u64>()?, id.parse::<u8>()?);
        ensure!(timestamp >= previous, "{line} is after {previous:?}");
        previous = timestamp;
        if let Some((id, n)) = line["after"]["id"].as_u64().zip(line["after"]["n"].as_i64()) {
            let before = state.0[usize::from(line["cluster"] != x)].insert(id, n);
            ensure!(before == line["before"]["n"].as_i64(), "{line} follows {before:?}");
        }
        if line["op"] == "resolved" {
            resolved.0.clone_from(&state.0);
        }
        faults.extend(state.fault(&format!("feed at {counter}"), line["op"] == "resolved"));
    }
    Ok((resolved, faults))
}

/// Restores both dumps to ascending instants between the first hold and the last.
async fn restore_cuts(
    both: [&Playground; 2],
    (flavors, dumps): ([Flavor; 2], &[std::path::PathBuf]),
    holds: &[String],
) -> Result<Vec<String>> {
    let micros = |cut: Option<&String>| -> Result<u64> {
        Ok(cut.and_then(|cut| cut.split([':', '.']).nth(1)).context("no hold")?.parse()?)
    };
    let (first, last) = (micros(holds.first())?, micros(holds.last())?);
    let mut instants: Vec<u64> = (0..CUTS).map(|_| rand::random_range(first..last)).collect();
    instants.sort_unstable();
    let (mut spares, mut logs, mut faults) = (Vec::new(), Vec::new(), Vec::new());
    for ((play, flavor), dump) in both.into_iter().zip(flavors).zip(dumps) {
        let spare = Playground::start_with(flavor, &["--bare", "--replicas", "0"]).await?;
        if flavor == Flavor::Mariadb {
            sql::unprotect(&spare.source()?, flavor).await?;
        }
        programs::load(&spare.source()?, dump).await?;
        logs.push(play.ready()?.witnesses[0].agent.log.display().to_string());
        spares.push(spare);
    }
    for instant in instants {
        let until = format!("timestamp:{instant}.0");
        let said = plimsoll(&["log", "cut", &logs[0], &logs[1], "--until", &until]).await;
        // After a long failover, the usable point is named in an error.
        let said = said.or_else(|error| {
            Some(error.to_string()).filter(|text| text.contains("usable point")).ok_or(error)
        })?;
        let cut = said
            .split_whitespace()
            .rfind(|word| word.starts_with("timestamp:"))
            .context(said.clone())?;
        for ((spare, log), dump) in spares.iter().zip(&logs).zip(dumps) {
            let Server { user, host, port, password, .. } = spare.source()?;
            let mut command = Command::new(PLIMSOLL);
            command.args([
                "restore",
                "--server",
                &format!("mysql://{user}@{host}:{port}"),
                "--log",
                log,
            ]);
            command
                .arg("--backup")
                .arg(dump)
                .args(["--until", cut])
                .env("PLIMSOLL_PASSWORD", password);
            tokio::time::timeout(Duration::from_secs(300), programs::run(&mut command)).await??;
        }
        let state = State::read([&spares[0].source()?, &spares[1].source()?]).await?;
        ensure!(state.0[1][&1] > 0, "nothing was restored up to {cut}");
        faults.extend(state.fault(&format!("cut at {cut}"), true));
    }
    try_join_all(spares.into_iter().map(Playground::end)).await?;
    Ok(faults)
}
