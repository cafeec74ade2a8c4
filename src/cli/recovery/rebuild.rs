//! `plimsoll member rebuild`: replaces a replica's data with a snapshot of another member's.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::MemberStatus;
use serde_json::Value;

use crate::agent::SeedOptions;
use crate::cli::inspect::seed_progress;
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::setup::mysql::lost_server;
use crate::setup::url::ServerUrl;
use crate::terminal::confirm::confirmed;
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

const WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member's `agent.name`.
    name: String,
    /// Copy this member's server. Default: the source.
    #[arg(long, value_name = "MEMBER")]
    from: Option<String>,
    /// For a PostgreSQL replica of MySQL or MariaDB: copy only this table again. Can be repeated.
    #[arg(long = "table", value_name = "DATABASE.TABLE", conflicts_with_all = ["cancel", "server"])]
    tables: Vec<String>,
    /// Copy at most this much data per second, such as 20M. Default: no limit.
    #[arg(long, value_name = "SIZE", value_parser = plimsoll_node::config::size)]
    max_rate: Option<u64>,
    /// Number of sessions that load rows, from 1 to 32. Default: 4. Not for PostgreSQL.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    parallel: Option<u8>,
    /// For a MySQL or MariaDB server that was initialized anew: an administrator's account there, as for
    /// `plimsoll join`, to create the agent's accounts first. Run it on that member's host.
    #[arg(long, value_name = "URL", conflicts_with = "cancel")]
    server: Option<String>,
    /// File with the password of that account. Default: $PLIMSOLL_PASSWORD, or a prompt.
    #[arg(long, value_name = "FILE", requires = "server")]
    password_file: Option<std::path::PathBuf>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Return as soon as the agent has accepted the request.
    #[arg(long)]
    no_wait: bool,
    /// Stop a rebuild. A server that was already emptied stays out of service.
    #[arg(long, conflicts_with_all = ["from", "max_rate", "parallel", "yes", "no_wait"])]
    cancel: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of(args.coordinator.clone(), WITHIN)?;
    let (member, name) = (agents.with_database(&args.name)?, &args.name);
    if args.cancel {
        let () = agents.post(member, "/v1/seed/cancel", &())?;
        writeln!(std::io::stdout(), "the rebuild of {name} is canceled")?;
        return Ok(ExitCode::SUCCESS);
    }
    if *name == agents.status.source {
        let text = format!("{name} is the source: switch over to another server first");
        return Err(Coded::new(Code::SEED_REFUSED, text).into());
    }
    let donor = &agents.with_server(args.from.as_ref().unwrap_or(&agents.status.source))?.name;
    if (member.is_postgres_replica() || agents.status.log_format.is_postgres())
        && args.parallel.is_some()
    {
        let text = format!(
            "{name} is a PostgreSQL replica, for which --parallel has no effect: leave it out"
        );
        return Err(Usage(text).into());
    }
    if !args.tables.is_empty() && !member.is_postgres_replica() {
        return Err(
            Usage(format!("{name} can only be rebuilt as a whole: leave out --table")).into()
        );
    }
    if let Some(url) = &args.server {
        // Not parsed by clap, whose errors would quote a password in the URL.
        let url = ServerUrl::parse(url).map_err(|why| Usage(format!("--server: {why}")))?;
        let own = agents
            .file
            .as_ref()
            .filter(|file| file.agent(&[]).is_ok_and(|own| own.name.as_str() == name));
        let own = own.ok_or_else(|| Usage(format!("--server works only on the host of {name}")))?;
        lost_server::restore_accounts(own, (&url, args.password_file.as_deref()), args.yes)?;
    } else if member.alarms.iter().any(|alarm| alarm.code == Code::SERVER_LOGIN)
        && member.server.is_some()
        && !agents.status.log_format.is_postgres()
    {
        note(format!(
            "The server of {name} has refused its agent. If it was initialized anew, run this command on its host, \
             with --server mysql://root@localhost"
        ));
    }
    let databases = list_databases(&agents, member);
    if !args.yes && !ask(&agents, member, donor, &args.tables)? {
        let text = "not confirmed, so nothing was changed; pass --yes";
        return Err(Coded::new(Code::SEED_HAS_DATA, text).into());
    }
    let options = SeedOptions {
        overwrite: true,
        databases,
        from: args.from.map(MemberName::new).transpose()?,
        max_rate: args.max_rate,
        parallel: args.parallel.map(usize::from),
        tables: args.tables,
    };
    let () = agents
        .post(member, "/v1/seed", &options)
        .with_context(|| format!("cannot rebuild {name}"))?;
    if args.no_wait {
        writeln!(
            std::io::stdout(),
            "{name} is being rebuilt from {donor}; `plimsoll status` shows the progress"
        )?;
    } else {
        seed_progress::follow(&args.coordinator, name)?;
        writeln!(std::io::stdout(), "{name} is replicating")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether the user confirms the rebuild.
fn ask(
    agents: &Agents,
    member: &MemberStatus,
    donor: &str,
    tables: &[String],
) -> anyhow::Result<bool> {
    let name = &member.name;
    let question = if member.is_postgres_replica() {
        let tables =
            if tables.is_empty() { "the replicated tables".to_owned() } else { tables.join(", ") };
        format!(
            "Replace {tables} of {name} with a new copy from {donor}? Its other tables are kept."
        )
    } else if agents.status.log_format.is_postgres() {
        format!(
            "Stop the server of {name}, delete all its databases and roles, and copy those of {donor}?"
        )
    } else {
        let tail: Value =
            agents.post(member, "/v1/rejoin", &serde_json::json!({ "do": "show" }))?;
        if !tail.is_null() {
            note(format!(
                "{name} was the source, and has transactions that no other server has. \
                 `plimsoll rejoin --replica {name}` shows them."
            ));
        }
        format!("Delete all databases, accounts and binlogs of {name}, and copy those of {donor}?")
    };
    Ok(confirmed(&question)?)
}

/// Prints what would be deleted. `None` if that is unknown, as while the server is down: then all is confirmed.
fn list_databases(agents: &Agents, member: &MemberStatus) -> Option<Vec<String>> {
    let (name, listed) = (&member.name, agents.get::<Vec<String>>(member, "/v1/seed/databases"));
    match &listed {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            note(format!(
                "Seeding DELETES these databases on {name}: {}",
                clean(&names.join(", "))
            ));
        }
        Err(error) => note(format!(
            "Seeding DELETES all databases that {name} has when it begins. They cannot be listed now: {}",
            clean(&format!("{error:#}"))
        )),
    }
    listed.ok()
}
