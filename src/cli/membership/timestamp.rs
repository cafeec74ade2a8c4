//! `plimsoll timestamp`: the timestamp servers that the agents host.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::bodies::Change;
use plimsoll_node::config::{duration, duration_text};
use serde::de::IgnoredAny;

use super::timestamp_rate;
use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

/// How often the change is looked at.
const EVERY: Duration = Duration::from_millis(100);

/// Set max_clock_skew, or replace or benchmark timestamp servers.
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
    /// Order this cluster's commits with those of other clusters.
    ///
    /// Each commit then stays invisible until its timestamp is this far in the past, while it is
    /// replicated. Without an argument, it shows the setting.
    MaxClockSkew(MaxClockSkew),
}

#[derive(Debug, clap::Args)]
struct MaxClockSkew {
    /// The most that the clocks of any two clusters' hosts differ, such as 500us or 2ms, up to 250ms.
    #[arg(value_name = "DURATION|off", value_parser = skew)]
    value: Option<String>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

fn skew(text: &str) -> Result<String, String> {
    if text == "off" { Ok(text.to_owned()) } else { duration(text).map(duration_text) }
}

fn max_clock_skew(args: MaxClockSkew) -> anyhow::Result<ExitCode> {
    let api = Api::new(args.coordinator)?;
    if let Some(value) = args.value {
        api.post_json::<IgnoredAny>(&format!("/v1/max-clock-skew?value={value}"))?;
    }
    let status = api.status()?;
    say(format!("max_clock_skew: {}", status.max_clock_skew.as_deref().unwrap_or("off")))?;
    Ok(ExitCode::SUCCESS)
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
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.what {
        What::Replace(args) => replace(args),
        What::MaxClockSkew(args) => max_clock_skew(args),
        What::Measure(args) => timestamp_rate::run(args),
    }
}

fn replace(args: Replace) -> anyhow::Result<ExitCode> {
    let member = MemberName::new(args.name)?;
    let with = args.with.map(MemberName::new).transpose()?.unwrap_or_else(|| member.clone());
    let api = Api::new(args.coordinator)?;
    let path = format!("/v1/timestamps/{member}/replace?with={with}");
    let generation = match api.post_json(&path)? {
        Change::Joining { generation } => generation,
        Change::Expected { why } => return Err(Coded::new(Code::CHANGE_REFUSED, why).into()),
        Change::Counts { .. } => {
            say(format!("the timestamp server of {with} is already active; nothing to change"))?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    say(format!("the change to configuration {generation} of the timestamp servers has begun"))?;
    let until = Instant::now() + Duration::from_secs(args.wait);
    let mut last_printed = String::new();
    loop {
        // The coordinator may be away for a moment; the change is in its store.
        let now = match api.status().map(|status| status.timestamps) {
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
        if now != last_printed {
            say(format!("waiting: {now}"))?;
            last_printed = now;
        }
        if Instant::now() >= until {
            let text = format!(
                "configuration {generation} of the timestamp servers is not active after {} s: \
                 {last_printed}. The change continues in the background; timestamps may be unavailable \
                 until it is done",
                args.wait
            );
            return Err(Coded::new(Code::TIMESTAMPS_CHANGE, text).into());
        }
        std::thread::sleep(EVERY);
    }
}
