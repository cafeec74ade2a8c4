//! `plimsoll quorum`: the quorum policy, which decides when a COMMIT returns.

use std::io::Write;
use std::process::ExitCode;

use crate::client::api::{Api, CoordinatorAddress};
use crate::client::quorum_change::{ChangeOptions, change};
use crate::client::takeover::ensure_leader;
use crate::quorum::explain::Explanation;
use crate::terminal::escape::clean;

/// Explain or change the quorum policy.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Explain the quorum policy: which members a COMMIT waits for, and which failures it survives.
    Explain {
        #[command(flatten)]
        coordinator: CoordinatorAddress,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Change the quorum policy.
    ///
    /// Settings that are not given stay as they are. Waits until the change is committed under both
    /// the old and the new policy, then prints any warnings about the new one.
    #[command(group(clap::ArgGroup::new("rule").required(true).multiple(true)))]
    Set {
        /// Number of members that may be lost. A COMMIT waits for T + 1 members.
        #[arg(long, value_name = "T", group = "rule")]
        tolerate: Option<usize>,
        /// Number of failure domains that must have a transaction before its COMMIT returns.
        #[arg(long, value_name = "D", group = "rule")]
        domains: Option<usize>,
        /// Weight members by their currently measured flush latency. A COMMIT, and a failover, then need
        /// more than half of the total weight. The weights stay fixed until you pass this again.
        /// `--weighted=false` gives all members the same weight.
        #[arg(long, value_name = "BOOL", group = "rule", num_args = 0..=1, require_equals = true,
            default_missing_value = "true")]
        weighted: Option<bool>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Weaken the quorum policy so that blocked COMMITs continue with the available members.
    ///
    /// Use this if COMMITs wait for members that will not return soon. It picks the strongest
    /// policy that the available members can satisfy, and is the only change that needs no quorum
    /// under the current policy. An alarm stays until the policy is as strong as before.
    Degrade {
        /// Accept that fewer members will have each committed transaction, which is lost if they
        /// are.
        #[arg(long, required = true)]
        i_accept_data_loss: bool,
        /// If only this host's coordinator is left, do not ask whether the other hosts are down.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.what {
        What::Explain { coordinator, json } => explain(coordinator, json),
        What::Set { tolerate, domains, weighted, options } => {
            let part =
                |name: &str, value: Option<String>| value.map(|value| format!("{name}={value}"));
            let parts = [
                part("tolerate", tolerate.map(|count| count.to_string())),
                part("domains", domains.map(|count| count.to_string())),
                part("weighted", weighted.map(|weighted| weighted.to_string())),
            ];
            let parts: Vec<String> = parts.into_iter().flatten().collect();
            let api = Api::new(options.coordinator())?;
            let done =
                change(&parts.join(", "), &format!("/v1/quorum?{}", parts.join("&")), options)?;
            let explained: Explanation = api.get_json("/v1/quorum")?;
            let mut out = std::io::stdout().lock();
            for warning in &explained.warnings {
                writeln!(out, "WARNING: {}.", clean(warning))?;
            }
            Ok(done)
        }
        What::Degrade { i_accept_data_loss: _, yes, options } => {
            ensure_leader(&Api::new(options.coordinator())?, yes)?;
            change("degrade", "/v1/quorum/degrade", options)
        }
    }
}

fn explain(coordinator: CoordinatorAddress, json: bool) -> anyhow::Result<ExitCode> {
    let explained: Explanation = Api::new(coordinator)?.get_json("/v1/quorum")?;
    let mut out = std::io::stdout().lock();
    if json {
        writeln!(out, "{}", serde_json::to_string(&explained)?)?;
    } else {
        for line in explained.to_string().lines() {
            writeln!(out, "{}", clean(line))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
