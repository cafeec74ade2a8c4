//! The command line: the subcommands, and how their results are reported.
//!
//! The exit code is 0 for success, 1 for failure and 2 for a usage error. A failure prints one message with its code
//! on standard error. A subcommand is a module with `Args` and `run(args) -> anyhow::Result<ExitCode>`; a role is an
//! async function that ends when its token is cancelled (SIGINT, SIGTERM). No password or lasting secret is ever an
//! argument.
//!
//! This module only dispatches: a subcommand's logic is in its own module.

pub(crate) mod daemon;
mod embedded;
mod filters;
mod inspect;
mod manual;
mod membership;
mod migration;
mod progress;
mod recovery;
mod secrets;
pub(crate) mod setup;
mod source;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use plimsoll_node::config::Config;

use self::daemon::{coordinator, role, up};
use self::inspect::{config, doctor, events, log, reader, status, tail, verify};
use self::manual::{completions, explain, help, man, reference};
use self::membership::{member, quorum, timestamp, upgrade};
use self::migration::{attach, detach, mirror};
use self::recovery::{accept, adopt, hold, rejoin, replica, restore, resync, rewind};
use self::source::{durability, promote, protect, release, restart, switchover};
use crate::client::api;
use crate::explain::{Code, Coded};
use crate::playground;
use crate::terminal::failure::{Usage, coded, printed};
use crate::terminal::{escape, output};

/// Quorum-durable commits, automatic failover and read-your-writes for unmodified MySQL,
/// MariaDB and PostgreSQL.
#[derive(Debug, Parser)]
#[command(name = "plimsoll", version, subcommand_required = true, after_long_help = help::closing_sections())]
#[command(help_template = help::template(&Command::augment_subcommands(clap::Command::default())))]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

// A variant without a doc comment takes its help from its argument struct.
#[derive(Debug, Subcommand)]
enum Command {
    Init(setup::init::Args),
    Invite(secrets::invite::Args),
    Join(setup::join::Args),
    Leave(setup::leave::Args),
    /// Run all roles of the configuration file: agent, coordinator and router.
    ///
    /// Each role is a child process, and is restarted if it exits. SIGTERM or Ctrl-C stops the
    /// router, then the agent, then the coordinator. SIGHUP is passed on to all of them, and starts a router
    /// or a managed coordinator that has been added to the file.
    Up(role::Args),
    /// Run an agent, beside a server or as a witness.
    Agent(role::Args),
    Coordinator(coordinator::CoordinatorArgs),
    /// Run a router, which presents the cluster to applications as one server.
    Router(role::Args),
    Playground(playground::Args),
    Doctor(doctor::Args),
    Status(status::Args),
    Events(events::Args),
    Tail(Box<tail::Args>),
    Mirror(mirror::Args),
    Reader(reader::Args),
    Replica(replica::Args),
    Adopt(adopt::Args),
    Restore(restore::Args),
    BackupPosition(restore::position::Args),
    Hold(hold::Args),
    Attach(attach::Args),
    Detach(detach::Args),
    Verify(verify::Args),
    Accept(accept::Args),
    Switchover(switchover::Args),
    Cutover(setup::cutover::Args),
    Restart(restart::Args),
    Promote(promote::Args),
    Protect(protect::Args),
    Durability(durability::Args),
    Release(release::Args),
    /// Suspend automatic failover, for maintenance.
    Pause(api::CoordinatorAddress),
    /// Resume automatic failover after `pause`.
    Resume(api::CoordinatorAddress),
    Rewind(rewind::Args),
    Rejoin(rejoin::Args),
    Resync(resync::Args),
    Member(member::Args),
    Quorum(quorum::Args),
    Timestamp(timestamp::Args),
    Upgrade(upgrade::Args),
    Rotate(secrets::RotateArgs),
    Encrypt(secrets::Args),
    Log(log::LogArgs),
    Config(config::Args),
    Explain(explain::Args),
    /// Print a shell completion script.
    ///
    /// For example, add `source <(plimsoll completions bash)` to ~/.bashrc.
    Completions(completions::Args),
    /// Write the manual pages.
    #[command(hide = true)]
    Man(man::Args),
    /// Print a generated page of the manual.
    #[command(hide = true)]
    Reference(reference::Args),
}

/// Runs the subcommand or role, and turns its failure into one coded message.
pub fn run(cli: Cli) -> Result<ExitCode, Coded> {
    let otherwise = match cli.command {
        Command::Playground(_) => Code::PLAYGROUND,
        _ => Code::SYSTEM,
    };
    match carry_out(cli.command) {
        Err(error) if error.is::<Usage>() => {
            output::note(format!("plimsoll: {error}"));
            Ok(ExitCode::from(2))
        }
        Err(error) => {
            let Coded { code, text } = coded(&error, otherwise);
            // The playground quotes the last lines of a process's log.
            let quotes_log = otherwise == Code::PLAYGROUND;
            Err(Coded::new(code, if quotes_log { escape::lines(text) } else { escape::line(text) }))
        }
        Ok(code) => Ok(code),
    }
}

impl Cli {
    /// Parses the process's arguments, or exits with a message that repeats no URL's password.
    pub fn of_this_process() -> Cli {
        use clap::Parser;
        Cli::try_parse().unwrap_or_else(|error| {
            let (mut text, mut has_password) = (error.to_string(), false);
            for argument in std::env::args_os() {
                // clap shows the two halves of `--name=value` separately.
                let argument = argument.to_string_lossy();
                let named = argument.split_once('=').filter(|(name, _)| name.starts_with('-'));
                let value = named.map_or(&*argument, |(_, value)| value);
                let hidden = crate::setup::url::without_password(value);
                has_password |= hidden != value && text.contains(value);
                text = text.replace(value, &hidden);
            }
            if has_password {
                clap::Error::raw(error.kind(), text.trim_start_matches("error: ")).exit()
            } else {
                error.exit()
            }
        })
    }
}

