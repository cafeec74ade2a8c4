//! `plimsoll events`: the coordinator's history.

use std::io::Write;
use std::process::ExitCode;

use plimsoll_coordinator::HistoryEvent;

use crate::client::api::{Api, CoordinatorAddress};
use crate::terminal::escape::clean;

/// List failovers and operator actions, oldest first.
///
/// The coordinator keeps 500 events, and drops routine ones first. Times are in UTC.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show only the newest N events.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print the events as a JSON array.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let query = args.limit.map_or_else(String::new, |limit| format!("?limit={limit}"));
    let events: Vec<HistoryEvent> =
        Api::new(args.coordinator)?.get_json(&format!("/v1/events{query}"))?;
    let mut out = std::io::stdout().lock();
    if args.json {
        writeln!(out, "{}", serde_json::to_string_pretty(&events)?)?;
    } else {
        for HistoryEvent { time, kind, text } in events {
            writeln!(out, "{}", clean(&format!("{time}  {kind:<11}  {text}")))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
