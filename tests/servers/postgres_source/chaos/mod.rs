//! Crashes and operator actions under load lose no acknowledged commit, and no token read is stale.
//!
//! By default each kind of fault happens once. `PLIMSOLL_TEST_FAULTS=200` sets their number
//! (`cargo xtask chaos --server postgresql`), and `PLIMSOLL_TEST_KINDS=Switchover,Rebuild` limits their kinds.

mod backups;
mod clients;
mod faults;
mod inbound;
mod logical;
mod plan;
mod repair;

use std::path::Path;
use std::time::{Duration, Instant};

use self::clients::Clients;
use self::inbound::Inbound;
use self::logical::Logical;
use self::plan::Fault;
use self::repair::Repairs;
use super::wal_log;
use crate::support::environment::{self, FAULTS};
use crate::support::operator;
use crate::support::postgres_source::{Cluster, START_AFTER_CRASH};
use crate::support::random::{self, Choices};
use crate::support::{Context, Result, ensure, in_turn};

const KINDS: &str = "PLIMSOLL_TEST_KINDS";
/// The longest run on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);

#[test]
fn nothing_is_lost_long() {
    let seed = random::seed("chaos on PostgreSQL");
    in_turn(&format!("with PLIMSOLL_TEST_SEED={seed}"), WITHIN, Box::pin(survive(seed)));
}

async fn survive(seed: u64) -> Result<()> {
    let count = environment::number::<usize>(FAULTS);
    let mut random = Choices::from_seed(seed);
    let plan = plan::plan(&mut random, count, std::env::var(KINDS).ok().as_deref())?;
    let archive = tempfile::tempdir()?;
    let cluster = start(archive.path()).await?;
    let label = format!("PostgreSQL {}", cluster.major().await?);
    // The short run shares the processors with other tests.
    let pause = Duration::from_millis(if count.is_some() { 10 } else { 60 });
    let mut clients = Clients::start(&cluster, pause).await?;
    let (began, mut repairs) = (Instant::now(), Repairs::default());
    repairs.until_whole(&cluster).await?;
    let mut logical = Logical::start(&cluster).await?;
    logical.check(&cluster, &clients).await?;
    let inbound = Inbound::start(&cluster, &mut clients).await?;
    for (number, fault) in (1..).zip(&plan) {
        println!("{label}, {:.1?}: fault {number}: {fault:?}", began.elapsed());
        let mut choices = random.fork();
        let survived = async {
            clients.write_more(5).await.context("before it")?;
            Box::pin(faults::inject(*fault, &cluster, &clients, &mut choices)).await?;
            repairs.until_whole(&cluster).await?;
            logical.check(&cluster, &clients).await?;
            inbound.check(&cluster).await.context("the inbound subscription")?;
            clients.check_reads()
        };
        survived.await.with_context(|| format!("fault {number}, {fault:?}"))?;
    }
    clients.write_more(20).await.context("after the last fault")?;
    let ledger = clients.stop().await?;
    logical.check_equal(&cluster).await?;
    let received = inbound.check(&cluster).await?;
    for server in cluster.ready()?.servers {
        cluster.caught_up(&server.name).await?;
        let client = cluster.connect(&server.name).await?;
        ledger.check(&client, repairs.discarded).await.with_context(|| server.name.clone())?;
        cluster.amcheck(&server.name).await?;
        let slots =
            "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' ORDER BY 1";
        let own: &[&str] =
            if server.role == "source" { &["plimsoll", "plimsoll_rewind"] } else { &[] };
        cluster.shows(&server.name, slots, own).await?;
    }
    let forks = wal_log::forks(&cluster.source()?.agent.log)?;
    let inside = forks.iter().filter(|fork| fork.at < fork.old_end).count();
    ensure!(
        inside > 0 || !plan.contains(&Fault::FailoverInsideRecord),
        "no timeline forked below the end of the log: {forks:?}"
    );
    println!(
        "{label}: {} faults in {:.0?}; {ledger}; {} timelines, {inside} forked inside a WAL record; {repairs}; {logical}; {received} inbound rows",
        plan.len(),
        began.elapsed(),
        forks.len() + 1
    );
    cluster.end().await
}

/// Three servers and a witness, with short timers and a WAL archive.
async fn start(archive: &Path) -> Result<Cluster> {
    // Each timeline has a segment of its own, and pg_rewind copies them all.
    let wal = [
        "wal_segment_size=1MB",
        "min_wal_size=2MB",
        "max_wal_size=16MB",
        "wal_level=logical",
        "max_standby_streaming_delay=-1",
    ];
    let archiving = backups::archive_settings(archive)?;
    let options = wal.into_iter().chain(archiving.iter().map(String::as_str));
    let wal: Vec<&str> = options.flat_map(|option| ["--postgres-option", option]).collect();
    let cluster = Cluster::start(
        &[&["--witnesses", "1", "--promote", "auto"], wal.as_slice(), &START_AFTER_CRASH].concat(),
    )
    .await?;
    let timers = "promote_pause = \"100ms\"\nagent_grace = \"2s\"\nmembers = [";
    operator::edit(&cluster, "coordinator-1", "members = [", timers)?;
    cluster.restart("coordinator-1").await?;
    cluster.install_amcheck().await?;
    Ok(cluster)
}
