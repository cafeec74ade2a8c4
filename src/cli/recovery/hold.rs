//! `plimsoll hold`: stops one replica of each cluster at one timestamp, while a command runs.

mod replicas;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::cut::Cut;
use plimsoll_node::wall_clock::Time;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio_util::sync::CancellationToken;

use self::replicas::Replicas;
use crate::client::clusters;
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::playground::die_with_parent;
use crate::terminal::failure::Usage;
use crate::terminal::output::{note, say};
use crate::terminal::signals::cancel_on_signal;

const RENEW_EVERY: Duration = Duration::from_secs(1);
/// The replicas stop this long before a time that was asked for.
const EARLY: i64 = 2_000_000;
/// Between SIGTERM and SIGKILL.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Stop one replica of each cluster at the same timestamp, for a backup or a report.
///
/// Writes go on. The replicas stay there until COMMAND ends, or without one until Ctrl-C. COMMAND
/// gets the timestamp in PLIMSOLL_TIMESTAMP, and each replica's HOST:PORT in PLIMSOLL_REPLICAS,
/// separated by spaces. If a replica is lost, COMMAND is stopped and the exit status is 1. If this
/// process is killed, the replicas go on after 15 s.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Each cluster's configuration file or coordinator HTTP address, separated by commas.
    #[arg(
        long,
        value_name = "FILE|HOST:PORT",
        value_delimiter = ',',
        required = true,
        conflicts_with = "config"
    )]
    clusters: Vec<String>,
    /// The member to stop in each cluster, in the same order, or one name for all. Default: the
    /// replica with the least lag, and not a PostgreSQL replica of MySQL.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    replicas: Vec<String>,
    /// A time in the future, such as timestamp:2026-11-21T12:00:00Z. Default: now. The hold is a
    /// little later if an XA transaction is half committed then.
    #[arg(long, value_name = "timestamp:TIME")]
    at: Option<Cut>,
    /// Also avoid instants at which an XA branch is prepared. Needed if the transaction manager
    /// commits one branch with ONE PHASE, or outside XA.
    #[arg(long)]
    one_phase: bool,
    /// How long the replicas may take to get there, in seconds or as a duration such as 5m.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
    #[command(flatten)]
    credentials: Credentials,
    /// The command to run, with its arguments. Its exit status becomes this one's.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    if args.replicas.len() > 1 && args.replicas.len() != args.clusters.len() {
        return Err(Usage("--replicas needs one name, or one for each cluster".to_owned()).into());
    }
    let mut clusters = clusters::open_all(&args.clusters, &args.credentials)?;
    if let Some(at) = args.at {
        let time =
            at.time().ok_or_else(|| Usage(format!("--at {at}: not a time from 2005 to 2112")))?;
        if let Ok(micros) = u64::try_from(time.micros() - EARLY - Time::now().micros()) {
            note(format!("waiting until {time}"));
            std::thread::sleep(Duration::from_micros(micros));
            clusters = clusters::open_all(&args.clusters, &args.credentials)?;
        }
    }
    clusters::order_warnings(&clusters).iter().for_each(|text| note(format!("warning: {text}")));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (_entered, stop) = (runtime.enter(), CancellationToken::new());
    cancel_on_signal(stop.clone())?;
    // Dropping it lets the replicas go on.
    let replicas = Replicas::choose(&clusters, &args.replicas, stop.clone())?;
    let cut = replicas.stop_at(args.at, args.one_phase, Duration::from_secs(args.wait))?;
    let time = cut.time().map(|time| format!(" ({time})")).unwrap_or_default();
    for line in [format!("held at {cut}{time}")].into_iter().chain(replicas.lines()) {
        // Standard output may be the command's backup.
        if args.command.is_empty() { say(line)? } else { note(line) }
    }
    let Some((program, arguments)) = args.command.split_first() else {
        note("Ctrl-C ends the hold");
        while runtime.block_on(tokio::time::timeout(RENEW_EVERY, stop.cancelled())).is_err() {
            replicas.renew()?;
        }
        return replicas.renew().map(|()| ExitCode::SUCCESS);
    };
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("PLIMSOLL_TIMESTAMP", cut.to_string());
    command.env("PLIMSOLL_REPLICAS", replicas.addresses().join(" "));
    supervise(command, &replicas, runtime.handle(), &stop)
}

/// Runs the command while the replicas stay held.
fn supervise(
    mut command: tokio::process::Command,
    replicas: &Replicas,
    runtime: &tokio::runtime::Handle,
    stop: &CancellationToken,
) -> anyhow::Result<ExitCode> {
    // Only the terminal's own process group can ask for a password.
    let has_group = !std::io::stdin().is_terminal();
    if has_group {
        command.process_group(0);
    }
    die_with_parent(command.as_std_mut());
    let started = command.kill_on_drop(true).spawn();
    let mut child = started
        .with_context(|| format!("cannot run {}", command.as_std().get_program().display()))?;
    let failure = loop {
        let waited = runtime.block_on(tokio::time::timeout(RENEW_EVERY, child.wait()));
        match (replicas.renew(), waited) {
            (Err(lost), _) => break lost.context("discard what the command has read"),
            _ if stop.is_cancelled() => break Coded::new(Code::STOPPING, "interrupted").into(),
            (Ok(()), Ok(status)) => {
                return Ok(status?
                    .code()
                    .and_then(|code| u8::try_from(code).ok())
                    .unwrap_or(1)
                    .into());
            }
            (Ok(()), Err(_)) => {}
        }
    };
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let kill = if has_group { kill_process_group } else { kill_process };
        // It may have just ended.
        let _ = kill(pid, Signal::TERM);
        let deadline = Instant::now() + STOP_WITHIN;
        drop(runtime.block_on(tokio::time::timeout(STOP_WITHIN, child.wait())));
        // The command's own children may outlive it, and go on reading from replicas that move again.
        while has_group && test_kill_process_group(pid).is_ok() {
            if Instant::now() >= deadline {
                let _ = kill(pid, Signal::KILL);
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    Err(failure)
}
