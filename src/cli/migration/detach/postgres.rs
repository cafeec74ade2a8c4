//! `plimsoll detach NAME`: a PostgreSQL replica becomes a standalone database.

use std::path::PathBuf;
use std::process::ExitCode;

use plimsoll_mysql_to_postgres::detach::Request;

use crate::cli::migration::standalone::{self, STOP_MIRROR, WAIT_SECONDS, WITHIN};
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;

/// The options for a PostgreSQL replica.
#[derive(Debug, clap::Args)]
#[group(id = "postgres_options")]
pub(super) struct Options {
    /// With NAME: how long the replica may take to catch up, in seconds or as a duration such as 5m.
    /// Default: 60.
    #[arg(long, value_name = "SECONDS", requires = "name", conflicts_with = "user",
          value_parser = crate::terminal::durations::seconds)]
    wait: Option<u64>,
    /// With NAME: detach even if the replica has not caught up, or the source does not answer.
    #[arg(long, requires = "name", conflicts_with = "user")]
    force: bool,
    /// With NAME: do not ask for confirmation.
    #[arg(long, requires = "name", conflicts_with = "user")]
    yes: bool,
    /// With NAME: where to write what is left for you, such as views and triggers. Default:
    /// DATABASE-remaining.sql.
    #[arg(long, value_name = "FILE", requires = "name", conflicts_with = "user")]
    sql_file: Option<PathBuf>,
}

pub(super) fn run(
    coordinator: CoordinatorAddress,
    name: &str,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let agents = Agents::of(coordinator, WITHIN)?;
    let wrong = |text: String| Coded::new(Code::WRONG_MEMBER, text);
    let member = agents.status.members.iter().find(|member| member.name == name);
    let member = member.ok_or_else(|| {
        wrong(format!("there is no member {name}; `plimsoll status` lists the members"))
    })?;
    if member.server.is_some() {
        let text = format!(
            "{name} is not a PostgreSQL replica; for native replication, pass --replica {name} --user --password-file"
        );
        return Err(wrong(text).into());
    }
    let question =
        format!("Stop replicating to {name} for good, and make its database standalone?");
    if !options.yes && !confirmed(&question)? {
        return Err(Coded::new(
            Code::POSTGRES_NOT_DETACHED,
            "not confirmed, so nothing was changed; pass --yes",
        )
        .into());
    }
    let request =
        Request { wait_seconds: options.wait.unwrap_or(WAIT_SECONDS), force: options.force };
    let (report, mut last) = (standalone::detach(&agents, member, &request)?, Vec::new());
    if agents.status.timestamps.servers.iter().any(|server| server.member == name) {
        last.push(format!(
            "run `plimsoll timestamp replace {name} --with MEMBER`: {name} has a timestamp server"
        ));
    }
    last.push(match member.is_log_reader() {
        true => STOP_MIRROR.to_owned(),
        false => format!("run `plimsoll member remove {name}`, and stop its agent"),
    });
    standalone::present(name, &report, options.sql_file.as_deref(), &last)?;
    Ok(ExitCode::SUCCESS)
}
