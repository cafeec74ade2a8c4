//! `plimsoll leave`: undoes `init` or `join` on this host.
//!
//! The order keeps writes going, and lets an interrupted run be repeated: tell the cluster, stop the service, clean up
//! the server, delete the data, and delete the configuration last.

mod cluster;
mod host;
mod mysql;
mod postgres;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_node::config::{AgentConfig, Config, ConfigFile};

use self::cluster::{Log, Membership};
use self::host::HostFiles;
use crate::explain::{Code, Coded};
use crate::setup::host::config_text;
use crate::setup::{block_on, confirm, list};
use crate::terminal::default_config;
use crate::terminal::output::{note, say};

/// Take this host out of the cluster, and undo `init` or `join`.
///
/// Lists the changes and asks. Then it removes the member, stops Plimsoll, drops the agent's accounts and
/// schema, takes back the server's settings, and deletes Plimsoll's log, secrets and configuration. The
/// server keeps running, and keeps its data. To keep it replicating, run `plimsoll detach` first.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Give up the whole cluster, so that the source may leave too. COMMITs stop waiting for the quorum.
    /// Run it on every host, best on the source's last.
    #[arg(long)]
    all: bool,
    /// Keep the settings that `init` or `join` gave the server, such as the binlog. That is
    /// the default if it uses native replication, or has an account for that.
    #[arg(long)]
    keep_settings: bool,
    /// Keep the agent's directory, with this host's log. That is the default if no coordinator can confirm that a
    /// server has all of the log.
    #[arg(long)]
    keep_log: bool,
    /// Leave the server alone, because it is gone or has been cleaned up.
    #[arg(long)]
    skip_server: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// The configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let file = ConfigFile::read(&std::path::absolute(default_config::or(args.config.clone())?)?)?;
    let text = format!(
        "{} was not written by `plimsoll init` or `join`, so their changes are not known",
        file.path().display()
    );
    anyhow::ensure!(file.text().starts_with(config_text::HEADER), refused(text));
    let config = Config::load(file.path())?;
    let agent = config.agent.as_ref();
    let membership = agent.map(|agent| Membership::read(&file, agent, args.all)).transpose()?;
    let is_source = membership.as_ref().is_some_and(|member| member.is_source);
    let is_external = agent.is_some_and(|agent| agent.is_external());
    let with_server = agent.filter(|_| !args.skip_server && !is_external);
    let unreachable = || refused("cannot inspect the server; start it, or pass --skip-server");
    let mysql = block_on(mysql::Cleanup::plan(with_server, &file, is_source, args.keep_settings));
    let mysql = mysql.with_context(unreachable)?;
    let postgres = postgres::Cleanup::plan(with_server, file.path(), is_source, args.keep_settings);
    let postgres = block_on(postgres).with_context(unreachable)?;

    check_writes(membership.as_ref(), mysql.as_ref(), postgres.as_ref())?;

    let has_everything = is_external
        || mysql.as_ref().map_or(postgres.is_some() && is_source, mysql::Cleanup::is_source);
    let log =
        membership.as_ref().filter(|_| !has_everything).map_or(Log::Redundant, |member| member.log);
    let text = "no source takes writes, so the log may have acknowledged transactions that no server has applied. \
                Wait for the failover (`plimsoll status`), or pass --keep-log";
    anyhow::ensure!(log != Log::Needed || args.keep_log, refused(text));
    agent.filter(|_| !args.keep_log).map(check_saved_transactions).transpose()?;
    let mut keeps_log = args.keep_log || log != Log::Redundant;
    let mut host = HostFiles::of(&config, keeps_log)?;

    let mut changes: Vec<String> = membership.iter().flat_map(Membership::change).collect();
    changes.push("Stop Plimsoll on this host.".to_owned());
    changes.extend(config.router.iter().map(|router| {
        format!("CLOSE the router at {}. Move its applications to another router or to the source first.", router.listen)
    }));
    changes.extend(mysql.iter().flat_map(|server| server.changes(keeps_log)));
    changes.extend(postgres.iter().flat_map(postgres::Cleanup::changes));
    let skipped = "KEEP Plimsoll's accounts, schema and settings in the server, which may make it start read-only.";
    changes.extend((args.skip_server && !is_external).then(|| skipped.to_owned()));
    changes.extend(host.changes());
    membership.iter().try_for_each(Membership::list_readers)?;
    list("Changes", &changes)?;
    confirm(args.yes, "\nMake these changes?", "--yes")?;

    // The source may have changed while the question was open.
    if let Some(agent) = agent {
        let now = Membership::read(&file, agent, args.all)?;
        anyhow::ensure!(
            now.is_source == is_source
                && (log != Log::Redundant || now.log == Log::Redundant || has_everything),
            refused("the cluster's state has changed; run this command again")
        );
        if !now.end()? && !has_everything && !keeps_log {
            note(format!(
                "warning: the source may have just failed, so {} is kept",
                agent.data_dir.display()
            ));
            (keeps_log, host) = (true, HostFiles::of(&config, true)?);
        }
    }
    mysql.iter().try_for_each(|server| block_on(server.release()))?;
    host::stop(&config)?;
    let kept_log = agent.filter(|_| keeps_log).map(|agent| agent.log_dir());
    mysql.iter().try_for_each(|server| block_on(server.run(kept_log.as_deref())))?;
    postgres.iter().try_for_each(|server| block_on(server.run()))?;
    host.delete()?;
    say("This host has left the cluster.")?;
    Ok(ExitCode::SUCCESS)
}

fn check_saved_transactions(agent: &AgentConfig) -> anyhow::Result<()> {
    let Some(file) = crate::agent::undecided_tail(&agent.data_dir)? else { return Ok(()) };
    anyhow::bail!(refused(format!(
        "{} has the only copy of transactions for which clients may have received OK. Decide on them with \
         `plimsoll rejoin --replica {}`, or pass --keep-log",
        file.display(),
        agent.name
    )))
}

/// Refuses to leave two writable servers behind.
fn check_writes(
    membership: Option<&Membership>,
    mysql: Option<&mysql::Cleanup>,
    postgres: Option<&postgres::Cleanup<'_>>,
) -> Result<(), Coded> {
    let needs_release = mysql.is_some_and(|server| server.needs_release)
        || postgres.is_some_and(|server| server.needs_release);
    if needs_release && membership.is_some_and(Membership::is_unconfirmed) {
        return Err(refused(
            "no coordinator can confirm that this server is still the source, and leaving would let it commit again. \
             If no other server has taken over, run `plimsoll release` first. Otherwise stop the server with SIGKILL, \
             and pass --skip-server",
        ));
    }
    if mysql.is_some_and(|server| server.is_replaced_but_writable) {
        return Err(refused(
            "this server has been replaced as the source, but is still writable, and may have transactions that no \
             other has: see `plimsoll explain PLM743`, and make it read-only first",
        ));
    }
    if postgres.is_some_and(|server| server.is_replaced_but_writable) {
        return Err(refused(
            "this server is not the source, but is a primary that commits, and may have transactions that no other \
             has: see `plimsoll explain PLM572`. Then stop it, and pass --skip-server",
        ));
    }
    Ok(())
}

fn refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::LEAVE, text)
}
