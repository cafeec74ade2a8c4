//! Removes Plimsoll's accounts, schema and settings from a MySQL or MariaDB server.

use std::path::{Path, PathBuf};

use plimsoll_mysql_backend::apply::{checkpoint_if_any, revert_temporary_changes};
use plimsoll_mysql_backend::gtids;
use plimsoll_node::config::{AgentConfig, ConfigFile, ServerConfig};

use crate::apply::Role;
use crate::cli::source::release;
use crate::server::startup::Startup;
use crate::server::{self, Flavor, Session, Variables, binlog_readers};
use crate::setup::mysql::login::TIMEOUT;
use crate::setup::mysql::{accounts, late_address, left_settings, option_file, startup};
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// No operator's semi-sync timeout is longer than a day. The agent's is.
const OWN_TIMEOUT_MILLIS: u64 = 86_400_000;

pub(super) struct Cleanup {
    server: ServerConfig,
    data_dir: PathBuf,
    is_source: bool,
    is_replica: bool,
    /// A source that is read-only, or whose COMMITs wait for the agent.
    pub needs_release: bool,
    pub is_replaced_but_writable: bool,
    is_native_replica: bool,
    option_file: Option<PathBuf>,
    /// The option file's lines, unless they stay.
    settings: Option<Vec<String>>,
}

impl Cleanup {
    /// Changes nothing. `None` for a member without such a server.
    pub async fn plan(
        agent: Option<&AgentConfig>,
        file: &ConfigFile,
        is_source: bool,
        keep_settings: bool,
    ) -> anyhow::Result<Option<Cleanup>> {
        let Some((agent, own)) = agent.and_then(|agent| Some((agent, agent.server()?))) else {
            return Ok(None);
        };
        let mut session = Session::open(&own.connection, TIMEOUT).await?;
        let checkpoint = checkpoint_if_any(&mut session).await?;
        let is_native_replica = !server::native(&mut session).await?.is_empty();
        let has_readers = !binlog_readers::list(&mut session, &own.connection).await?.is_empty()
            || binlog_readers::account(&mut session, &own.connection).await?.is_some();
        let was_source = checkpoint.as_ref().is_some_and(|found| found.role != Role::Replica);
        let is_replaced_but_writable =
            was_source && !is_source && !server::is_read_only(&mut session).await?;
        let is_replica = checkpoint.is_some_and(|found| found.role == Role::Replica);
        let is_source = is_source && !is_replica;
        let needs_release = is_source && holds_writes(&mut session).await?;
        let agent_set_gtids = gtids::mode::is_set_by(&mut session, &own.connection.user).await?;
        session.close().await;
        let option_file = file.option_file()?.filter(|path| path.exists());
        let keeps = keep_settings || is_native_replica && !is_source || has_readers;
        let settings =
            option_file.as_deref().filter(|_| !keeps).map(option_file::own_lines).transpose()?;
        let mut settings = settings.flatten();
        if let Some(lines) = settings.as_mut().filter(|_| agent_set_gtids) {
            // An agent cannot write the option file.
            let known: Vec<String> = lines.iter().filter_map(|line| variable(line)).collect();
            let lacks = |line: &&str| variable(line).is_some_and(|name| !known.contains(&name));
            lines.extend(gtids::mode::OPTIONS.into_iter().filter(lacks).map(str::to_owned));
        }
        Ok(Some(Cleanup {
            server: own.connection.clone(),
            data_dir: agent.data_dir.clone(),
            is_source,
            is_replica,
            needs_release,
            is_replaced_but_writable,
            is_native_replica,
            option_file,
            settings,
        }))
    }

    /// A promotion that is still applying the log does not count.
    pub fn is_source(&self) -> bool {
        self.is_source
    }

    pub fn changes(&self, keeps_log: bool) -> Vec<String> {
        let role = match (self.is_source, self.is_native_replica) {
            (true, _) => "The server stays writable, and its COMMITs wait for nobody.",
            (false, true) => "The server stays a read-only native replica.",
            (false, false) => {
                "The server keeps its data, but GETS NO MORE CHANGES. It is read-only until it restarts."
            }
        };
        let database = match keeps_log && self.is_replica {
            true => ". Keep the database plimsoll, which has the server's position in the log",
            false => " and the database plimsoll",
        };
        let objects = format!("Drop the accounts named {}{database}.", self.server.user);
        let settings = self.option_file.as_ref().map(|path| match &self.settings {
            Some(lines) => format!(
                "Remove the settings in {}, which end at the server's next restart (--keep-settings keeps them): {}",
                path.display(),
                clean(&lines.join(", "))
            ),
            None => format!("Keep the settings in {}.", path.display()),
        });
        [role.to_owned(), objects].into_iter().chain(settings).collect()
    }

