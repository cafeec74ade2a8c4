//! `plimsoll release` for a PostgreSQL source.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::address;
use plimsoll_node::config::{AgentConfig, ConfigFile, PostgresServerConfig};
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::{RELEASE_MARK, Session};
use plimsoll_postgres::{Kind, REWIND_SLOT, SLOT};
use tokio::time::{Instant, sleep, timeout};

use super::{Args, claim_source};
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{note, say, say_lines};
use crate::wall_clock::Time;

/// The checkpointer wakes the waiting sessions, and may be busy with an fsync.
const WAKE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

pub(super) async fn run(
    args: &Args,
    file: &ConfigFile,
    agent: &AgentConfig,
    server: &PostgresServerConfig,
) -> anyhow::Result<ExitCode> {
    let (name, was_primary) = (&agent.name, crate::agent::was_primary(&agent.data_dir));
    let directory = DataDirectory { config: server.clone(), work: agent.data_dir.clone() };
    let log_in = async || match Session::connect(server).await {
        // After a crash it may accept no logins as a standby.
        Err(error) if error.kind == Kind::Down && was_primary && directory.is_running() => Ok(None),
        session => session.map(Some),
    };
    log_in().await?;
    say_lines(format!(
        "Releasing {name} ({}) empties synchronous_standby_names, and promotes the server if it has restarted \
         as a standby. You give up:\n\
         - quorum commit: waiting and later COMMITs succeed and exist only on this server until they are \
         shipped;\n\
         - automatic failover, until you run `plimsoll protect on`.\n\
         Make sure that no other server has been promoted.",
        address::join(&server.connection.host, server.connection.port)
    ))?;
    if !args.yes && !confirmed("Release it?")? {
        say("nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    // Log in after the prompt: meanwhile a failover may have happened, or the agent may have closed the server.
    let session = match log_in().await? {
        Some(session) => session,
        None => Box::pin(promote_without_login(args, file, agent, &directory)).await?,
    };
    let state = State::read(&session).await?;
    if !args.force {
        let receives = session
            .holds("SELECT EXISTS(SELECT FROM pg_stat_wal_receiver WHERE status='streaming')");
        // A standby that was chosen as the next source may still lack WAL.
        let is_standby = state.in_recovery && (receives.await? || !was_primary);
        claim_source(file, agent, is_standby).await?;
    }
    if session.is_closed() {
        let text = "the server has restarted just now, and nothing was changed: run this again";
        return Err(Coded::new(Code::RELEASE, text).into());
    }
    if let Some(error) = session.reload_error().await? {
        return Err(error.into());
    }
    // One reload makes both visible, so that no agent sees the names without the mark.
    let now = Time::now().to_string();
    session
        .alter_system(&[(RELEASE_MARK, Some(&now)), ("synchronous_standby_names", Some(""))])
        .await?;
    session.set_decoding_waits(false).await?;
    if !state.standby_names.is_empty() && !state.names_agent() {
        note(format!("synchronous_standby_names was {:?}", state.standby_names));
    }
    if state.in_recovery {
        note(format!("promoting {name}, which first replays the WAL that it has"));
        session.promote().await?;
    }
    wait_for_commits(&session).await?;
    let pid_file = session.value("SELECT pg_read_file('postmaster.pid')").await?;
    directory.confirm(&pid_file).and_then(|()| directory.set_standby_signal(false)).with_context(|| {
        let text = "COMMITs no longer wait, but the server would restart read-only: remove standby.signal from its data \
                    directory, or run this again as root on its host";
        Coded::new(Code::RELEASE, text)
    })?;
    say_lines(format!(
        "{name} is writable, and its COMMITs do not wait. When the cluster is back, it keeps this source and catches up \
         in observe mode.\n\
         Until then, its replication slots keep all new WAL, up to max_slot_wal_keep_size. If the agent stays away, drop \
         them; the standbys then need the WAL archive or a rebuild:\n  \
         SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ('{SLOT}', '{REWIND_SLOT}');"
    ))?;
    Ok(ExitCode::SUCCESS)
}

async fn promote_without_login(
    args: &Args,
    file: &ConfigFile,
    agent: &AgentConfig,
    directory: &DataDirectory,
) -> anyhow::Result<Session> {
    if !args.force {
        claim_source(file, agent, false).await?;
    }
    note(format!("{} accepts no logins; promoting it with pg_ctl", agent.name));
    directory.promote().await.map_err(|error| {
        Coded::new(Code::RELEASE, format!("{error}. If the server is starting or stopping, run this again when it has finished"))
    })?;
    // As at every protected primary, in case a failover has happened meanwhile and the release is refused after all.
    directory.set_standby_signal(true)?;
    note(format!("{} is promoted, and its COMMITs wait until it is released", agent.name));
    let began = Instant::now();
    loop {
        match Session::connect(&directory.config).await {
            Err(error) if error.kind == Kind::Down && began.elapsed() < WAKE => sleep(POLL).await,
            session => return Ok(session?),
        }
    }
}

async fn wait_for_commits(session: &Session) -> anyhow::Result<()> {
    let waits = "SELECT current_setting('synchronous_standby_names') <> '' \
                 OR EXISTS(SELECT FROM pg_stat_activity WHERE wait_event='SyncRep')";
    let wait = async {
        while session.holds(waits).await? {
            sleep(POLL).await;
        }
        anyhow::Ok(())
    };
    let text = "COMMITs still wait: the server has not applied the change. Its log says whether its configuration \
                files have an error";
    timeout(WAKE, wait).await.map_err(|_| Coded::new(Code::RELEASE, text))?
}
