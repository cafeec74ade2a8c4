//! Shows the progress of seeding on standard error: a bar on a terminal, otherwise a line now and then.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use plimsoll_replication::report::phase::{SEED_COPYING, SEED_STOPPED};
use serde::Deserialize;

use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::report::Seeding;
use crate::terminal::escape::clean;
use crate::terminal::output::note;

const POLL: Duration = Duration::from_millis(200);
const WITHIN: Duration = Duration::from_secs(5);
/// The agent may be starting or restarting.
const UNREACHABLE_MAX: Duration = Duration::from_secs(120);
/// Between two lines of the same phase, without a terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// A copied PostgreSQL server first replays the WAL that came with the copy. Its agent has an alarm meanwhile.
const POSTGRES_STARTS: Duration = Duration::from_secs(60);

/// Part of the agent's `/v1/status`.
#[derive(Deserialize)]
struct AgentStatus {
    seeding: Option<Seeding>,
    serving: bool,
    alarms: BTreeMap<String, Coded>,
}

/// One line, such as `copying from db1: 1.20 GiB of about 2.00 GiB, 3 of 8 tables, 40 seconds left`.
pub(in crate::cli) fn describe(seeding: &Seeding) -> String {
    let Seeding { phase, from, bytes, bytes_total, tables, tables_total, eta_seconds, .. } =
        seeding;
    if phase != SEED_COPYING {
        return phase.clone();
    }
    if (*bytes_total, *tables_total) == (0, 0) {
        return format!("copying from {from}");
    }
    // The first few rows say nothing about the rate.
    let eta_seconds = eta_seconds.filter(|_| *bytes >= (bytes_total / 100).min(1 << 20));
    let (bytes, total) = (HumanBytes(*bytes), HumanBytes(*bytes_total));
    let eta = eta_seconds
        .map(|seconds| format!(", {} left", HumanDuration(Duration::from_secs(seconds))));
    // pg_basebackup copies files.
    let tables = if *tables_total == 0 {
        String::new()
    } else {
        format!(", {tables} of {tables_total} tables")
    };
    format!("copying from {from}: {bytes} of about {total}{tables}{}", eta.unwrap_or_default())
}

/// Returns when the member's server is seeded and replicates. Interrupting it does not stop the seeding.
///
/// # Errors
/// Seeding or the applier has stopped, or the member's agent stays unreachable.
pub(crate) fn follow(coordinator: &CoordinatorAddress, name: &str) -> anyhow::Result<()> {
    let style =
        ProgressStyle::with_template("[{bar:24}] {wide_msg}").expect("the template is valid");
    let bar = ProgressBar::new(1)
        .with_style(style.progress_chars("#."))
        .with_finish(ProgressFinish::AndClear);
    let (mut agents, mut answered, mut copied) = (None, Instant::now(), Instant::now());
    let (mut last, mut last_line) = (Seeding::default(), Instant::now());
    loop {
        std::thread::sleep(POLL);
        let mut status = match ask(coordinator, &mut agents, name) {
            Ok(status) => status,
            Err(error) if answered.elapsed() > UNREACHABLE_MAX => return Err(error),
            Err(_) => continue,
        };
        answered = Instant::now();
        let Some(seeding) = status.seeding else {
            let alarm =
                status.alarms.remove("applier").or_else(|| status.alarms.remove("eligibility"));
            match alarm {
                _ if status.serving => return Ok(()),
                Some(alarm)
                    if alarm.code != Code::POSTGRES_SERVER
                        || copied.elapsed() > POSTGRES_STARTS =>
                {
                    return Err(alarm.into());
                }
                _ => continue,
            }
        };
        copied = Instant::now();
        match &seeding.error {
            Some(error) if seeding.phase == SEED_STOPPED => return Err(error.clone().into()),
            Some(error) if seeding.error != last.error => {
                bar.suspend(|| note(format!("{name}: {} ({})", clean(&error.text), error.code)));
            }
            _ => {}
        }
        let line = format!("{name}: {}", clean(&describe(&seeding)));
        if bar.is_hidden() && (seeding.phase != last.phase || last_line.elapsed() >= LINE_EVERY) {
            note(&line);
            last_line = Instant::now();
        }
        bar.set_message(line);
        bar.set_length(seeding.bytes_total.max(1));
        bar.set_position(seeding.bytes);
        last = seeding;
    }
}

/// `known` is dropped after a failure, because the agent may not have registered its address yet.
fn ask(
    coordinator: &CoordinatorAddress,
    known: &mut Option<Agents>,
    name: &str,
) -> anyhow::Result<AgentStatus> {
    let agents = known.take().map_or_else(|| Agents::of(coordinator.clone(), WITHIN), Ok)?;
    let status = agents.get(agents.with_database(name)?, "/v1/status")?;
    *known = Some(agents);
    Ok(status)
}
