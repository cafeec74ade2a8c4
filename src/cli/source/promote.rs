//! `plimsoll promote --force`: another server becomes the source although writes may be lost by that.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{Outlook, Status};
use serde::Deserialize;

use super::switchover::opens;
use crate::client::api::{Api, CoordinatorAddress};
use crate::client::takeover::ensure_leader;
use crate::cluster::MemberName;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::say;

/// A new leader gives running agents 10 s to connect before it allows a forced promotion.
const AGENTS_CONNECT: Duration = Duration::from_secs(11);

/// Force a failover that may lose acknowledged writes.
///
/// Use this only if the source is dead and too few members remain for a lossless failover. The new
/// source gets the transactions that the remaining members have. The command shows what may be lost
/// and asks for confirmation. If enough members can be started, start them instead.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Accept that acknowledged writes may be lost.
    #[arg(long, required = true)]
    force: bool,
    /// The member to promote. Default: the one that can be writable soonest.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait, in seconds or as a duration such as 5m. The change continues after a
    /// timeout.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

#[derive(Deserialize)]
struct Begun {}

/// The coordinator refuses if force is not needed, or if no member can take over.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let to = args.to.map(MemberName::new).transpose()?;
    let api = Api::new(args.coordinator)?;
    if ensure_leader(&api, args.yes)? {
        say("waiting for the running agents to connect")?;
        std::thread::sleep(AGENTS_CONNECT);
    }
    let Status { source: from, name: cluster, .. } = api.get_json("/v1/status")?;
    let asked = to.map_or(String::new(), |to| format!("?to={to}"));
    let Outlook { to, lost, here, .. } = api.get_json(&format!("/v1/promote{asked}"))?;
    lost.iter().try_for_each(say)?;
    if !args.yes && !confirmed(&format!("Promote {to} in cluster {cluster} anyway?"))? {
        say("nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    let began = Instant::now();
    let here: Vec<&str> = here.iter().map(|name| name.as_str()).collect();
    let Begun {} = api.post_json(&format!("/v1/promote?to={to}&here={}", here.join(",")))?;
    say(format!("{to} takes over from {from}"))?;
    opens(&api, &from, to.as_str(), began, args.wait)?;
    Ok(ExitCode::SUCCESS)
}
