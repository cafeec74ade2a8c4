//! `plimsoll detach NAME`: a PostgreSQL replica becomes a standalone database.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::MemberStatus;
use plimsoll_mysql_to_postgres::detach::{Coverage, Report, Request};

use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::escape::clean;

/// The agent builds indexes, which takes as long as the tables need.
const WITHIN: Duration = Duration::from_secs(7 * 24 * 3600);
const WAIT_SECONDS: u64 = 60;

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
    let report: Report = agents
        .post(member, "/v1/postgres/detach", &request)
        .with_context(|| format!("cannot detach {name}"))?;
    let serves_timestamps =
        agents.status.timestamps.servers.iter().any(|server| server.member == name);
    std::io::stdout().write_all(text(member, &report, serves_timestamps).as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn text(member: &MemberStatus, report: &Report, serves_timestamps: bool) -> String {
    let name = &member.name;
    let Report { database, lsn, coverage, repeated, created, not_carried_over } = report;
    let state = if *repeated { "was already detached" } else { "is detached" };
    let mut out =
        format!("{name} {state}: database {} is standalone, at LSN {lsn}\n", clean(database));
    out.push_str(match coverage {
        Coverage::Complete => "it has every transaction that the source had committed by then\n",
        Coverage::Behind => "warning: the source has later transactions, which this database lacks\n",
        Coverage::Unknown => "warning: the source did not answer, and may have transactions that this database lacks\n",
    });
    // Writing to a String cannot fail.
    out.push_str("carried over:\n");
    for (kind, count) in created {
        let _ = writeln!(out, "  {kind}: {count}");
    }
    out.push_str("not carried over:\n");
    for (kind, names) in not_carried_over {
        let _ = writeln!(out, "  {kind}: {}", clean(&names.join(", ")));
    }
    out.push_str("  events, accounts, grants, comments and partitioning, if the source has any\n");
    out.push_str(
        "  limits on new values: string lengths, UNSIGNED, and the members of ENUM and SET\n",
    );
    out.push_str(
        "next:\n  grant the application's role its privileges on the tables and sequences\n",
    );
    if serves_timestamps {
        let _ = writeln!(
            out,
            "  run `plimsoll timestamp replace {name} --with MEMBER`: {name} has a timestamp server"
        );
    }
    if member.is_log_reader() {
        out.push_str("  stop `plimsoll mirror`, and delete its state directory\n");
    } else {
        let _ = writeln!(out, "  run `plimsoll member remove {name}`, and stop its agent");
    }
    out
}
