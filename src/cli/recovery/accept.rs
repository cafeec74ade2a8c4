//! `plimsoll accept`: overrides the findings that exclude a replica from promotion and reads.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_agent::bodies::FindingsChange;
use plimsoll_node::explain::MysqlOnly;

use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::Coded;
use crate::terminal::escape::clean;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Override the findings that exclude a replica from promotion and reads.
///
/// Accepts the replica's data as it is and repairs nothing. `plimsoll status` shows the findings.
/// Works while the source is down.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// The replica's member name.
    #[arg(long, value_name = "NAME")]
    replica: String,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of_mysql(MysqlOnly::Accept, args.coordinator, TIMEOUT)?;
    let member = agents.with_server(&args.replica)?;
    let FindingsChange { before, .. } = agents.post(member, "/v1/eligibility/accept", &())?;
    let mut out = std::io::stdout().lock();
    for Coded { code, text } in &before {
        writeln!(out, "accepted {code}: {}", clean(text))?;
    }
    writeln!(out, "no finding excludes {} from promotion or reads", member.name)?;
    Ok(ExitCode::SUCCESS)
}
