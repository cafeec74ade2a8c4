//! `plimsoll release`: the emergency exit. Makes a source writable without the rest of the cluster.

mod check;
mod postgres;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_mysql_backend::apply::checkpoint_if_any;
use plimsoll_mysql_backend::power_loss::{self, Mark};
use plimsoll_node::address;
use plimsoll_node::config::{AgentPart, ConfigFile, ServerConfig};

use self::check::claim_source;
use crate::apply::Role;
use crate::explain::{Code, Coded};
use crate::server::startup::{self, Startup};
use crate::server::{self, CommitGate, Session, scheduled_events};
use crate::setup;
use crate::terminal::confirm::confirmed;
use crate::terminal::default_config;
use crate::terminal::output::{note, say, say_lines};

/// The timeout of each statement.
const ANSWER: Duration = Duration::from_secs(5);
/// The timeout of the optional steps.
const BRIEFLY: Duration = Duration::from_secs(1);

/// In an emergency, make the source writable without the cluster.
///
/// Turns semi-sync and read_only off, so COMMITs no longer wait for the quorum. Only the server has
/// to be running.
///
/// On PostgreSQL it empties synchronous_standby_names, and promotes a source that has restarted as a standby.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Configuration file of the source's agent. Default: $PLIMSOLL_CONFIG, or
    /// /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Release the server even if it is a replica, another server was promoted, or it may have lost power with relaxed flushes.
    #[arg(long)]
    force: bool,
}

/// Releases the server. Safe to repeat.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let file = ConfigFile::read(&default_config::or(args.config.clone())?)?;
    let agent = file.agent(&[AgentPart::ClusterSecret, AgentPart::Server, AgentPart::Postgres])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(server) = agent.postgres_server() {
        return runtime.block_on(Box::pin(postgres::run(&args, &file, &agent, server)));
    }
    let name = &agent.name;
    let server = &agent
        .server()
        .with_context(|| {
            let text =
                format!("{name} is a witness or a PostgreSQL replica: use the configuration file of the source's agent");
            Coded::new(Code::WRONG_MEMBER, text)
        })?
        .connection;
    let mut session = runtime.block_on(Session::open(server, ANSWER))?;
    if runtime.block_on(power_loss::check_unwatched(&mut session))? == Mark::PowerLost {
        let text = format!(
            "{name} has restarted since quorum durability relaxed its flushes. If its host lost power, it may lack \
             acknowledged transactions, and the cluster cannot catch up from it. Start the other members and run \
             `plimsoll switchover` instead, or pass --force to use it as it is"
        );
        match args.force {
            true => note(format!("warning: {}: {text}", Code::POWER_LOSS)),
            false => return Err(Coded::new(Code::POWER_LOSS, text).into()),
        }
    }
    say_lines(format!(
        "Releasing {name} ({}) switches semi-sync and read_only off. You give up:\n\
         - quorum commit: waiting and later COMMITs return OK and exist only on this server until they \
         are shipped;\n\
         - automatic failover, until you run `plimsoll protect on`.\n\
         Make sure that no other server has been promoted.",
        address::join(&server.host, server.port)
    ))?;
    if !args.yes && !confirmed("Release it?")? {
        say("nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    // Check after the prompt: a failover may have happened while it was open.
    if !args.force {
        let checkpoint = runtime.block_on(checkpoint_if_any(&mut session)).with_context(|| {
            Coded::new(
                Code::RELEASE,
                "cannot tell whether this server is a replica; if it is the source, pass --force",
            )
        })?;
        let is_replica = checkpoint.is_some_and(|found| found.role == Role::Replica);
        runtime.block_on(claim_source(&file, &agent, is_replica))?;
    }
    runtime.block_on(release(server, session, crate::agent::scheduler_ran(&agent.data_dir)))?;
    say_lines(format!(
        "{name} is writable, and its COMMITs do not wait. When the cluster is back, it keeps this source and \
         catches up in observe mode; keep the binlogs until then.\n\
         If the server's option file sets read_only or enables semi-sync, a restart brings that back."
    ))?;
    Ok(ExitCode::SUCCESS)
}

pub(in crate::cli) async fn release(
    server: &ServerConfig,
    mut session: Session,
    scheduler_ran: Option<bool>,
) -> anyhow::Result<()> {
    // The mark first, so that no agent enables semi-sync again. But a backup lock that queues behind
    // waiting COMMITs blocks it, and so does super_read_only: then it is written afterwards.
    session.execute(format!("SET SESSION lock_wait_timeout={}", BRIEFLY.as_secs())).await?;
    let marked = server::write_release_mark(&mut session).await;
    if matches!(marked, Err(server::Error::Deadline { .. } | server::Error::Lost { .. })) {
        session = Session::open(server, ANSWER).await?;
    }
    CommitGate::read(&mut session).await?.force_off(&mut session).await?;
    let was_read_only = server::is_read_only(&mut session).await?;
    if was_read_only {
        server::set_read_only(&mut session, false).await?;
    }
    server::signal_release(&mut session).await?;
    if was_read_only {
        restore_scheduler(&mut session, scheduler_ran).await;
    }
    if marked.is_err() {
        server::write_release_mark(&mut session).await.with_context(|| {
            let text = "COMMITs no longer wait, but the release marker was not written: run this again, or a \
                        returning agent enables semi-sync once it has caught up";
            Coded::new(Code::RELEASE, text)
        })?;
    }
    // The flushes are full again. Without its agent, the mark would outlive the server's next restart.
    if power_loss::check_unwatched(&mut session).await? != Mark::Absent {
        rustix::fs::sync();
        power_loss::clear_mark(&mut session).await.with_context(|| {
            Coded::new(
                Code::RELEASE,
                "COMMITs no longer wait, but plimsoll.relaxed was not emptied: run this again",
            )
        })?;
    }
    if server.manage_settings {
        let wanted = Startup::AsConfigured { scheduler_was_off: scheduler_ran == Some(false) };
        let stored = match &server.option_file {
            Some(path) => setup::mysql::startup::install(&mut session, path, wanted, false).await,
            None => startup::store(&mut session, wanted).await.map_err(Into::into),
        };
        if let Err(error) = stored {
            note(format!("warning: the server may still start read-only: {error:#}"));
        }
    }
    session.close().await;
    Ok(())
}

/// A restart or a switchover leaves a protected source read-only, with its event scheduler off.
async fn restore_scheduler(session: &mut Session, ran: Option<bool>) {
    match ran {
        Some(false) => return,
        Some(true) if scheduled_events::set_scheduler(session, true).await.is_ok() => return,
        _ => {}
    }
    let sql = "SELECT 1 FROM information_schema.EVENTS \
         WHERE STATUS = 'ENABLED' AND @@GLOBAL.event_scheduler = 'OFF' LIMIT 1";
    if matches!(session.value(sql).await, Ok(Some(_))) {
        note(
            "warning: the server has enabled events, but its event scheduler is off, and the agent will \
             not start it. If they should run: SET GLOBAL event_scheduler=ON",
        );
    }
}
