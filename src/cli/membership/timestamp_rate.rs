//! `plimsoll timestamp measure`: timestamps as fast as they come.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::timestamp::{Roster, RunOfTimestamps, TimestampClient};
use crate::wire::{Identity, PeerRole};

/// Servers that are away or just being started are waited for.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the list of timestamp servers is fetched from the coordinator.
const EVERY: Duration = Duration::from_secs(1);

/// Benchmark the timestamp servers: throughput and latency.
///
/// The timestamps are discarded. A rate above a million a second puts the cluster's timestamps
/// ahead of the clock, by a second for each further million. Needs the cluster secret from the
/// configuration file.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Concurrent clients, each with its own connections and one request at a time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    clients: u32,
    /// Timestamps per request.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=65536))]
    run: u32,
    /// Duration of the benchmark, in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=86400))]
    seconds: u32,
    /// Write one line per request: the monotonic clock in nanoseconds before and after it, and its
    /// first and last timestamp.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Print the results as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Found {
    timestamps_per_second: f64,
    questions_per_second: f64,
    p50_us: f64,
    p99_us: f64,
    longest_ms: f64,
    failed: u64,
}

impl Found {
    fn of(taken: &mut [Taken], run: u32, lasted: Duration, failed: u64) -> Found {
        taken.sort_unstable_by_key(|taken| taken.ended - taken.began);
        let after = |share: usize| {
            let at = (taken.len() * share / 100).min(taken.len().saturating_sub(1));
            taken.get(at).map_or(0.0, |taken| (taken.ended - taken.began) as f64 / 1e3)
        };
        let questions_per_second = taken.len() as f64 / lasted.as_secs_f64();
        Found {
            timestamps_per_second: questions_per_second * f64::from(run),
            questions_per_second,
            p50_us: after(50),
            p99_us: after(99),
            longest_ms: after(100) / 1e3,
            failed,
        }
    }
}

/// One answered request. Times are in nanoseconds of the monotonic clock.
struct Taken {
    began: u64,
    ended: u64,
    run: RunOfTimestamps,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let api = Api::new(args.coordinator.clone())?;
    let file = api.discovery.file().with_context(|| {
        let text = "this command needs the cluster secret: pass --config FILE with the cluster's \
             configuration file";
        Coded::new(Code::CONFIG_UNREADABLE, text)
    })?;
    let cluster = file.cluster()?;
    let name = format!("measure-{}", std::process::id());
    let me = Identity::new(&cluster, PeerRole::Client, &name)?;
    let (rosters, roster) = watch::channel(Some(api.get_json::<Roster>("/v1/timestamps")?));
    let failed = |path: &Path| format!("cannot write {}", path.display());
    // Created before the first request, so that the file's existence signals the start.
    let record = args.record.as_deref();
    let file = record.map(|path| File::create(path).with_context(|| failed(path))).transpose()?;
    // A thread of its own, which ends with the process.
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(EVERY);
            if let Ok(now) = api.get_json::<Roster>("/v1/timestamps") {
                rosters.send_if_modified(|known| {
                    let changed = known.as_ref() != Some(&now);
                    *known = Some(now);
                    changed
                });
            }
        }
    });
    // One thread, as an agent's: its tasks wake each other without system calls.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let taking = runtime.spawn(take_all(args.clients, args.run, args.seconds, roster, me));
    let (mut taken, unanswered, lasted) = runtime.block_on(taking)??;
    if let Some((path, file)) = record.zip(file) {
        write(file, &taken).with_context(|| failed(path))?;
    }
    let found = Found::of(&mut taken, args.run, lasted, unanswered);
    let mut out = std::io::stdout().lock();
    match args.json {
        true => writeln!(out, "{}", serde_json::to_string(&found)?)?,
        false => writeln!(
            out,
            "{:.0} timestamps/s, {:.0} requests/s, p50 {:.1} us, p99 {:.1} us, longest {:.1} ms, {} failed",
            found.timestamps_per_second,
            found.questions_per_second,
            found.p50_us,
            found.p99_us,
            found.longest_ms,
            found.failed
        )?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns all clients' results, the number of failed requests, and the elapsed time.
async fn take_all(
    clients: u32,
    run: u32,
    seconds: u32,
    roster: watch::Receiver<Option<Roster>>,
    me: Identity,
) -> anyhow::Result<(Vec<Taken>, u64, Duration)> {
    let mut all = Vec::new();
    for _ in 0..clients {
        let client = TimestampClient::new(roster.clone(), None, &me).with_deadline(STARTUP_TIMEOUT);
        // Connected before the time begins.
        client.take(run).await?;
        all.push(Arc::new(client));
    }
    let began = Instant::now();
    let until = began + Duration::from_secs(seconds.into());
    let mut tasks = JoinSet::new();
    for client in all {
        tasks.spawn(async move {
            let (mut taken, mut failed) = (Vec::new(), 0);
            while Instant::now() < until {
                let began = monotonic();
                match client.take(run).await {
                    Ok(run) => taken.push(Taken { began, ended: monotonic(), run }),
                    Err(_) => failed += 1,
                }
            }
            (taken, failed)
        });
    }
    let (mut taken, mut failed) = (Vec::new(), 0);
    while let Some(ended) = tasks.join_next().await {
        let (more, failures) = ended?;
        taken.extend(more);
        failed += failures;
    }
    Ok((taken, failed, began.elapsed()))
}

/// Nanoseconds: the same clock for every process of the machine.
fn monotonic() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

fn write(file: File, taken: &[Taken]) -> std::io::Result<()> {
    let mut file = BufWriter::new(file);
    for Taken { began, ended, run } in taken {
        writeln!(file, "{began} {ended} {} {}", run.first().bits(), run.last().bits())?;
    }
    file.flush()
}
