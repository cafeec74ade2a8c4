//! `plimsoll promote --force`: another server becomes the source although writes may be lost by that.

use std::process::ExitCode;
use std::time::Instant;

use serde::Deserialize;

use super::api::{Api, CoordinatorAddress};
use super::confirm::confirmed;
use super::output::say;
use super::switchover::opens;
use crate::cluster::MemberName;
use crate::coordinator::{Outlook, Status};

/// Where the source is dead and too few members are left to follow it without loss: have another server take over with
/// what those have who are here. Says what is lost, and asks. While enough members can be started, start them instead.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Writes that were acknowledged may be lost.
    #[arg(long, required = true)]
    force: bool,
    /// Whose server. Default: the one that is writable soonest.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Seconds to wait until it takes writes. The change goes on also if this is over.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = super::wait::seconds)]
    wait: u64,
}

#[derive(Deserialize)]
struct Begun {}

/// Runs the verb.
///
/// # Errors
/// The coordinator does not answer, or refuses: nothing would be lost without force, or nobody can take over.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let to = args.to.map(MemberName::new).transpose()?;
    let api = Api::new(args.coordinator)?;
    let from = api.get_json::<Status>("/v1/status")?.source;
    let asked = to.map_or(String::new(), |to| format!("?to={to}"));
    let Outlook { to, lost, here, .. } = api.get_json(&format!("/v1/promote{asked}"))?;
    lost.iter().try_for_each(say)?;
    if !args.yes && !confirmed(&format!("Make {to} the source all the same?"))? {
        say("nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    let began = Instant::now();
    let here: Vec<&str> = here.iter().map(|name| name.as_str()).collect();
    let Begun {} = api.post_json(&format!("/v1/promote?to={to}&here={}", here.join(",")))?;
    say(format!("{to} takes over from {from}"))?;
    opens(&api, &from, to.as_str(), began, args.wait)
}