    /// Before the agent stops, so that no COMMIT waits for it. Semi-sync that the operator has set up stays on.
    pub async fn release(&self) -> anyhow::Result<()> {
        if !self.is_source {
            return Ok(());
        }
        let mut session = Session::open(&self.server, TIMEOUT).await?;
        if holds_writes(&mut session).await? {
            return release::release(
                &self.server,
                session,
                crate::agent::scheduler_ran(&self.data_dir),
            )
            .await;
        }
        session.close().await;
        Ok(())
    }

    /// The accounts go last, since a repeated run needs them.
    pub async fn run(&self, kept_log: Option<&Path>) -> anyhow::Result<()> {
        self.release().await?;
        let mut session = Session::open(&self.server, TIMEOUT).await?;
        session.without_binlog().await?;
        let intent = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA='plimsoll' AND TABLE_NAME='intent'";
        if session.value(intent).await?.is_some() {
            Box::pin(revert_temporary_changes(&mut session)).await?;
        }
        plimsoll_mysql::server::flushes::restore(&mut session).await?;
        if has_own_timeout(&mut session).await? {
            server::leave_semi_sync(&mut session).await?;
        }
        self.remove_settings(&mut session).await?;
        // Also if this host's log has nothing more: another host's may.
        match kept_log.filter(|_| self.is_replica) {
            Some(log) => note(format!(
                "warning: the database plimsoll is kept, because it has this server's position in the log. If the \
                 source is lost, apply what the server lacks with `plimsoll restore --server URL --log {} --until end \
                 --assume-committed`, and repeat that with the other hosts' logs. Then, or if the source is well, \
                 drop that database",
                log.display()
            )),
            None => drop(session.execute("DROP DATABASE IF EXISTS plimsoll").await?),
        }
        accounts::drop_all(&mut session, &self.server.user).await?;
        session.close().await;
        Ok(())
    }

    async fn remove_settings(&self, session: &mut Session) -> anyhow::Result<()> {
        let starts_read_only = self.is_native_replica && !self.is_source;
        let mut names: Vec<String> =
            self.settings.iter().flatten().filter_map(|line| variable(line)).collect();
        names.extend((!starts_read_only).then(|| "read_only".to_owned()));
        if !starts_read_only && self.server.manage_settings {
            let scheduler_was_off = crate::agent::scheduler_ran(&self.data_dir) == Some(false);
            server::startup::store(session, Startup::AsConfigured { scheduler_was_off }).await?;
        }
        // MySQL's persisted values override its option files. It does not start with gtid_mode=ON alone.
        names.sort_by_key(|name| name != "gtid_mode");
        for name in names.iter().filter(|_| session.flavor() == Flavor::Mysql).collect::<Vec<_>>() {
            session.execute(format!("RESET PERSIST IF EXISTS {name}")).await?;
        }
        match (&self.option_file, &self.settings) {
            (Some(path), Some(lines)) => {
                if !left_settings::save(&Variables::global(session).await?, lines) {
                    note(
                        "warning: restart the server before you run `plimsoll init` or `join` for it again",
                    );
                }
                startup::set_read_only(path, false)?;
                option_file::remove(path)?;
                late_address::remove(path)
            }
            (Some(path), None) => startup::set_read_only(path, starts_read_only),
            (None, _) => Ok(()),
        }
    }
}

/// The system variable that an option sets.
fn variable(line: &str) -> Option<String> {
    let name = line.split('=').next()?.trim().replace('-', "_");
    let name = name.trim_start_matches("loose_").replace("default_time_zone", "time_zone");
    (!name.is_empty() && name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_'))
        .then_some(name)
}

async fn has_own_timeout(session: &mut Session) -> anyhow::Result<bool> {
    let Some(now) = server::semi_sync(session).await? else { return Ok(false) };
    let timeout = session
        .value(format!("SELECT @@GLOBAL.{}", now.switch.replace("_enabled", "_timeout")))
        .await?;
    Ok(timeout.and_then(|millis| millis.parse().ok()) > Some(OWN_TIMEOUT_MILLIS))
}

async fn holds_writes(session: &mut Session) -> anyhow::Result<bool> {
    let waits_for_agent = server::semi_sync(session).await?.is_some_and(|now| now.enabled)
        && has_own_timeout(session).await?;
    Ok(waits_for_agent || server::is_read_only(session).await?)
}
