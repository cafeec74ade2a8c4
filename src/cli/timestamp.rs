//! `plimsoll timestamp`: the timestamp servers that the agents host.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::api::{Api, CoordinatorAddress};
use super::measure;
use super::output::say;
use crate::cluster::MemberName;
use crate::coordinator::Status;
use crate::explain::{Code, Coded};

/// How often the change is looked at.
const EVERY: Duration = Duration::from_millis(100);

/// Replace a timestamp server, or measure them all.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Count in the timestamp server that a member has now, in the place of the one that was lost with
    /// its disk. Start its agent first. Waits until the new set of servers is in force.
    Replace(Replace),
    /// Take timestamps as fast as they come, and say how many and how soon.
    Measure(measure::Args),
}

#[derive(Debug, clap::Args)]
struct Replace {
    /// The member whose timestamp server goes.
    name: String,
    /// The member that hosts the new one. Default: the same.
    #[arg(long, value_name = "NAME")]
    with: Option<String>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Seconds to wait. The change goes on also if this is over.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = super::wait::seconds)]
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
        What::Measure(args) => measure::run(args),
    }
}

fn replace(args: Replace) -> anyhow::Result<ExitCode> {
    let member = MemberName::new(args.name)?;
    let with = args.with.map(MemberName::new).transpose()?.unwrap_or_else(|| member.clone());
    let api = Api::new(args.coordinator)?;
    let path = format!("/v1/timestamps/{member}/replace?with={with}");
    let Answer { generation, state } = api.post_json(&path)?;
    if state == "counts" {
        say(format!("the timestamp server of {with} counts already; nothing to change"))?;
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
                say(format!("configuration {generation} is in force: {servers}"))?;
                return Ok(ExitCode::SUCCESS);
            }
            Ok(now) => format!("for {} to make way", now.waiting_for.join(", ")),
            Err(_) => format!("{} does not answer", api.name()),
        };
        if now != told {
            say(format!("waiting: {now}"))?;
            told = now;
        }
        if Instant::now() >= until {
            let text = format!(
                "configuration {generation} of the timestamp servers is not in force after {} s: {told}; \
                 it goes on by itself, and until then there may be no timestamps",
                args.wait
            );
            return Err(Coded::new(Code::TIMESTAMPS_CHANGE, text).into());
        }
        std::thread::sleep(EVERY);
    }
}
