//! A differential test with a native replica as the oracle. Generated statements run at a source. Wherever the native
//! replica follows, ours must have the same rows, definitions, accounts and grants, or those of the source.
//!
//! A run consists of rounds. Each starts from empty servers and has its own seed, one more than the round before, so
//! that a failed round can be repeated alone. Rounds with an odd seed use `replica_binlog = true`.
//!
//! `cargo xtask differential` sets `PLIMSOLL_TEST_STATEMENTS`, `PLIMSOLL_TEST_KINDS` and `PLIMSOLL_TEST_SEED`.

mod clients;
mod cluster;
mod generator;
mod grammar;
mod round;
mod seeding;
mod snapshot;
mod tally;

use std::time::{Duration, Instant};

use self::cluster::{Cluster, Problem};
use self::grammar::Grammar;
use self::round::Round;
use self::tally::Tally;
use crate::support::{Context, Flavor, Result, bail, ensure, run_within};

/// The short run: one round with `replica_binlog` and one without.
const SHORT_RUN: usize = 2 * round::STATEMENTS;
const SHORT_RUN_SEED: u64 = 0;
/// The kind that is not random: the cases in `grammar/regressions.txt`.
const REGRESSIONS: &str = "regressions";
/// A long run ends early after so many failed rounds.
const FAILURES_MAX: usize = 5;
/// Of a long run on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);

#[test]
fn replicas_agree_on_mariadb() {
    run_within(WITHIN, Flavor::Mariadb, replicas_agree);
}

#[test]
fn replicas_agree_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, replicas_agree);
}

struct Options<'a> {
    statements: usize,
    seed: u64,
    /// The random kinds, each as often as its weight.
    kinds: Vec<&'a str>,
    regressions: bool,
}

impl<'a> Options<'a> {
    fn from_environment(mut kinds: Vec<&'a str>) -> Result<Options<'a>> {
        let variable = |name: &str| std::env::var(format!("PLIMSOLL_TEST_{name}")).ok();
        let statements = variable("STATEMENTS").map_or(Ok(SHORT_RUN), |text| text.parse());
        let seed = variable("SEED").map_or(Ok(SHORT_RUN_SEED), |text| text.parse());
        let mut regressions = true;
        if let Some(selected) = variable("KINDS") {
            let selected: Vec<&str> = selected.split(',').collect();
            let mut known = [&kinds[..], &[REGRESSIONS]].concat();
            known.dedup();
            for kind in &selected {
                ensure!(known.contains(kind), "no kind {kind:?}; use {}", known.join(", "));
            }
            kinds.retain(|kind| selected.contains(kind));
            regressions = selected.contains(&REGRESSIONS);
        }
        Ok(Options {
            statements: statements.context("PLIMSOLL_TEST_STATEMENTS")?,
            seed: seed.context("PLIMSOLL_TEST_SEED")?,
            kinds,
            regressions,
        })
    }
}

async fn replicas_agree(flavor: Flavor) -> Result<()> {
    let (grammar, flags) = (Grammar::load()?, generator::initial_flags(flavor));
    let options = Options::from_environment(grammar.alternatives("kinds", &flags)?)?;
    let catalog = grammar.alternatives("catalog", &flags)?;
    let mut cluster = Cluster::start(flavor, &catalog).await?;
    let mut failures = Vec::new();
    for case in grammar.alternatives(REGRESSIONS, &flags)?.iter().filter(|_| options.regressions) {
        let mut round = Round::new(&grammar, flavor, 0);
        let problem = round.fixed(&mut cluster, case).await?;
        if let Some(Problem::Ours(text) | Problem::Native(text) | Problem::Both(text)) = &problem {
            failures.push(format!("a regression case failed:\n{}\n{text}", round.recent()));
        }
        cluster = emptied(cluster, problem.is_some(), flavor, &catalog).await?;
    }

    let (began, mut compared) = (Instant::now(), Tally::default());
    let (mut rounds, mut failed, mut abandoned) = (0, 0, 0);
    let mut more = !options.kinds.is_empty();
    while more {
        let seed = options.seed.wrapping_add(rounds);
        let mut round = Round::new(&grammar, flavor, seed);
        let outcome = round.random(&mut cluster, &options.kinds, &mut compared).await;
        let place = format!("{flavor}, PLIMSOLL_TEST_SEED={seed}, transcript {}", round.save()?);
        let problem = outcome.with_context(|| format!("{place}:\n{}\n", round.recent()))?;
        match &problem {
            None => println!("{place}: equal, {:.0?}", began.elapsed()),
            Some(Problem::Both(text)) => println!("{place}: the replicas are equal, but {text}"),
            Some(Problem::Native(text)) => {
                println!("{place}: round abandoned, {text}");
                abandoned += 1;
            }
            Some(Problem::Ours(text)) => {
                println!("{place}: FAILED after these statements:\n{}\n{text}", round.recent());
                failures.push(format!("{place}: {}", text.lines().next().unwrap_or_default()));
                failed += 1;
            }
        }
        rounds += 1;
        ensure!(abandoned <= 3 + rounds / 4, "the native replica fails too often to be an oracle");
        more = compared.sent() + failed * round::STATEMENTS < options.statements
            && failed < FAILURES_MAX;
        if more {
            cluster = emptied(cluster, problem.is_some(), flavor, &catalog).await?;
        }
    }
    println!("{flavor}: {rounds} rounds, {failed} failed, {abandoned} abandoned\n{compared}");
    cluster.end().await?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    if rounds == 0 { Ok(()) } else { compared.check(&options.kinds) }
}

/// The cluster without the last round's objects. After a problem, a new one unless that makes the servers equal.
async fn emptied(
    mut cluster: Cluster,
    after_problem: bool,
    flavor: Flavor,
    catalog: &[&str],
) -> Result<Cluster> {
    cluster.clear().await?;
    match cluster.check().await? {
        None => return Ok(cluster),
        Some(Problem::Ours(text)) if !after_problem => bail!("after dropping everything, {text}"),
        Some(_) => cluster.end().await?,
    }
    Cluster::start(flavor, catalog).await
}
