//! `plimsoll upgrade`: the last step of an upgrade.

use std::process::ExitCode;

use plimsoll_coordinator::bodies::Finalized;

use crate::client::api::{Api, CoordinatorAddress};
use crate::terminal::confirm::confirmed;
use crate::terminal::output::say;

/// Finish a rolling upgrade.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Switch the cluster to the newest log format. This cannot be undone.
    ///
    /// Run it once every process runs the new version and you will not downgrade. It is refused
    /// while any member cannot read the new format.
    Finalize {
        #[command(flatten)]
        coordinator: CoordinatorAddress,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Idempotent. A refusal names the members that prevent the upgrade.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let What::Finalize { coordinator, yes } = args.what;
    let api = Api::new(coordinator)?;
    let status = api.status()?;
    let Some(newest) = status.log_format_available else {
        say(format!("log format {} is active and is the newest", status.log_format))?;
        return Ok(ExitCode::SUCCESS);
    };
    let question = format!(
        "Cluster {} will switch from log format {} to {newest}. Earlier versions of plimsoll \
         cannot run it afterwards, and this cannot be undone. Continue?",
        status.name, status.log_format
    );
    if !yes && !confirmed(&question)? {
        say("nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    let Finalized { log_format, .. } = api.post_json("/v1/upgrade/finalize")?;
    say(format!("log format {log_format} is active"))?;
    Ok(ExitCode::SUCCESS)
}
