//! The command line: which verbs there are, and how their ends are told.
//!
//! In: arguments. Out: an exit code (0 done, 1 failed, 2 usage) and, for a failure, one readable text
//! with its code on standard error. A verb is a module with `Args` and `run(args) -> anyhow::Result<ExitCode>`; a
//! role is an async function that ends when its token is cancelled (SIGINT, SIGTERM). No password or
//! secret is ever an argument.
//!
//! Does not: decide anything. What a verb does stands in its part.

mod accept;
mod adopt;
mod agents;
mod api;
mod attach;
mod changing;
mod completions;
mod config;
mod confirm;
mod detach;
mod doctor;
mod explain;
mod failure;
mod log;
mod man;
pub(crate) mod log_filter;
mod measure;
mod member;
mod promote;
mod protect;
mod quorum;
mod recover;
mod rejoin;
mod release;
mod rewind;
mod role;
mod status;
mod switchover;
mod tail;
mod timestamp;
mod upgrade;
mod verify;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::failure::{coded, printed};
use crate::config::Config;
use crate::explain::{Code, Coded};
use crate::{agent, playground, router};

/// A replication log shipper beside an unmodified MySQL or MariaDB master: COMMIT returns when enough
/// members have the transaction on disk.
#[derive(Debug, Parser)]
#[command(name = "plimsoll", version, subcommand_required = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a member of the log, beside a server or as a witness.
    Agent(role::Args),
    /// Run the coordinator.
    Coordinator(recover::CoordinatorArgs),
    /// Run a router: applications use the cluster through it as one server.
    Router(role::Args),
    /// Run a whole cluster on this machine, with real servers, until interrupted.
    Playground(playground::Args),
    /// Check whether a server is as the cluster needs it.
    Doctor(doctor::Args),
    /// Show the cluster.
    Status(status::Args),
    /// Print committed changes as they come, one JSON object a line.
    Tail(tail::Args),
    /// Say where a restored replica stands.
    Adopt(adopt::Args),
    /// Take servers over from native replication.
    Attach(attach::Args),
    /// Hand servers back to native replication.
    Detach(detach::Args),
    /// Prove that replicas equal the source.
    Verify(verify::Args),
    /// Override the findings that exclude a replica from promotion and reads.
    Accept(accept::Args),
    /// Make another member's server the source.
    Switchover(switchover::Args),
    /// Make another member's server the source where that may lose writes.
    Promote(promote::Args),
    /// Make COMMITs wait for the quorum (on), or only observe the source (off).
    Protect(protect::Args),
    /// Emergency exit: make the source writable without the cluster.
    Release(release::Args),
    /// Suspend automatic failover, for maintenance.
    Pause(api::CoordinatorAddress),
    /// Allow automatic failover again after `pause`.
    Resume(api::CoordinatorAddress),
    /// Cut the binlog of a dead source before it starts again.
    Rewind(rewind::Args),
    /// Show, replay or drop the transactions that keep a former source out.
    Rejoin(rejoin::Args),
    /// Change who counts.
    Member(member::Args),
    /// Say what the rule survives and what it costs, or change it.
    Quorum(quorum::Args),
    /// Replace a timestamp server, or measure them all.
    Timestamp(timestamp::Args),
    /// End an upgrade: let the cluster use what only the new version knows.
    Upgrade(upgrade::Args),
    /// Look into a log folder, also beside its running agent.
    Log(log::LogArgs),
    /// Check a configuration file, or show what one may hold.
    Config(config::Args),
    /// Say what a code means, and what to do.
    Explain(explain::Args),
    /// Print a shell completion script.
    ///
    /// For example, add `source <(plimsoll completions bash)` to ~/.bashrc.
    Completions(completions::Args),
    /// Write the manual pages.
    #[command(hide = true)]
    Man(man::Args),
}

/// Runs what the command line says.
///
/// # Errors
/// Whatever the verb or role ended with, in one line.
pub fn run(cli: Cli) -> Result<ExitCode, Coded> {
    let otherwise = match cli.command {
        Command::Playground(_) => Code::PLAYGROUND,
        _ => Code::SYSTEM,
    };
    carry_out(cli.command).map_err(|error| coded(&error, otherwise))
}

fn carry_out(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Agent(args) => {
            role::run(args, |file| Config::load(file)?.into_agent(), agent::run)
        }
        Command::Coordinator(args) => recover::run(args),
        Command::Playground(args) => playground::run(args),
        Command::Doctor(args) => printed(doctor::run(args)),
        Command::Status(args) => printed(status::run(args)),
        Command::Tail(args) => printed(tail::run(args)),
        Command::Accept(args) => printed(accept::run(args)),
        Command::Adopt(args) => printed(adopt::run(args)),
        Command::Attach(args) => printed(attach::run(args)),
        Command::Detach(args) => printed(detach::run(args)),
        Command::Switchover(args) => printed(switchover::run(args)),
        Command::Promote(args) => printed(promote::run(args)),
        Command::Protect(args) => printed(protect::run(args)),
        Command::Release(args) => printed(release::run(args)),
        Command::Pause(args) => printed(protect::pause(args)),
        Command::Resume(args) => printed(protect::resume(args)),
        Command::Rejoin(args) => printed(rejoin::run(args)),
        Command::Rewind(args) => printed(rewind::run(args)),
        Command::Member(args) => printed(member::run(args)),
        Command::Quorum(args) => printed(quorum::run(args)),
        Command::Upgrade(args) => printed(upgrade::run(args)),
        Command::Verify(args) => printed(verify::run(args)),
        Command::Timestamp(args) => printed(timestamp::run(args)),
        Command::Router(args) => {
            role::run(args, |file| Config::load(file)?.into_router(), router::run)
        }
        Command::Log(args) => printed(log::run(args)),
        Command::Config(args) => printed(config::run(args)),
        Command::Explain(args) => printed(explain::run(args)),
        Command::Completions(args) => printed(completions::run(args)),
        Command::Man(args) => man::run(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn causes_are_told_once() {
        let told = |error| coded(&error, Code::SYSTEM).text;
        let cause = std::io::Error::other("no route");
        let error =
            anyhow::Error::new(cause).context("connect a:1").context("connect a:1: no route");
        assert_eq!(told(error), "connect a:1: no route");
        let error = anyhow::anyhow!("no route").context("reach the coordinator");
        assert_eq!(told(error), "reach the coordinator: no route");
    }

    #[test]
    fn usage_is_told_from_failure() {
        for bad in [&["plimsoll"][..], &["plimsoll", "timestamp"], &["plimsoll", "nonsense"]] {
            assert_eq!(Cli::try_parse_from(bad).unwrap_err().exit_code(), 2, "{bad:?}");
        }
        assert_eq!(Cli::try_parse_from(["plimsoll", "--help"]).unwrap_err().exit_code(), 0);
        let good = ["plimsoll", "agent", "--config", "/nowhere/p.toml"];
        let error = run(Cli::try_parse_from(good).unwrap()).unwrap_err();
        assert!(error.text.starts_with("/nowhere/p.toml: cannot be read"), "{error}");
        assert_eq!(error.code, Code::CONFIG_UNREADABLE);
    }
}
