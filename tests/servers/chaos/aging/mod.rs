//! A cluster that is older than its log, with a native replica outside it as the oracle for GTIDs.
//!
//! `PLIMSOLL_TEST_AGING=300` runs that many actions on each flavor (`cargo xtask chaos --aging`).

mod actions;
mod binlogs;
mod cluster;
mod neighbor;
mod writers;

use std::collections::BTreeMap;
use std::time::Instant;

use self::actions::Action;
use self::binlogs::Binlogs;
use self::neighbor::{Neighbor, Outcome};
use self::writers::Writers;
use super::WITHIN;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, environment, run_within,
};

const WANTED: &str = "PLIMSOLL_TEST_AGING";

#[test]
fn gtids_stay_exact_on_mariadb() {
    run_within(WITHIN, Flavor::Mariadb, gtids_stay_exact);
}

#[test]
fn gtids_stay_exact_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, gtids_stay_exact);
}

struct Run {
    play: Playground,
    neighbor: Neighbor,
    writers: Writers,
    binlogs: Binlogs,
    random: Choices,
    replica_binlog: bool,
}

async fn gtids_stay_exact(flavor: Flavor) -> Result<()> {
    let wanted = environment::number::<usize>(WANTED);
    let mut random = Choices::new(&format!("aging on {flavor}"));
    let plan = actions::plan(wanted, &mut random);
    let (play, mut neighbor) =
        tokio::try_join!(cluster::start(flavor, wanted.is_some()), Neighbor::start(flavor))?;
    let (binlogs, writers) = (Binlogs::of(&play, flavor).await?, Writers::start(&play).await?);
    neighbor.seed(&play.source()?).await?;
    let mut run = Run { play, neighbor, writers, binlogs, random, replica_binlog: false };

    let (mut outcomes, mut older_end) = (BTreeMap::<Outcome, u32>::new(), 1);
    for (number, &action) in (1..).zip(&plan) {
        let began = Instant::now();
        let deleted = std::mem::replace(&mut older_end, cluster::log_end(&run.play).await?);
        let step = Box::pin(run.step(action, deleted)).await;
        let name = format!("action {number}, {action:?}, replica_binlog = {}", run.replica_binlog);
        let outcome = step.context(name.clone())?;
        let source = run.play.source()?.name;
        println!(
            "{flavor}: {name}: source {source}, neighbor {outcome:?}, {:.1?}",
            began.elapsed()
        );
        *outcomes.entry(outcome).or_default() += 1;
    }
    compare::all_equal(&run.play).await?;
    let (actions, gtids, reads) = (plan.len(), run.binlogs.count(), run.writers.reads());
    println!(
        "{flavor}: {actions} actions, {gtids} GTIDs, {reads} fresh reads, neighbor {outcomes:?}"
    );
    ensure!(
        outcomes.contains_key(&Outcome::EqualAtNewSource),
        "the neighbor never followed a new source"
    );
    tokio::try_join!(run.neighbor.end(), run.play.end()).map(drop)
}

impl Run {
    /// One action under load, then every check. By then, retention must have deleted the LSN `deleted`.
    async fn step(&mut self, action: Action, deleted: u64) -> Result<Outcome> {
        self.act(action).await?;
        let source = cluster::settled(&self.play).await?;
        self.neighbor.follow(&source).await?;
        self.writers.commit(10).await?;
        cluster::has_deleted(&self.play, deleted).await?;
        self.writers.pause().await?;
        self.writers.read_with_stalled_replicas(&self.play).await?;

        self.binlogs.read()?;
        let acknowledged = self.writers.check(&source).await?;
        self.binlogs.check_executed(&source, &acknowledged).await?;
        let outcome = self.neighbor.check(&self.play, &source).await?;
        cluster::end_reader_alarms(&self.play).await?;
        Ok(outcome)
    }
}
