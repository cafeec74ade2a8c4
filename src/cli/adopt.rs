//! `plimsoll adopt`: says where a replica restored from a backup stands.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::agents::Agents;
use super::api::CoordinatorAddress;
use crate::apply::At;

/// The agent walks its whole log to find the place.
const WITHIN: Duration = Duration::from_secs(600);

/// Set the replication position of a replica that was restored from a backup.
///
/// The backup may come from mariadb-backup, the clone plugin or a dump. The replica's agent
/// continues from that position.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// The replica's member name.
    #[arg(long, value_name = "NAME")]
    replica: String,
    /// The source's position that the backup tool recorded: a GTID set, or FILE:POS.
    #[arg(long, value_name = "GTID|FILE:POS", value_parser = place)]
    at: String,
}

/// Refused here already if it is neither: the server would have to be asked for nothing.
fn place(text: &str) -> Result<String, String> {
    text.parse::<At>().map(|at| at.to_string()).map_err(|error| error.to_string())
}

#[derive(Serialize)]
struct Request<'a> {
    at: &'a str,
}

#[derive(Deserialize)]
struct Accepted {
    lsn: u64,
}

/// Runs the verb.
///
/// # Errors
/// The coordinator or the agent does not answer; the replica is unknown; the place is not in its log.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of(args.coordinator, WITHIN)?;
    let member = agents.with_server(&args.replica)?;
    let Accepted { lsn } = agents
        .post(member, "/v1/adopt", &Request { at: &args.at })
        .with_context(|| format!("cannot adopt {} at {}", member.name, args.at))?;
    writeln!(std::io::stdout(), "{} is at LSN {lsn} and continues from there", member.name)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_checked_before_anybody_is_asked() {
        assert_eq!(place("bin.000001:42").unwrap(), "bin.000001:42");
        assert_eq!(place("0-1-5").unwrap(), "0-1-5");
        assert!(place("yesterday").unwrap_err().contains("FILE:POS"));
    }
}
