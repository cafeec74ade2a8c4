//! `plimsoll timestamp`: the timestamp servers that the agents host.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::timestamp_rate;
use crate::cli::client::api::{Api, CoordinatorAddress};
use crate::cli::terminal::output::say;
use crate::cluster::MemberName;
use crate::coordinator::Status;
use crate::explain::{Code, Coded};

/// How often the change is looked at.
const EVERY: Duration = Duration::from_millis(100);

/// Replace or benchmark timestamp servers.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Replace a timestamp server whose disk was lost.
    ///
    /// Start the agent that hosts the new one first. Waits until the new set of servers is active.
    Replace(Replace),
    Measure(timestamp_rate::Args),
}

#[derive(Debug, clap::Args)]
struct Replace {
    /// The member whose timestamp server is replaced.
    name: String,
    /// The member that hosts the new one. Default: the same member.
    #[arg(long, value_name = "NAME")]
    with: Option<String>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait, in seconds or as a duration such as 5m. The change continues after a
    /// timeout.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::cli::terminal::durations::seconds)]
    wait: u64,
}

#[derive(Debug, Deserialize)]
struct Answer {
    generation: u64,
    state: String,
}

/// Runs the verb.
///
/// # Errors
/// The coordinator does not answer or refuses, or the change is not in force in time; what `measure`
/// meets.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.what {
        What::Replace(args) => replace(args),
        What::Measure(args) => timestamp_rate::run(args),
    }
}

fn replace(args: Replace) -> anyhow::Result<ExitCode> {
    let member = MemberName::new(args.name)?;
    let with = args.with.map(MemberName::new).transpose()?.unwrap_or_else(|| member.clone());
    let api = Api::new(args.coordinator)?;
    let path = format!("/v1/timestamps/{member}/replace?with={with}");
    let Answer { generation, state } = api.post_json(&path)?;
    if state == "counts" {
        say(format!("the timestamp server of {with} is already active; nothing to change"))?;
        return Ok(ExitCode::SUCCESS);
    }
    say(format!("the change to configuration {generation} of the timestamp servers has begun"))?;
    let until = Instant::now() + Duration::from_secs(args.wait);
    let mut told = String::new();
    loop {
        // The coordinator may be away for a moment; the change is in its store.
        let now = match api.get_json::<Status>("/v1/status").map(|status| status.timestamps) {
            Ok(now) if now.configuration >= Some(generation) => {
                let servers: Vec<&str> =
                    now.servers.iter().map(|server| server.member.as_str()).collect();
                let servers = servers.join(", ");
                say(format!("configuration {generation} is active: {servers}"))?;
                return Ok(ExitCode::SUCCESS);
            }
            Ok(now) => format!("for {} to acknowledge the change", now.waiting_for.join(", ")),
            Err(_) => format!("{} does not answer", api.name()),
        };
        if now != told {
            say(format!("waiting: {now}"))?;
            told = now;
        }
        if Instant::now() >= until {
            let text = format!(
                "configuration {generation} of the timestamp servers is not active after {} s: \
                 {told}. The change continues in the background; timestamps may be unavailable \
                 until it is done",
                args.wait
            );
            return Err(Coded::new(Code::TIMESTAMPS_CHANGE, text).into());
        }
        std::thread::sleep(EVERY);
    }
}