fn carry_out(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Init(args) => setup::init::run(args),
        Command::Invite(args) => printed(secrets::invite::run(args)),
        Command::Join(args) => setup::join::run(args),
        Command::Leave(args) => printed(setup::leave::run(args)),
        Command::Rotate(args) => printed(secrets::rotate(args)),
        Command::Encrypt(args) => printed(secrets::encrypt(args)),
        Command::Up(args) => up::run(args),
        Command::Agent(args) => daemon::agent::run(args),
        Command::Coordinator(args) => coordinator::run(args),
        Command::Playground(args) => playground::run(args),
        Command::Doctor(args) => printed(doctor::run(args)),
        Command::Status(args) => printed(status::run(args)),
        Command::Events(args) => printed(events::run(args)),
        Command::Tail(args) => printed(tail::run(*args)),
        Command::Mirror(args) => mirror::run(args),
        Command::Resync(args) => resync::run(args),
        Command::Reader(args) => printed(reader::run(args)),
        Command::Accept(args) => printed(accept::run(args)),
        Command::Adopt(args) => printed(adopt::run(args)),
        Command::Restore(args) => printed(restore::run(args)),
        Command::BackupPosition(args) => printed(restore::position::run(args)),
        Command::Hold(args) => hold::run(args),
        Command::Attach(args) => printed(attach::run(args)),
        Command::Detach(args) => printed(detach::run(args)),
        Command::Switchover(args) => printed(switchover::run(args)),
        Command::Cutover(args) => setup::cutover::run(args),
        Command::Restart(args) => printed(restart::run(args)),
        Command::Promote(args) => printed(promote::run(args)),
        Command::Protect(args) => printed(protect::run(args)),
        Command::Durability(args) => printed(durability::run(args)),
        Command::Release(args) => printed(release::run(args)),
        Command::Pause(args) => printed(protect::pause(args)),
        Command::Resume(args) => printed(protect::resume(args)),
        Command::Rejoin(args) => printed(rejoin::run(args)),
        Command::Replica(args) => printed(replica::run(args)),
        Command::Rewind(args) => printed(rewind::run(args)),
        Command::Member(args) => printed(member::run(args)),
        Command::Quorum(args) => printed(quorum::run(args)),
        Command::Upgrade(args) => printed(upgrade::run(args)),
        Command::Verify(args) => printed(verify::run(args)),
        Command::Timestamp(args) => printed(timestamp::run(args)),
        Command::Router(args) => role::run(
            args,
            "router",
            |file| Config::load(file)?.into_router(),
            plimsoll_router::run,
        ),
        Command::Log(args) => printed(log::run(args)),
        Command::Config(args) => printed(config::run(args)),
        Command::Explain(args) => printed(explain::run(args)),
        Command::Completions(args) => printed(completions::run(args)),
        Command::Man(args) => man::run(args),
        Command::Reference(args) => printed(reference::run(args)),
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
    fn the_help_lists_each_subcommand_once() {
        let mut root = <Cli as clap::CommandFactory>::command();
        let shown = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut lines: Vec<String> = shown
            .map(|one| format!("  {:<15}  {}", one.get_name(), one.get_about().unwrap()))
            .collect();
        let help = root.render_help().to_string();
        let mut listed: Vec<&str> = help.lines().filter(|line| line.starts_with("  ")).collect();
        listed.retain(|line| !line.starts_with("  -"));
        listed.sort_unstable();
        lines.sort();
        assert_eq!(listed, lines);
    }

    /// Visits every subcommand and argument, with the command's full name.
    fn each_argument(command: &clap::Command, visit: &mut impl FnMut(&str, &clap::Arg)) {
        for arg in command.get_arguments() {
            visit(command.get_bin_name().unwrap_or("plimsoll"), arg);
        }
        command.get_subcommands().for_each(|command| each_argument(command, visit));
    }

    fn built() -> clap::Command {
        let mut command = <Cli as clap::CommandFactory>::command();
        command.build();
        command
    }

    #[test]
    fn no_subcommand_requires_an_address_or_a_configuration_file() {
        let (mut with_coordinator, mut with_config) = (Vec::new(), Vec::new());
        each_argument(&built(), &mut |command, arg| {
            match arg.get_long() {
                Some("coordinator" | "agent") => with_coordinator.push(command.to_owned()),
                Some("config") => with_config.push(command.to_owned()),
                _ => return,
            }
            assert!(!arg.is_required_set(), "{command} requires {arg}");
        });
        assert!(with_coordinator.contains(&"plimsoll member add".to_owned()));
        for command in with_coordinator {
            assert!(with_config.contains(&command), "{command} lacks --config");
        }
    }

    #[test]
    fn every_argument_has_help() {
        each_argument(&built(), &mut |command, arg| {
            assert!(arg.get_help().is_some(), "{command} {arg}");
        });
    }

    #[test]
    fn causes_are_printed_once() {
        let message_of = |error| coded(&error, Code::SYSTEM).text;
        let cause = std::io::Error::other("no route");
        let error =
            anyhow::Error::new(cause).context("connect a:1").context("connect a:1: no route");
        assert_eq!(message_of(error), "connect a:1: no route");
        let error = anyhow::anyhow!("no route").context("reach the coordinator");
        assert_eq!(message_of(error), "reach the coordinator: no route");
    }

    #[test]
    fn usage_errors_differ_from_failures() {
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
