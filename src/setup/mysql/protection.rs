//! Gives this host's MySQL or MariaDB server the settings that only protection needs, at `plimsoll protect on`.
//!
//! The agent sets the flush settings too, but cannot write the option file. Replicas enable GTIDs when they apply one.

use std::path::PathBuf;

use plimsoll_coordinator::Status;
use plimsoll_mysql_backend::doctor::{self, Role};
use plimsoll_mysql_backend::gtids;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentPart, AgentServer, ConfigFile};

use super::login::TIMEOUT;
use super::plan::Plan;
use super::{gtid_trial, option_file, prepare, startup};
use crate::setup::block_on;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

use crate::server::startup::Startup;
use crate::server::{Session, binlog_readers};

/// A member's server with `manage_settings`.
pub(crate) struct ManagedServer {
    server: AgentServer,
    member: String,
    option_file: PathBuf,
    scheduler_was_off: bool,
}

impl ManagedServer {
    /// Warns if this host has such a server, but its configuration cannot be read.
    pub fn on_this_host(file: Option<&ConfigFile>, status: &Status) -> Option<ManagedServer> {
        let option_file = file?.option_file().ok()??;
        let agent = file?.agent(&[AgentPart::Server]).inspect_err(|error| {
            note(format!(
                "warning: this host's server gets no flush settings or GTIDs; repeat this as root: {}",
                causes(error)
            ));
        });
        let agent = agent.ok()?;
        let server = agent.server().filter(|own| own.connection.manage_settings)?.clone();
        let member = agent.name.to_string();
        let scheduler_was_off = crate::agent::scheduler_ran(&agent.data_dir) == Some(false);
        let own = ManagedServer { server, member, option_file, scheduler_was_off };
        (agent.cluster.name == status.name).then_some(own)
    }

    /// Repairs an option file that does not obey the agent (PLM257).
    pub fn install_startup(&self, status: &Status, protected: bool) -> anyhow::Result<()> {
        let is_replica = self.member != status.source;
        let wanted = match protected || is_replica {
            true => Startup::ReadOnly,
            false => Startup::AsConfigured { scheduler_was_off: self.scheduler_was_off },
        };
        block_on(async {
            let mut session = Session::open(&self.server.connection, TIMEOUT).await?;
            startup::install(&mut session, &self.option_file, wanted, is_replica).await?;
            session.close().await;
            Ok(())
        })
    }

    /// Before protection begins.
    pub fn set_flushes(&self) -> anyhow::Result<()> {
        block_on(async {
            let connection = &self.server.connection;
            let mut session = Session::open(connection, TIMEOUT).await?;
            let plan = Plan::flushes(&doctor::facts(&mut session, connection, Role::Source).await?);
            option_file::edit(&self.option_file, &plan.options, &[])?;
            for statement in &plan.statements {
                prepare::run(&mut session, statement).await?;
                say(format!("{}: ran {statement}", self.member))?;
            }
            session.close().await;
            Ok(())
        })
    }

    /// Once commits are protected: with `gtid_mode=ON`, the server sends no earlier transaction that the log lacks.
    pub fn enable_gtids(&self, status: &Status) -> anyhow::Result<()> {
        if self.member != status.source {
            return Ok(());
        }
        block_on(async {
            let connection = &self.server.connection;
            let mut session = Session::open(connection, TIMEOUT).await?;
            let facts = doctor::facts(&mut session, connection, Role::Source).await?;
            let steps = gtids::mode::steps(facts.variables.get("gtid_mode").unwrap_or("ON"));
            let Some((last, first)) = steps.split_last() else { return Ok(()) };
            let mut ports = status.members.iter().filter_map(|member| member.binlog.as_ref());
            let has_readers = status.members.iter().any(|member| member.replica_binlog)
                || facts.readers.iter().any(|reader| !reader.ours)
                || ports.any(|port| !port.readers.is_empty());
            let absent = status.members.iter().find(|one| one.server.is_some() && !one.live);
            let obstacle = if let Some(member) = absent {
                Some(format!("{} is not connected, and may have native replicas", member.name))
            } else if has_readers {
                Some("a change would stop native replicas".to_owned())
            } else if let Some(user) = binlog_readers::account(&mut session, connection).await? {
                Some(format!(
                    "a native replica with the account {user} may be disconnected just now"
                ))
            } else if facts.variables.is_on("enforce_gtid_consistency") {
                None
            } else {
                let found = Box::pin(gtid_trial::enforce(&mut session)).await?;
                found.map(|why| format!("GTIDs could make writes fail: {why}"))
            };
            if let Some(why) = obstacle {
                let why = clean(&why);
                note(format!(
                    "warning: gtid_mode stays as it is, because {why}. See `plimsoll explain PLM914`"
                ));
                return Ok(());
            }
            for statement in first {
                prepare::run(&mut session, statement).await?;
            }
            // Before the last step, after which a repeated command finds nothing to do. `leave` undoes what the file has.
            option_file::edit(&self.option_file, &gtids::mode::OPTIONS.map(str::to_owned), &[])?;
            prepare::run(&mut session, last).await?;
            gtids::mode::announce(&mut session).await?;
            session.close().await;
            Ok(say(format!(
                "{}: gtid_mode is now ON, and the replicas follow. Statements that are unsafe with GTIDs are refused",
                self.member
            ))?)
        })
    }
}
